"""Creates, alters and deletes tenants, for IncrementalAlterConfigs.

A tenant is an isolated namespace in the cluster: the stored names of its topics and groups begin with its prefix.
`settings.py` describes how a tenant is represented as a config resource.
"""

from collections.abc import Iterator, Mapping

from rafka.core.config.resolve import Origin
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.security.tenants import wrong_with_tenant
from rafka.core.config.setting import ConfigType, Setting
from rafka.core.config.sources import DYNAMIC_ALL_BROKERS
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.capabilities import TENANTS, capability_refusal
from rafka.core.metadata.configs.encryption import tenant_key_records
from rafka.core.metadata.configs.topic_bounds import refusal_of_bounds
from rafka.core.metadata.configs.topic_configs import parsed
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.tenants.removal import deletion_records, refusal_by_holds, tenant_record
from rafka.core.metadata.tenants.settings import NEW_ID, TENANT_SETTINGS, TTL, TTL_SETTING
from rafka.core.tenant.image import LAST_ID, principals_in
from rafka.core.tenant.names import prefix_for, prefix_of


def unknown_tenant(name: str) -> Refusal:
    """Return the error for a tenant that does not exist."""
    return Refusal(ErrorCode.RESOURCE_NOT_FOUND, f"Tenant '{name}' does not exist.")


def tenant_values(image: Image, name: str) -> Iterator[tuple[Setting, str, list[Origin]]]:
    """Yield the settings that a tenant has, for DescribeConfigs."""
    for key, text in image.tenant_configs.get(name, {}).items():
        setting = TENANT_SETTINGS.get(key) or Setting(key, ConfigType.STRING, None, "")
        yield setting, text, [Origin(key, text, DYNAMIC_ALL_BROKERS)]


def alter_tenant(name: str, wanted: Mapping[str, str], context: ControllerContext) -> list[Message] | Refusal:
    """Return the records that give a tenant the wanted settings."""
    image = context.image
    before = image.tenant_configs.get(name, {})
    # The resource with the empty name is no tenant. It lists the users that have lost their tenant, who are locked
    # out until they are removed from it.
    if not name:
        return _release_users(before, wanted)
    # Setting `id` to "new" creates a tenant, and deleting `id` deletes it.
    if not before and wanted.get("id") != NEW_ID:
        return unknown_tenant(name)
    if "id" not in wanted:
        tenant = image.tenants.by_name[name]
        return refusal_by_holds(image, tenant) or deletion_records(image, tenant)
    if before and wanted["id"] != before["id"]:
        return Refusal(ErrorCode.DUPLICATE_RESOURCE, f"Tenant '{name}' already exists.")
    if not before and (refusal := _refusal_of_creation(name, context)):
        return refusal
    numbered = {**wanted, "id": before.get("id") or str(image.tenants.last_id + 1)}
    after = parsed(numbered, {**TENANT_SETTINGS, TTL: TTL_SETTING}, "tenant")
    if isinstance(after, Refusal):
        return after
    if TTL in after:
        after["expires.at.ms"] = str(context.wall_ms + int(after.pop(TTL)))
    return refusal_of_bounds(before, after, context) or _change_settings(name, before, after, context)


def _change_settings(
    name: str, before: Mapping[str, str], after: Mapping[str, str], context: ControllerContext
) -> list[Message] | Refusal:
    records = _change_users(name, before.get("users", ""), after.get("users", ""), context)
    if isinstance(records, Refusal):
        return records
    prefix = prefix_for(name, int(after["id"]))
    topic_key_records = tenant_key_records(
        prefix, before.get(ENCRYPTION_KEY), after.get(ENCRYPTION_KEY), context
    )
    if isinstance(topic_key_records, Refusal):
        return topic_key_records
    records += topic_key_records
    changed = [key for key in {**before, **after} if before.get(key) != after.get(key)]
    records += [tenant_record(name, key, after.get(key)) for key in changed]
    return records if before else [*records, tenant_record("", LAST_ID, after["id"])]


def _refusal_of_creation(name: str, context: ControllerContext) -> Refusal | None:
    if problem := wrong_with_tenant(name):
        return Refusal(ErrorCode.INVALID_REQUEST, problem)
    image = context.image
    if not image.tenants.last_id and (topic := next(filter(prefix_of, image.topics), None)):
        message = (
            f"Topic '{topic}' has a name of the form that tenants use: delete it before creating a tenant."
        )
        return Refusal(ErrorCode.INVALID_REQUEST, message)
    return capability_refusal(TENANTS, context)


def _change_users(name: str, before: str, after: str, context: ControllerContext) -> list[Message] | Refusal:
    """Check the new users of a tenant, and return the records that keep the list of former users."""
    tenants = context.image.tenants
    old, new = set(principals_in(before)), set(principals_in(after))
    records = [tenant_record("", user, name) for user in sorted(old - new)]
    for user in sorted(new - old):
        if user in tenants.by_user:
            return Refusal(
                ErrorCode.INVALID_CONFIG, f"{user} belongs to tenant '{tenants.by_user[user].name}'."
            )
        if user == context.client.principal or user in context.settings.authorization.super_users:
            message = f"{user} administers the cluster, and could no longer do so from inside a tenant."
            return Refusal(ErrorCode.INVALID_CONFIG, message)
        if user in tenants.former_users:
            records.append(tenant_record("", user, None))
    return records


def _release_users(before: Mapping[str, str], wanted: Mapping[str, str]) -> list[Message] | Refusal:
    """Return the records that remove users from the list of former users, the only change that the list allows."""
    if not wanted.items() <= before.items() or wanted.get(LAST_ID) != before.get(LAST_ID):
        return Refusal(ErrorCode.INVALID_REQUEST, wrong_with_tenant(""))
    return [tenant_record("", user, None) for user in before if user not in wanted]
