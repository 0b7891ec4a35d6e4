"""Serves applications in a thread, on free ports."""

from contextlib import contextmanager

import httpx2
from anyio.from_thread import start_blocking_portal

from rafka.web.serving import WebSite, listen, serving


@contextmanager
def served(app, **options):
    """Yield an HTTP client whose `base_url` is the application's."""
    site = WebSite(app, listen("127.0.0.1", 0), **options)
    with (
        start_blocking_portal() as portal,
        portal.wrap_async_context_manager(serving([site])),
        httpx2.Client(base_url=site.url, verify=False, trust_env=False, timeout=120) as client,
    ):
        yield client
