"""Derives the least rights of a principal from the audit log."""

from collections.abc import Collection, Iterable
from typing import Final

from rafka.core.security.acl.authorizer import IMPLIED
from rafka.core.security.acl.model import WILDCARD, Acl, AclOperation, ResourceType
from rafka.core.security.audit.entry import LOST, TEXT_MAX, AuditEntry
from rafka.core.security.audit.limiter import UNLISTED
from rafka.core.tenant.names import prefix_of_principal

_OPERATIONS: Final = {one.label: one for one in AclOperation}
_KINDS: Final = {one.label: one for one in ResourceType}


def least_rights(
    entries: Iterable[AuditEntry], principal: str, events: Collection[str]
) -> tuple[list[Acl], list[str]]:
    """Return the ACLs that allow a principal's events, of which none implies another; and warnings of omissions.

    For the stored principal of a tenant's user, the ACLs are as the tenant sees them.
    """
    used, warnings, tenant = set(), set(), prefix_of_principal(principal)
    for entry in entries:
        if entry.event == LOST or (
            entry.event in events and entry.result == UNLISTED and entry.principal in ("", principal)
        ):
            warnings.add("the audit log has gaps in this time, so permissions may be missing")
        elif entry.event in events and entry.principal == principal and entry.operation:
            operation, kind = _OPERATIONS.get(entry.operation), _KINDS.get(entry.resource_type)
            # A client may ask for a group that is named *, but an ACL of that name would cover every group.
            is_named = entry.resource.removeprefix(tenant) not in ("", WILDCARD)
            if operation and kind and is_named and len(entry.resource) <= TEXT_MAX:
                used.add(Acl(principal, operation, kind, entry.resource).seen_by(tenant))
            else:
                warnings.add(
                    f"left out, since no ACL covers just this: {entry.resource_type} {entry.resource!r}"
                )
    implied = {one._replace(operation=IMPLIED[one.operation]) for one in used if one.operation in IMPLIED}
    if any((one.operation, one.resource_type) == (AclOperation.WRITE, ResourceType.TOPIC) for one in used):
        implied |= {one for one in used if one.operation is AclOperation.IDEMPOTENT_WRITE}
    return sorted(used - implied), sorted(warnings)
