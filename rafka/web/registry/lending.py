"""A server's own login at a registry, used for a caller as far as that caller's ACLs allow."""

from collections.abc import Collection
from typing import Any
from urllib.parse import unquote

from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.core.security.acl.model import AclOperation
from rafka.schemas.client import RECENT_S, RegistryClient
from rafka.schemas.errors import RegistryCode, RegistryError
from rafka.schemas.source import SchemaSource
from rafka.web.registry.access import SubjectAccess, operation_of
from rafka.web.rights import CallerRights


class LentRegistry(RegistryClient):
    """The client `own` for one caller. topic: the one that it reads or writes, whose two subjects it may then read."""

    def __init__(self, own: RegistryClient, rights: CallerRights, topic: str, *, by_subject: bool) -> None:
        vars(self).update(vars(own))
        self._own = own
        self._rights = rights
        self._topic = topic
        self._access = SubjectAccess(rights, SCHEMAS_TOPIC, by_subject, RECENT_S)

    async def request(self, method: str, path: str, json: object = None, *, keep_s: float = 0) -> Any:
        """Make a request about one subject, or list the subjects that the caller may read."""
        operation, parts = operation_of(method, path), path.partition("?")[0].split("/")[1:]
        if (method, path) == ("GET", "/subjects"):
            await self._allowed(AclOperation.READ, ())
            return sorted(await self._allowed(AclOperation.READ, await self._own.get(path)))
        if operation is None or parts[0] not in ("subjects", "config") or len(parts) < 2:
            raise self._access.refusal(None)
        subject = unquote(parts[1])
        if await self._allowed(operation, [subject]):
            await self._check_references(json)
            return await self._own.request(method, path, json, keep_s=keep_s)
        if operation is AclOperation.WRITE and await self._allowed(AclOperation.READ, [subject]):
            await self._check_references(json)
            try:  # a schema that the subject has already changes nothing
                return await self._own.request(method, path.removesuffix("/versions"), json, keep_s=keep_s)
            except RegistryError as error:
                if error.status != 404:
                    raise
        raise self._access.refusal(operation, f"the subject '{subject[:300]}'")

    async def source(self, schema_id: int) -> SchemaSource:
        """Return a schema of a subject that the caller may read."""
        if not await self._may_use_all(AclOperation.READ):
            uses = await self._own.request(
                "GET", f"/schemas/ids/{schema_id}/versions?deleted=true", keep_s=RECENT_S
            )
            if not await self._allowed(AclOperation.READ, _subjects_in(uses)):
                raise self._access.refusal(AclOperation.READ, f"a subject of schema {schema_id}")
        return await self._own.source(schema_id)

    async def _check_references(self, body: object) -> None:
        subjects = _subjects_in(body.get("references") if isinstance(body, dict) else None)
        if missing := subjects - await self._allowed(AclOperation.READ, subjects):
            raise self._access.refusal(AclOperation.READ, f"the subject '{min(missing)[:300]}'")

    async def _allowed(self, operation: AclOperation, subjects: Collection[str]) -> set[str]:
        if await self._may_use_all(operation):
            return set(subjects)
        found = set()
        if operation is AclOperation.READ and self._topic:
            grant = await self._rights.on_topic(self._topic, RECENT_S)
            if grant.allows(AclOperation.READ) or grant.allows(AclOperation.WRITE):
                found = {f"{self._topic}-key", f"{self._topic}-value"}.intersection(subjects)
        return found | await self._access.allowed(operation, set(subjects) - found)

    async def _may_use_all(self, operation: AclOperation) -> bool:
        if await self._rights.is_in_tenant():
            why = (
                "This server's registry is not your tenant's: its operator can start it with --forward-login."
            )
            raise RegistryError(RegistryCode.FORBIDDEN, why)
        on_cluster = AclOperation.DESCRIBE_CONFIGS if operation is AclOperation.READ else AclOperation.ALTER
        return (await self._rights.on_cluster(RECENT_S)).allows(on_cluster) or await self._access.covers_all(
            operation
        )


def _subjects_in(entries: object) -> set[str]:
    """Return the subjects in a list of references or versions."""
    listed = entries if isinstance(entries, list) else []
    return {str(one.get("subject")) for one in listed if isinstance(one, dict)}
