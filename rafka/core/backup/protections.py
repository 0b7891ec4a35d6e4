"""Finds the protections that were tightened between a restore point and the backup's newest point.

A restore brings back old metadata, and with it every permission that was withdrawn later. Each function compares the
restore point's image, `old`, with the newest one, `new`. No change grants access that `new` does not.

A *restore point* is a state of the whole cluster that the backup can bring back, and an *image* is the metadata in it.
A *legal hold* is a topic setting that forbids erasures or, with the value PRESERVE, every deletion of records. A
*tenant* is an isolated namespace, with its own users and an optional lifetime.
"""

from collections.abc import Iterator, Sequence
from math import inf
from typing import Final, NamedTuple

from rafka.core.backup.catalogue import Catalogue
from rafka.core.backup.metadata import RETENTION, image_of
from rafka.core.backup.points import read_state
from rafka.core.config.resolve import topic_defaults
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.security.encryption import ENCRYPTION_KEY, KEY_IDS
from rafka.core.config.security.topic_bounds import BOUND_SETTINGS
from rafka.core.config.setting import entries
from rafka.core.config.topic import LEGAL_HOLD, PRESERVE, READ_ONLY, SCHEMA_VALIDATION
from rafka.core.message import Message
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.opaque_records import USER
from rafka.core.metadata.topics.histories import earlier_ids
from rafka.core.script import Script
from rafka.core.security.acl.model import Acl, AclPermission
from rafka.core.security.acl.wire import acl_of
from rafka.core.stored.access_control_entry_record import AccessControlEntryRecord
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.delegation_token_record import DelegationTokenRecord
from rafka.core.stored.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from rafka.core.stored.remove_delegation_token_record import RemoveDelegationTokenRecord
from rafka.core.stored.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from rafka.core.stored.user_scram_credential_record import UserScramCredentialRecord
from rafka.core.tenant.image import LAST_ID, TENANT, principals_in, principals_text

EXPIRY: Final = "expires.at.ms"
_HOLDS: Final = ("false", "true", PRESERVE)
"""The values of a legal hold, weakest first."""


class LaterProtection(NamedTuple):
    """One change that tightened a protection after the restore point."""

    text: str
    records: Sequence[Message]
    """The metadata records that make the change in the restored cluster."""


def newest_image(catalogue: Catalogue) -> Script[Image]:
    """Return the metadata of a backup's newest restore point. Raises BackupError."""
    newest = max(catalogue.points, key=lambda point: point.time_ms)
    return image_of((yield from read_state(newest)).metadata)


def later_protections(old: Image, new: Image, *, allows_everyone: bool) -> list[LaterProtection]:
    """Return the changes in an order on which all nodes agree. `allows_everyone` is allow.everyone.if.no.acl.found."""
    changes = [*_of_topics(old, new), *_of_users(old, new), *_of_acls(old, new), *_of_tenants(old, new)]
    changes += _of_cluster(old, new)
    if allows_everyone:
        changes += _closing_acls(old, new)
    return sorted(changes, key=lambda change: change.text)


def tightened_settings(old: Image, new: Image, topic: TopicImage) -> dict[str, str]:
    """Return the protective settings that a topic, or its undeleted successor, has got since."""
    successor = new.topic(topic.name)
    if successor is None or topic.topic_id not in (successor.topic_id, *earlier_ids(new, topic.name)):
        return {}
    before, after = old.own_config(topic.name), new.own_config(topic.name)
    settings = {}
    if _HOLDS.index(after.get(LEGAL_HOLD, "false")) > _HOLDS.index(before.get(LEGAL_HOLD, "false")):
        settings[LEGAL_HOLD] = after[LEGAL_HOLD]
    if after.get(ENCRYPTION_KEY) and after[ENCRYPTION_KEY] != before.get(ENCRYPTION_KEY):
        settings[ENCRYPTION_KEY] = after[ENCRYPTION_KEY]
    for name in (READ_ONLY, *SCHEMA_VALIDATION):
        if after.get(name) == "true" and before.get(name) != "true":
            settings[name] = "true"
    if _keeps_longer(before.get(RETENTION), after.get(RETENTION), old):
        settings[RETENTION] = after[RETENTION]
    return settings


