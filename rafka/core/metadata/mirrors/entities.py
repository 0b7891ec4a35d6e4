"""The *entities* that a mirror copies besides topics and ACLs: group settings, SCRAM users and quotas.

An entity has a key, such as `user:alice`, and a content, which maps names to texts. An empty content means that the
entity does not exist. The metadata has a *mark* for each entity that a mirror has copied. A mirror changes and removes
only the entities that it has marked, so it never overwrites what an administrator of this cluster has created.

A mark is removed when the mirror removes its entity. It outlasts a failover, and the removal of the entity by an
administrator. `rafka mirror reverse` hands the marks to the reversed mirror, which therefore also follows the changes
that were made in between.
"""

import json
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Final

from rafka.core.config.resource_types import GROUP
from rafka.core.message import Message
from rafka.core.metadata.capabilities import REVOCATIONS, capability_refusal
from rafka.core.metadata.configs.group_configs import group_checked
from rafka.core.metadata.configs.records import config_changes
from rafka.core.metadata.credentials.lookup import scram_credentials, token_removals
from rafka.core.metadata.credentials.revocations import revocation_records
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import Mirror
from rafka.core.metadata.opaque_records import CONFIG, MIRRORED_ENTITY, config_key
from rafka.core.quota.entity import QuotaEntity, entity_of, entity_text, keys_of, wrong_entity, wrong_quota
from rafka.core.security.sasl.scram import ITERATIONS_MAX, ITERATIONS_MIN, SCRAM_MECHANISMS
from rafka.core.stored.client_quota_record import ClientQuotaRecord, EntityData
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from rafka.core.stored.user_scram_credential_record import UserScramCredentialRecord
from rafka.core.tenant.names import prefix_of

KEY_LENGTH_MAX: Final = 8_000
"""In characters, so that a key fits into a string of the protocol."""
EntityContents = dict[str, dict[str, str]]
"""The content of each entity, by its key."""
_MECHANISMS: Final = {str(mechanism.number) for mechanism in SCRAM_MECHANISMS.values()}


class EntityKind(StrEnum):
    """The part of an entity's key before the colon."""

    GROUP = "group"
    """The content is the settings that the group overrides."""
    USER = "user"
    """The content has a `credential_text` for the number of each mechanism."""
    QUOTA = "quota"
    """The content is the quotas of one user, client id or address."""

    def key(self, name: str) -> str:
        """Return the key of the entity of this kind that has a name."""
        return f"{self}:{name}"


def quota_key(entity: QuotaEntity) -> str:
    """Return the key of the quotas of a user, a client id or an address."""
    return EntityKind.QUOTA.key(json.dumps(entity))


def _quota_entity(name: str) -> QuotaEntity:
    """Parse the name in a `quota_key`. A malformed name gives an entity without parts."""
    try:
        entity = entity_of(
            (str(kind), None if text is None else str(text)) for kind, text in json.loads(name)
        )
    except (ValueError, TypeError):
        return ()
    return entity


def credential_text(iterations: int, salt: bytes, stored_key: bytes, server_key: bytes) -> str:
    """Return a SCRAM credential as a value in a user's content. The text is a secret."""
    return f"{iterations} {salt.hex()} {stored_key.hex()} {server_key.hex()}"


def entity_title(key: str) -> str:
    """Return the words by which messages name an entity."""
    kind, _, name = key.partition(":")
    if kind == EntityKind.QUOTA:
        return f"the quotas of {entity_text(_quota_entity(name))}"
    return f"the settings of the group {name}" if kind == EntityKind.GROUP else f"the user {name}"


def selects_entity(mirror: Mirror, key: str) -> bool:
    """Return whether a mirror's settings ask it to copy an entity. What belongs to a tenant is never copied."""
    kind, _, name = key.partition(":")
    if len(key) > KEY_LENGTH_MAX or not name or prefix_of(name):
        return False
    if kind == EntityKind.QUOTA:
        return mirror.copies_quotas and not any(prefix_of(part or "") for _, part in _quota_entity(name))
    if kind == EntityKind.USER:
        return mirror.copies_users and mirror.users.selects(name)
    return kind == EntityKind.GROUP and mirror.copies_group_settings and mirror.groups.selects(name)


def local_entities(image: Image) -> EntityContents:
    """Return all entities of this cluster."""
    contents = {
        EntityKind.GROUP.key(group): dict(settings) for group, settings in image.group_configs.items()
    }
    for credential in scram_credentials(image):
        contents.setdefault(EntityKind.USER.key(credential.name), {})[str(credential.mechanism)] = (
            credential_text(
                credential.iterations, credential.salt, credential.stored_key, credential.server_key
            )
        )
    for record in image.carried.values():
        if isinstance(record, ClientQuotaRecord):
            entity = entity_of((part.entity_type, part.entity_name) for part in record.entity)
            contents.setdefault(quota_key(entity), {})[record.key] = repr(record.value)
    return contents


