"""Confluent's Schema Registry API: the parameters and the response of each path."""

from collections.abc import Awaitable, Callable, Container, Iterable
from typing import TypeVar

import attrs
from starlette.requests import Request

from rafka.formats.json_fields import JsonObject, optional
from rafka.schemas import operations
from rafka.schemas.content import SchemaContent
from rafka.schemas.errors import RegistryCode, RegistryError
from rafka.schemas.source import PROTOBUF
from rafka.schemas.worker import cached_in_worker
from rafka.web.json_api import integer, query_flag
from rafka.web.registry import changes
from rafka.web.registry.changes import RegistryChange
from rafka.web.registry.image import CONTEXT_PREFIX, LATEST, RegistryImage
from rafka.web.registry.records import SubjectVersion
from rafka.web.registry.registration import SchemaCandidate, source_of

T = TypeVar("T")
DEFAULT_CONTEXT = ":.:"


@attrs.frozen
class RegistryCall:
    """A request, and the image that answers it. visible: the only subjects that it may show, unless None."""

    request: Request
    body: JsonObject
    image: RegistryImage = attrs.Factory(RegistryImage)
    visible: Container[str] | None = None

    def shows(self, subject: str) -> bool:
        return self.visible is None or subject in self.visible

    def flag(self, name: str) -> bool:
        return query_flag(self.request, name)

    @property
    def scope(self) -> str | None:
        """The subject as the path names it; None for the whole registry."""
        name: str = self.request.path_params.get("subject", "").removeprefix(DEFAULT_CONTEXT)
        if name.startswith(CONTEXT_PREFIX):
            raise RegistryError(RegistryCode.INVALID_SUBJECT, "Contexts are not supported.")
        if any(char < " " or "\x7f" <= char <= "\x9f" for char in name):
            raise RegistryError(RegistryCode.INVALID_SUBJECT, "A subject cannot have control characters.")
        return name or None

    @property
    def subject(self) -> str:
        """The subject, or the one that it is an alias of."""
        if (name := self.scope) is None:
            raise RegistryError(RegistryCode.INVALID_SUBJECT, "The subject is empty.")
        return str(self.image.configs.get(name, {}).get("alias") or name)

    @property
    def number(self) -> int:
        text = self.request.path_params.get("version", "latest")
        is_latest = text.lower() in ("latest", "-1")
        return LATEST if is_latest else integer(text, "version", 1, code=RegistryCode.INVALID_VERSION)

    def version(self) -> SubjectVersion:
        return self.image.version(self.subject, self.number, deleted=self.flag("deleted"))

    def uses(self) -> list[SubjectVersion]:
        """Return the versions with the id or guid in the path."""
        path, code = self.request.path_params, RegistryCode.SCHEMA_NOT_FOUND
        subject = self.request.query_params.get("subject", "").removeprefix(DEFAULT_CONTEXT)
        identity = path["guid"].lower() if "guid" in path else integer(path["id"], "id", code=code)
        found = [one for one in self.image.uses(identity) if self.shows(one.subject)]
        if found and not subject.startswith(CONTEXT_PREFIX):
            return found
        raise RegistryError(code, f"Schema {identity} not found.")

    def listed(self, versions: Iterable[SubjectVersion]) -> list[SubjectVersion]:
        wanted = (True,) if self.flag("deletedOnly") else (False, self.flag("deleted"))
        return [one for one in versions if one.is_deleted in wanted]

    def subjects(self) -> list[str]:
        prefix = (
            self.request.query_params.get("subjectPrefix", "")
            .removeprefix(":*:")
            .removeprefix(DEFAULT_CONTEXT)
        )
        return sorted(name for name in self.image.subjects if name.startswith(prefix) and self.shows(name))

    def page(self, items: Iterable[T]) -> list[T]:
        query = self.request.query_params
        start, limit = (
            integer(query.get("offset", "0"), "offset"),
            integer(query.get("limit", "-1"), "limit", -1),
        )
        return list(items)[start : None if limit < 0 else start + limit]

    async def candidate(self) -> SchemaCandidate:
        content = SchemaContent.from_json(self.body)
        return await SchemaCandidate.of(self.image, self.subject, content, normalize=self.flag("normalize"))

    async def text(self, content: SchemaContent) -> str:
        """Return a schema in the format that the query names."""
        if content.kind == PROTOBUF and self.request.query_params.get("format") == "serialized":
            return await cached_in_worker(operations.serialized, await source_of(self.image, content))
        return content.text

    async def shown(self, one: SubjectVersion) -> JsonObject:
        deleted = {"deleted": True} if one.is_deleted else {}
        return {**one.to_json(), "schema": await self.text(one.content), "guid": one.content.guid, **deleted}


async def _subjects(call: RegistryCall) -> object:
    subjects = call.image.subjects
    most_alive = (min(subjects[name].values(), key=lambda one: one.is_deleted) for name in call.subjects())
    return call.page(one.subject for one in call.listed(most_alive))


async def _versions(call: RegistryCall) -> object:
    versions = call.image.existing_versions(
        call.subject, deleted=call.flag("deleted") or call.flag("deletedOnly")
    )
    return call.page(one.version for one in call.listed(versions))


async def _version(call: RegistryCall) -> object:
    return await call.shown(call.version())


async def _version_text(call: RegistryCall) -> object:
    return await call.text(call.version().content)


async def _referrers(call: RegistryCall) -> object:
    target = call.image.version(call.subject, call.number, deleted=call.number != LATEST)
    found = call.image.referrers(target.subject, target.version, deleted=call.flag("deleted"))
    return call.page(sorted({one.schema_id for one in found if call.shows(one.subject)}))


