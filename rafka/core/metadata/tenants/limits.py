"""The controller's checks of a tenant's new partitions, ACLs and quotas."""

from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.tenant.names import prefix_of

NAME_BYTES_MAX: Final = 1024


def refusal_of_long_names(tenant: str, *names: str | None) -> Refusal | None:
    """Bound the names in a tenant's ACL or quota. They get its prefix, and every node keeps them in memory."""
    if tenant and any(len(name.encode()) > NAME_BYTES_MAX for name in names if name):
        why = f"A name in a tenant's ACL or quota may have {NAME_BYTES_MAX} bytes at most."
        return Refusal(ErrorCode.INVALID_REQUEST, why)
    return None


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
            len(one.partitions) for one in image.topics.values() if one.name.startswith(prefix)
        )
    if used[prefix] + count > limit:
        return Refusal(
            ErrorCode.POLICY_VIOLATION,
            f"Tenant '{tenant.name}' has {used[prefix]} of its {limit} partitions (max.partitions) and cannot add "
            f"{count}: delete a topic, or ask for a higher limit.",
        )
    used[prefix] += count
    return None
