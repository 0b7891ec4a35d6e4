"""The schema registry as a Starlette application."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.schemas.source import KINDS
from rafka.web.clients import Caller, CallerPool, ClusterAccess
from rafka.web.json_api import CallerRoute, json_app, json_body, json_response
from rafka.web.registry.delegation import SubjectDelegate
from rafka.web.registry.endpoints import DECISIONS, QUERIES, RegistryCall
from rafka.web.registry.store import RegistryStore

MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"
REQUEST_BYTES_MAX = 2 << 20
_CONSTANTS = {"/": {}, "/schemas/types": KINDS, "/contexts": ["."]}


def registry_app(
    access: ClusterAccess,
    topic: str = SCHEMAS_TOPIC,
    *,
    allows_anonymous: bool = False,
    loads_first: bool = False,
    has_subject_acls: bool = False,
    client_id: str = "rafka-registry",
) -> Starlette:
    """Return a registry. loads_first: read or create the topic at start-up, not at the first request.

    has_subject_acls: also serve callers by their rights on subjects, with the login of `access`.
    """
    pool = CallerPool(access, client_id, allows_anonymous=allows_anonymous)
    store = RegistryStore(topic)
    delegate = SubjectDelegate(pool, store, topic) if has_subject_acls else None

    @asynccontextmanager
    async def lifespan(_app: Starlette) -> AsyncIterator[None]:
        try:
            if loads_first or has_subject_acls:
                async with pool.acting_as(None) as server:
                    await store.load(server)
            yield
        finally:
            await pool.close()

    routes = [Route(path, json_response(content), methods=["GET"]) for path, content in _CONSTANTS.items()]
    for name in (*QUERIES, *DECISIONS):
        method, *paths = name.split()
        endpoint = CallerRoute(pool, partial(_answer, store, delegate, name))
        routes += [Route(path, endpoint, methods=[method], max_body_size=REQUEST_BYTES_MAX) for path in paths]
    return json_app(routes, lifespan)


async def _answer(
    store: RegistryStore, delegate: SubjectDelegate | None, name: str, request: Request, caller: Caller
) -> Response:
    body = await json_body(request) if request.method in ("POST", "PUT") else {}
    call = partial(RegistryCall, request, body)
    if delegate is not None and caller.login is not None and await delegate.is_needed(name, caller):
        result = await delegate.answer(name, caller, call())
    elif name in QUERIES:
        result = await store.read(caller, lambda image: QUERIES[name](call(image)))
    else:
        result = await store.change(caller, lambda image: DECISIONS[name](call(image)))
    media_type = (
        "application/json" if request.headers.get("accept", "").startswith("application/json") else MEDIA_TYPE
    )
    if isinstance(result, str):
        return Response(result, media_type=media_type)
    return json_response(result, media_type=media_type)
