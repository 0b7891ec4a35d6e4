"""The web console: its routes, and the checks before each handler (the login, the CSRF token, read-only mode).

A GET never changes the cluster. A page's module is imported at its first request.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from pkgutil import resolve_name
from urllib.parse import parse_qsl

from starlette.applications import Starlette
from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from rafka.client.errors import AuthenticationFailed
from rafka.core.errors import RafkaError
from rafka.web.console.errors import error_page
from rafka.web.console.page import ConsoleState, PageError, PageHandler, PageRequest
from rafka.web.console.rendering import CLUSTER_ROOT, STATIC, url
from rafka.web.console.sessions import SessionGrant, SessionStore
from rafka.web.console.settings import ConsoleSettings
from rafka.web.serving import BODY_BYTES_MAX

VIEWS: Mapping[str, str] = {
    "/": "cluster:overview",
    "/rates": "cluster:rates",
    "/sql": "sql:editor",
    "/topics": "topics:listing",
    "/topics/{topic}": "records:browse",
    "/topics/{topic}/tail": "records:tail",
    "/topics/{topic}/download": "records:download",
    "/topics/{topic}/{partition}/{offset}": "records:detail",
    "/topics/{topic}/{partition}/{offset}/download": "records:download_value",
    "/topics/{topic}/{partition}/{offset}/why": "why:detail",
    "/topics/{topic}/partitions": "topics:partitions",
    "/topics/{topic}/groups": "groups:of_topic",
    "/topics/{topic}/settings": "configs:of_topic",
    "/topics/{topic}/schema": "schemas:of_topic",
    "/topics/{topic}/produce": "produce:form",
    "/brokers/{broker}": "configs:of_broker",
    "/brokers/{broker}/load": "load:of_broker",
    "/lineage": "lineage:graph",
    "/views": "views:listing",
    "/views/{topic}": "views:rows",
    "/groups": "groups:listing",
    "/group": "groups:detail",
    "/group/settings": "configs:of_group",
    "/jobs": "jobs:listing",
    "/jobs/{application}": "jobs:application",
    "/dead-letters": "dead_letters:listing",
    "/dead-letters/{topic}": "dead_letters:queue",
    "/mirrors": "mirrors:listing",
    "/store": "storage:listing",
    "/transactions": "transactions:listing",
    "/schemas": "schemas:listing",
    "/schema": "schemas:detail",
    "/connectors": "connectors:listing",
    "/connector": "connectors:detail",
    "/pipeline": "connectors:pipeline",
    "/acls": "acls:listing",
    "/users": "users:listing",
    "/quotas": "quotas:listing",
    "/log": "log_output:listing",
    "/login": "login:form",
    "/login/oidc": "oidc:begin",
    "/login/oidc/callback": "oidc:finish",
}
"""The handlers of GET, in the package `pages`."""
CHANGES: Mapping[str, str] = {
    "/topics": "topics:create",
    "/topics/{topic}/delete": "topics:delete",
    "/topics/{topic}/empty": "topics:delete_records",
    "/topics/{topic}/partitions": "topics:add_partitions",
    "/topics/{topic}/settings": "configs:alter",
    "/topics/{topic}/produce": "produce:one_record",
    "/topics/{topic}/upload": "produce:upload",
    "/topics/{topic}/{partition}/{offset}/again": "produce:again",
    "/group/reset": "groups:reset",
    "/group/delete": "groups:delete",
    "/group/delete-offsets": "groups:delete_topic_offsets",
    "/group/settings": "configs:alter_group",
    "/dead-letters/{topic}": "dead_letters:redrive_all",
    "/dead-letters/{topic}/{partition}/{offset}": "dead_letters:redrive_one",
    "/dead-letters/{topic}/dismiss": "dead_letters:dismiss_all",
    "/dead-letters/{topic}/{partition}/{offset}/dismiss": "dead_letters:dismiss_one",
    "/transactions/abort": "transactions:abort",
    "/schemas": "schemas:register",
    "/schema/compatibility": "schemas:set_compatibility",
    "/schema/delete": "schemas:delete",
    "/connectors": "connectors:create",
    "/connector": "connectors:configure",
    "/connector/{action}": "connectors:control",
    "/acls": "acls:create",
    "/acls/delete": "acls:delete",
    "/users": "users:set_password",
    "/users/delete": "users:delete",
    "/quotas": "quotas:alter",
    "/quotas/delete": "quotas:delete",
    "/login": "login:log_in",
    "/login/end": "login:log_out",
}
"""The handlers of POST."""
LOGIN_BYTES_MAX = 64 << 10
FIELDS_MAX = 64
MEDIA_TYPES = {"console.css": "text/css", "console.js": "text/javascript", "icon.svg": "image/svg+xml"}


def console_app(settings: ConsoleSettings, *others: ConsoleSettings) -> Starlette:
    """Return the application. It connects to a cluster at the first request.

    `others` are further clusters, each under /clusters/NAME. No two share a session, a token or a registry.
    """
    clusters = {"": settings} | {f"/clusters/{cluster.name}": cluster for cluster in others}
    names = {root: cluster.name or cluster.access.bootstrap for root, cluster in clusters.items()}

    @asynccontextmanager
    async def lifespan(app: Starlette) -> AsyncIterator[None]:
        app.state.consoles = {}
        async with AsyncExitStack() as stack:
            for root, cluster in clusters.items():
                sessions = SessionStore(cluster.timeout_ms)
                stack.push_async_callback(sessions.close_all)
                shared = None if cluster.needs_login else await sessions.open(SessionGrant(cluster.access))
                state = app.state.consoles[root] = ConsoleState(cluster, sessions, shared, root, names)
                own_access = cluster.lineage_access or cluster.access
                if cluster.needs_login and cluster.masks and own_access.has_login:
                    state.own_admin = await sessions.connect(SessionGrant(own_access), stack)
                await stack.enter_async_context(cluster.registry or nullcontext())
            yield

    routes = [
        _route(method, root, path, name)
        for root in clusters
        for method, handlers in (("GET", VIEWS), ("POST", CHANGES))
        for path, name in handlers.items()
    ]
    return Starlette(
        routes=[*routes, *map(_static_route, MEDIA_TYPES)],
        lifespan=lifespan,
        exception_handlers={HTTPException: _refused},
    )


def _static_route(name: str) -> Route:
    headers = {"cache-control": "max-age=31536000, immutable"}
    response = Response((STATIC / name).read_bytes(), headers=headers, media_type=MEDIA_TYPES[name])
    return Route(f"/static/{name}", response, methods=["GET"])


def _route(method: str, root: str, path: str, name: str) -> Route:
    is_login = path.startswith("/login")

    async def endpoint(request: Request) -> Response:
        page = await _page_request(request)
        if page.login is None and not is_login:
            return _to_login(page)
        try:
            if method == "POST":
                await _read_form(page, is_login=is_login)
            handler: PageHandler = resolve_name(f"rafka.web.console.pages.{name}")
            if page.settings.masks:
                from rafka.web.console.masks import inherit_masks

                await inherit_masks(page)
            return await handler(page)
        except RafkaError as error:
            if isinstance(error, AuthenticationFailed) and page.settings.needs_login and not is_login:
                # The password has changed, or the token has expired.
                await page.state.sessions.close(page.session)
                return _to_login(page)
            return error_page(page, error)
        finally:
            await page.form.close()

    return Route(root + path, endpoint, methods=[method], max_body_size=LOGIN_BYTES_MAX if is_login else None)


async def _page_request(request: Request) -> PageRequest:
    consoles: Mapping[str, ConsoleState] = request.app.state.consoles
    state = consoles.get("/".join(request.scope["path"].split("/")[:3]), consoles[""])
    CLUSTER_ROOT.set(state.root)
    page = PageRequest(request, state)
    page.login = state.shared or await state.sessions.find(request.cookies.get(page.cookie_name, ""))
    return page


async def _read_form(page: PageRequest, *, is_login: bool) -> None:
    if page.settings.is_read_only and not is_login:
        raise PageError("This console is read-only.", 403)
    if page.request.headers.get("content-type", "").lower().startswith("application/x-www-form-urlencoded"):
        body = await page.request.body()  # Starlette would decode its escapes on the loop
        page.form = _fields(body) if len(body) <= LOGIN_BYTES_MAX else await asyncio.to_thread(_fields, body)
    else:
        page.form = await page.request.form(
            max_files=int(not is_login), max_fields=FIELDS_MAX, max_part_size=BODY_BYTES_MAX
        )
    # The login form belongs to no session. `OriginGuard` keeps other sites from sending it.
    sent_token = str(page.form.get("token")).encode(errors="replace")
    if not is_login and not secrets.compare_digest(sent_token, page.token.encode()):
        raise PageError(
            "The form is from an earlier session. Load its page again, and repeat the change.", 403
        )


def _fields(body: bytes) -> FormData:
    try:
        return FormData(
            [*parse_qsl(body.decode("latin-1"), keep_blank_values=True, max_num_fields=FIELDS_MAX)]
        )
    except ValueError:
        raise PageError(f"A form may have {FIELDS_MAX} fields.") from None


def _to_login(page: PageRequest) -> Response:
    if page.is_fragment:
        return error_page(page, PageError("Your session has ended. Load the page again to log in.", 403))
    return RedirectResponse(url("/login", next=page.link() if page.request.method == "GET" else None), 303)


async def _refused(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    messages = {
        404: "There is no such page.",
        405: "This address only takes a form. Go back to the page that has it.",
    }
    message = messages.get(error.status_code, error.detail)
    return error_page(await _page_request(request), PageError(message, error.status_code))