async def _latest_with_metadata(call: RegistryCall) -> object:
    query = call.request.query_params
    wanted = list(zip(query.getlist("key"), query.getlist("value"), strict=False))
    for one in reversed(call.image.existing_versions(call.subject, deleted=call.flag("deleted"))):
        if all(one.content.metadata_property(key) == value for key, value in wanted):
            return await call.shown(one)
    raise RegistryError(RegistryCode.SCHEMA_NOT_FOUND, "No version has this metadata.")


async def _look_up(call: RegistryCall) -> object:
    call.image.existing_versions(call.subject, deleted=call.flag("deleted"))
    if found := await (await call.candidate()).find(deleted=call.flag("deleted")):
        return await call.shown(found)
    raise RegistryError(RegistryCode.SCHEMA_NOT_FOUND, f"Schema not found in subject '{call.subject}'.")


async def _schemas(call: RegistryCall) -> object:
    first, deleted = -1 if call.flag("latestOnly") else 0, call.flag("deleted")
    found = (one for name in call.subjects() for one in call.image.versions(name, deleted=deleted)[first:])
    return [await call.shown(one) for one in call.page(found)]


async def _schema(call: RegistryCall) -> object:
    content = call.uses()[0].content
    max_id = {"maxId": call.image.max_id} if call.flag("fetchMaxId") else {}
    return {**content.to_json(), "schema": await call.text(content), "guid": content.guid, **max_id}


async def _schema_text(call: RegistryCall) -> object:
    return await call.text(call.uses()[0].content)


async def _schema_subjects(call: RegistryCall) -> object:
    return call.page(sorted({one.subject for one in call.listed(call.uses())}))


async def _schema_versions(call: RegistryCall) -> object:
    places = sorted((one.subject, one.version) for one in call.listed(call.uses()))
    return call.page({"subject": subject, "version": version} for subject, version in places)


async def _compatibility(call: RegistryCall) -> object:
    versions = call.image.versions(call.subject)
    if "version" in call.request.path_params:
        versions = versions[-1:] if call.number == LATEST else [call.version()]
    candidate = await call.candidate()
    if await candidate.find() is None:
        await candidate.check_as_new()
    problems = await candidate.problems(versions)
    return {"is_compatible": not problems, **({"messages": problems} if call.flag("verbose") else {})}


async def _config(call: RegistryCall) -> object:
    if call.scope is None or call.flag("defaultToGlobal"):
        return call.image.config(call.scope)
    if call.scope not in call.image.configs:
        raise RegistryError(
            RegistryCode.CONFIG_NOT_SET, f"Subject '{call.scope}' has no settings of its own."
        )
    return call.image.configs[call.scope]


async def _mode(call: RegistryCall) -> object:
    if call.scope is None or call.flag("defaultToGlobal"):
        return {"mode": call.image.mode(call.scope)}
    if call.scope not in call.image.modes:
        raise RegistryError(RegistryCode.MODE_NOT_SET, f"Subject '{call.scope}' has no mode of its own.")
    return {"mode": call.image.modes[call.scope]}


async def _register(call: RegistryCall) -> RegistryChange:
    schema_id, version = (max(optional(call.body, name, int) or 0, 0) or None for name in ("id", "version"))
    records, one = await (await call.candidate()).register(schema_id, version)
    return records, await call.shown(one)


def _at_once(
    decide: Callable[[RegistryCall], RegistryChange],
) -> Callable[[RegistryCall], Awaitable[RegistryChange]]:
    async def decision(call: RegistryCall) -> RegistryChange:
        return decide(call)

    return decision


QUERIES: dict[str, Callable[[RegistryCall], Awaitable[object]]] = {
    "GET /subjects": _subjects,
    "POST /subjects/{subject}": _look_up,
    "GET /subjects/{subject}/metadata": _latest_with_metadata,
    "GET /subjects/{subject}/versions": _versions,
    "GET /subjects/{subject}/versions/{version}": _version,
    "GET /subjects/{subject}/versions/{version}/schema": _version_text,
    "GET /subjects/{subject}/versions/{version}/referencedby": _referrers,
    "GET /schemas": _schemas,
    "GET /schemas/ids/{id} /schemas/guids/{guid}": _schema,
    "GET /schemas/ids/{id}/schema": _schema_text,
    "GET /schemas/ids/{id}/subjects": _schema_subjects,
    "GET /schemas/ids/{id}/versions": _schema_versions,
    "POST /compatibility/subjects/{subject}/versions": _compatibility,
    "POST /compatibility/subjects/{subject}/versions/{version}": _compatibility,
    "GET /config /config/{subject}": _config,
    "GET /mode /mode/{subject}": _mode,
}
"""By a method and its paths. A response that is a string is sent as it is."""
DECISIONS: dict[str, Callable[[RegistryCall], Awaitable[RegistryChange]]] = {
    "POST /subjects/{subject}/versions": _register,
    "DELETE /subjects/{subject}": _at_once(
        lambda call: changes.delete_subject(
            call.image, call.subject, call.shows, permanent=call.flag("permanent")
        )
    ),
    "DELETE /subjects/{subject}/versions/{version}": _at_once(
        lambda call: changes.delete_version(
            call.image, call.subject, call.number, call.shows, permanent=call.flag("permanent")
        )
    ),
    "PUT /config /config/{subject}": _at_once(
        lambda call: changes.set_config(call.image, call.scope, call.body)
    ),
    "DELETE /config /config/{subject}": _at_once(lambda call: changes.delete_config(call.image, call.scope)),
    "PUT /mode /mode/{subject}": _at_once(
        lambda call: changes.set_mode(call.image, call.scope, call.body, force=call.flag("force"))
    ),
    "DELETE /mode /mode/{subject}": _at_once(lambda call: changes.delete_mode(call.image, call.scope)),
}
