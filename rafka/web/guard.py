"""The checks that keep other web pages in a user's browser away from a server.

- Host: a page can point its own DNS name at this machine (DNS rebinding), so only known names are served.
- Origin and Sec-Fetch-Site: a request that another site's page makes is refused, unless it follows a link.
Programs such as curl send neither Origin nor Sec-Fetch-Site.
"""

import re
from collections.abc import Collection
from fnmatch import fnmatchcase
from ipaddress import ip_address

from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

DEFAULT_HEADERS = {
    "x-content-type-options": "nosniff",
    "content-security-policy": "default-src 'none'; frame-ancestors 'none'",
    "cache-control": "no-store",
}
"""Response headers, unless the application sets its own."""
_HOST = re.compile(r"(?:\[([0-9a-f:.]+)\]|([a-z0-9_.-]+))(?::[0-9]{1,5})?")


class OriginGuard:
    """An application behind the checks.

    hosts: names, or patterns with *, to serve besides addresses and names without a dot, which no site can own.
    """

    def __init__(self, app: ASGIApp, hosts: Collection[str] = ()) -> None:
        self._app = app
        self._hosts = ["*.localhost", "host.docker.internal", *(host.lower() for host in hosts)]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_defaults(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, text in DEFAULT_HEADERS.items():
                    headers.setdefault(name, text)
            await send(message)

        app = self._app
        if scope["type"] == "http" and (problem := self._problem(scope["method"], Headers(scope=scope))):
            app = JSONResponse({"error_code": 403, "message": problem}, 403)
        await app(scope, receive, send_with_defaults)

    def _problem(self, method: str, headers: Headers) -> str | None:
        host = headers.get("host", "localhost").lower()  # only HTTP/1.0 may leave it out
        if (found := _HOST.fullmatch(host)) is None:
            return "The Host header is not a host name or an address."
        name = found[1] or found[2].removesuffix(".")
        if not self._is_served(name):
            return f"This server does not answer to the name {name}. Start it with --allow-host {name}."
        origin = headers.get("origin")
        is_foreign = headers.get("sec-fetch-site", "none") not in ("none", "same-origin") or (
            origin is not None and origin.lower() not in (f"http://{host}", f"https://{host}")
        )
        is_link = method == "GET" and headers.get("sec-fetch-dest") == "document"
        return "Requests from the pages of other sites are refused." if is_foreign and not is_link else None

    def _is_served(self, name: str) -> bool:
        try:
            ip_address(name)
        except ValueError:
            return "." not in name or any(fnmatchcase(name, pattern) for pattern in self._hosts)
        return True