def _keeps_longer(before: str | None, after: str | None, old: Image) -> bool:
    """Compare two values of a topic's `retention.ms`. None stands for the cluster's default."""
    default, _ = topic_defaults(old.layers())[RETENTION]
    before_ms = int(before or default or -1)
    if after is None or before_ms < 0:
        return False
    return int(after) < 0 or int(after) > before_ms


def _of_cluster(old: Image, new: Image) -> Iterator[LaterProtection]:
    before = old.broker_configs.get("", {})
    after = new.broker_configs.get("", {})
    for name in BOUND_SETTINGS:
        if set(entries(after.get(name, ""))).difference(entries(before.get(name, ""))):
            yield LaterProtection(
                f"the cluster got {name}={after[name]}", [_setting(BROKER, "", name, after[name])]
            )


def _of_topics(old: Image, new: Image) -> Iterator[LaterProtection]:
    for topic in old.topics.values():
        for name, text in tightened_settings(old, new, topic).items():
            change = f"the topic {topic.name} got {name}={text}"
            records = [_setting(TOPIC, topic.name, name, text)]
            if name == ENCRYPTION_KEY:
                # The new key comes first. The old ones stay, because the restored records are encrypted with them.
                current_id = entries(new.own_config(topic.name)[KEY_IDS])[0]
                ids = dict.fromkeys([current_id, *entries(old.own_config(topic.name).get(KEY_IDS, ""))])
                records.append(_setting(TOPIC, topic.name, KEY_IDS, ",".join(ids)))
            yield LaterProtection(change, records)


def _of_users(old: Image, new: Image) -> Iterator[LaterProtection]:
    """Compare credentials, tokens and revocations. An image keeps the latest record of each in `carried`."""
    for key, record in old.carried.items():
        later = new.carried.get(key)
        if isinstance(record, UserScramCredentialRecord) and later is None:
            removal = RemoveUserScramCredentialRecord(name=record.name, mechanism=record.mechanism)
            yield LaterProtection(f"a credential of the user {record.name} was deleted", [removal])
        elif isinstance(later, UserScramCredentialRecord) and later != record:
            yield LaterProtection(f"the password of the user {later.name} was changed", [later])
        elif isinstance(record, DelegationTokenRecord) and later is None:
            text = f"the delegation token {record.token_id} has ended"
            yield LaterProtection(text, [RemoveDelegationTokenRecord(token_id=record.token_id)])
        elif (
            isinstance(record, DelegationTokenRecord)
            and isinstance(later, DelegationTokenRecord)
            and later.expiration_timestamp < record.expiration_timestamp
        ):
            yield LaterProtection(
                f"the lifetime of the delegation token {record.token_id} was shortened", [later]
            )
    for key, record in new.carried.items():
        if (
            isinstance(record, ConfigRecord)
            and record.resource_type == USER
            and record != old.carried.get(key)
        ):
            yield LaterProtection(f"{record.resource_name} was revoked", [record])


def _of_acls(old: Image, new: Image) -> Iterator[LaterProtection]:
    before, after = _acl_records(old), _acl_records(new)
    for acl, record in before.items():
        if acl not in after and record.permission_type == AclPermission.ALLOW:
            yield LaterProtection(
                f"this ACL was removed: {acl}", [RemoveAccessControlEntryRecord(id=record.id)]
            )
    for acl, record in after.items():
        if acl not in before and record.permission_type == AclPermission.DENY:
            yield LaterProtection(f"this ACL was added: {acl}", [record])


