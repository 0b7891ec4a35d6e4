"""The controller's checks of a tenant's new partitions, ACLs, quotas and settings of groups.

A tenant is an isolated namespace in the cluster. The limits keep one tenant from filling the metadata that all
share. The metadata image changes only after a request, so the `reserve_` functions count the request's earlier
entries in its context.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.tenant.names import prefix_of, visible_name

NAME_BYTES_MAX: Final = 1024
ENTRIES_MAX: Final = 10_000
"""For each of a tenant's ACLs, quotas and groups with settings. Every node keeps them in memory."""


def refusal_of_long_names(tenant: str, *names: str | None) -> Refusal | None:
    """Bound the names in a tenant's ACL, quota or group settings. They get its prefix, and stay in memory."""
    if tenant and any(len(name.encode()) > NAME_BYTES_MAX for name in names if name):
        message = (
            f"A name in a tenant's ACLs, quotas and group settings may have {NAME_BYTES_MAX} bytes at most."
        )
        return Refusal(ErrorCode.INVALID_REQUEST, message)
    return None


def reserve_entries(
    kind: str, count: int, stored: Callable[[], int], context: ControllerContext
) -> Refusal | None:
    """Count a tenant's new entries against ENTRIES_MAX for the rest of the request, or refuse them.

    `kind` names the entries, such as "ACLs". `stored` returns how many the tenant has already.
    """
    if not count or not context.client.tenant:
        return None
    used = context.tenant_entries
    if kind not in used:
        used[kind] = stored()
    if used[kind] + count > ENTRIES_MAX:
        message = f"A tenant may have {ENTRIES_MAX} {kind} at most: remove some first."
        return Refusal(ErrorCode.POLICY_VIOLATION, message)
    used[kind] += count
    return None


def reserve_group_settings(group_id: str, context: ControllerContext) -> Refusal | None:
    """Count a group that gets its first settings. It need not exist, so max.groups does not bound these."""
    tenant, configured = context.client.tenant, context.image.group_configs
    return refusal_of_long_names(tenant, visible_name(group_id)) or reserve_entries(
        "groups with settings",
        int(group_id not in configured),
        lambda: sum(configured_id.startswith(tenant) for configured_id in configured),
        context,
    )


def reserve_partitions(topic: str, count: int, context: ControllerContext) -> Refusal | None:
    """Count a topic's new partitions against its tenant's limit for the rest of the request, or refuse them."""
    image, prefix = context.image, prefix_of(topic)
    if not prefix or not image.tenants.last_id:
        return None
    tenant = image.tenants.find(prefix)
    if tenant is None:
        return Refusal(ErrorCode.POLICY_VIOLATION, f"The tenant of topic '{topic}' does not exist.")
    limit = tenant.limits.get("max.partitions")
    if limit is None:
        return None
    used = context.tenant_partitions
    if prefix not in used:
        used[prefix] = sum(
            len(existing.partitions) for existing in image.topics.values() if existing.name.startswith(prefix)
        )
    if used[prefix] + count > limit:
        return Refusal(
            ErrorCode.POLICY_VIOLATION,
            f"Tenant '{tenant.name}' has {used[prefix]} of its {limit} partitions (max.partitions) and cannot add "
            f"{count}: delete a topic, or ask for a higher limit.",
        )
    used[prefix] += count
    return None