# ---- marks -------------------------------------------------------------------------------------


def marked_entities(image: Image, mirror: str) -> list[str]:
    """Return the keys of the entities that a mirror has copied."""
    return sorted(str(key[3]) for key in image.carried if key[:3] == (CONFIG, MIRRORED_ENTITY, mirror))


def mark_records(mirror: str, keys: Iterable[str], *, is_marked: bool) -> list[Message]:
    """Return the records that add or remove a mirror's marks."""
    return [
        ConfigRecord(
            resource_type=MIRRORED_ENTITY, resource_name=mirror, name=key, value="true" if is_marked else None
        )
        for key in keys
    ]


# ---- changes -----------------------------------------------------------------------------------


def entity_changes(
    mirror: Mirror, key: str, before: Mapping[str, str], after: Mapping[str, str], context: ControllerContext
) -> list[Message] | str:
    """Return the records that give an entity the source's content, or the reason why it cannot have that content."""
    if not selects_entity(mirror, key):
        return []
    is_marked = config_key(MIRRORED_ENTITY, mirror.name, key) in context.image.carried
    if before and not is_marked:
        return [] if before == after else "this cluster has its own"
    kind, _, name = key.partition(":")
    if kind == EntityKind.GROUP:
        records = _group_changes(name, before, after, context)
    elif kind == EntityKind.USER:
        records = _user_changes(name, before, after, context)
    else:
        records = _quota_changes(_quota_entity(name), before, after)
    if isinstance(records, str) or is_marked == bool(after):
        return records
    return records + mark_records(mirror.name, [key], is_marked=bool(after))


def _group_changes(
    group_id: str, before: Mapping[str, str], after: Mapping[str, str], context: ControllerContext
) -> list[Message] | str:
    settings = group_checked(after, context)
    if isinstance(settings, Refusal):
        return settings.message or settings.code.name
    return config_changes(GROUP, group_id, before, settings)


def _user_changes(
    name: str, before: Mapping[str, str], after: Mapping[str, str], context: ControllerContext
) -> list[Message] | str:
    principal = f"User:{name}"
    if principal in context.settings.authorization.super_users or principal in context.image.tenants.by_user:
        return "it is a super user or a tenant's user here"
    records: list[Message] = [
        RemoveUserScramCredentialRecord(name=name, mechanism=int(mechanism))
        for mechanism in before
        if mechanism not in after
    ]
    for mechanism, text in after.items():
        if (credential := _credential(name, mechanism, text)) is None:
            return "its credential is not valid here"
        if text != before.get(mechanism):
            records.append(credential)
    is_replaced = any(before.get(mechanism, text) != text for mechanism, text in after.items())
    if is_replaced and capability_refusal(REVOCATIONS, context) is None:  # the old password may have leaked
        return records + revocation_records(principal, context)
    return records if after else records + token_removals(context.image, {principal})


def _credential(name: str, mechanism: str, text: str) -> UserScramCredentialRecord | None:
    """Parse a `credential_text`, or return None if this cluster would not accept the credential."""
    try:
        count, *parts = text.split(" ")
        iterations, (salt, stored_key, server_key) = int(count), map(bytes.fromhex, parts)
    except ValueError:
        return None
    if mechanism not in _MECHANISMS or not ITERATIONS_MIN <= iterations <= ITERATIONS_MAX:
        return None
    return UserScramCredentialRecord(
        name=name,
        mechanism=int(mechanism),
        salt=salt,
        stored_key=stored_key,
        server_key=server_key,
        iterations=iterations,
    )


def _quota_changes(
    entity: QuotaEntity, before: Mapping[str, str], after: Mapping[str, str]
) -> list[Message] | str:
    try:
        quotas = {name: float(text) for name, text in after.items()}
    except ValueError:
        return "a quota is not a number"
    problem = wrong_entity(entity)
    for name, quota in quotas.items():
        problem = problem or wrong_quota(name, quota, keys_of(entity))
    if problem:
        return problem
    parts = [EntityData(entity_type=kind, entity_name=name) for kind, name in entity]
    return [
        ClientQuotaRecord(entity=parts, key=name, value=quotas.get(name, 0.0), remove=name not in quotas)
        for name in sorted({*before, *after})
        if before.get(name) != after.get(name)
    ]