def _closing_acls(old: Image, new: Image) -> Iterator[LaterProtection]:
    """Yield the later permissions without which a resource would have no ACL, and so be open to everyone."""

    def resource_of(record: AccessControlEntryRecord) -> tuple[int, int, str]:
        return record.resource_type, record.pattern_type, record.resource_name

    before, after = _acl_records(old), _acl_records(new)
    closed = {resource_of(record) for acl, record in before.items() if acl in after}
    for acl, record in after.items():
        if record.permission_type == AclPermission.ALLOW and resource_of(record) not in closed:
            yield LaterProtection(f"this ACL, which keeps other users out, was added: {acl}", [record])


def _acl_records(image: Image) -> dict[Acl, AccessControlEntryRecord]:
    records = (record for record in image.carried.values() if isinstance(record, AccessControlEntryRecord))
    return {acl_of(record): record for record in records}


def _of_tenants(old: Image, new: Image) -> Iterator[LaterProtection]:
    for tenant, before in old.tenant_configs.items():
        if not tenant:
            continue  # the empty name holds the list of former users, and the last id
        after = new.tenant_configs.get(tenant, {})
        was_deleted = after.get("id") != before["id"]
        if was_deleted:
            after = {}  # so it has lost all its members, even if a new tenant has its name
        elif EXPIRY in before and float(after.get(EXPIRY, "inf")) > int(before[EXPIRY]):
            expiry = _setting(TENANT, tenant, EXPIRY, after.get(EXPIRY))
            yield LaterProtection(f"the lifetime of the tenant {tenant} was extended", [expiry])
        if (key := after.get(ENCRYPTION_KEY)) and key != before.get(ENCRYPTION_KEY):
            yield LaterProtection(
                f"the tenant {tenant} got {ENCRYPTION_KEY}={key}",
                [_setting(TENANT, tenant, ENCRYPTION_KEY, key)],
            )
        if "users" in after and "users" not in before:
            members = [user for user in principals_in(after["users"]) if user not in old.tenants.by_user]
            yield LaterProtection(
                f"the tenant {tenant} was closed to all but its users",
                [_setting(TENANT, tenant, "users", principals_text(members))],
            )
        for role in ("users", "admins"):
            yield from _lost_members(tenant, role, before.get(role, ""), after.get(role, ""))


def _lost_members(tenant: str, role: str, before: str, after: str) -> Iterator[LaterProtection]:
    """Yield the removal of principals from a tenant's setting `users` or `admins`, if there was one."""
    members = set(principals_in(before))
    removed = sorted(members.difference(principals_in(after)))
    if not removed:
        return
    remaining = sorted(members.difference(removed))
    # An empty list stays, because a tenant without the setting `users` admits everybody.
    records = [_setting(TENANT, tenant, role, principals_text(remaining))]
    if role == "users":
        # List them as former users, who are locked out. They would otherwise become users of the whole cluster.
        records += [_setting(TENANT, "", user, tenant) for user in removed]
    yield LaterProtection(f"the tenant {tenant} lost these {role}: {', '.join(removed)}", records)


def expired_tenants(image: Image, wall_ms: float) -> list[str]:
    """Return the tenants whose lifetime has ended by a time."""
    tenants = image.tenant_configs.items()
    return sorted(name for name, settings in tenants if name and float(settings.get(EXPIRY, "inf")) < wall_ms)


def suspend_tenant_expiry(image: Image) -> list[str]:
    """Remove the lifetime of every tenant that has one, and return those tenants."""
    tenants = expired_tenants(image, inf)
    for tenant in tenants:
        image.apply(_setting(TENANT, tenant, EXPIRY, None))
    return tenants


def skip_tenant_ids(image: Image, new: Image) -> None:
    """Keep a restored cluster from giving a later tenant's id, which is in the names of its topics, to another."""
    if new.tenants.last_id > image.tenants.last_id > 0:
        image.apply(_setting(TENANT, "", LAST_ID, str(new.tenants.last_id)))


def _setting(resource_type: int, resource: str, name: str, text: str | None) -> ConfigRecord:
    return ConfigRecord(resource_type=resource_type, resource_name=resource, name=name, value=text)
