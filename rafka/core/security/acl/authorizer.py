"""Decides whether a principal may perform an operation on a resource. The first line that applies decides:

    the principal is a super user                        allowed
    an ACL denies it                                     denied
    an ACL allows it, or an operation that implies it    allowed
    no ACL of any principal covers the resource          allow.everyone.if.no.acl.found
    otherwise                                            denied

The ACLs of a user are also those of `User:*` and of its groups; if those are unknown, the denials of all groups count.
Inside a tenant only its own ACLs count, and its administrators are like super users.

Source: KIP-801, KIP-679; Kafka's `StandardAuthorizerData`, `Authorizer.authorizeByResourceType`, `AclEntry`.
"""

from collections.abc import Iterator, Mapping
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Final

from rafka.core.client_identity import UserGroups
from rafka.core.config.security.authorization import AuthorizationSettings, authorization_settings
from rafka.core.security.acl.decision import DefaultRule
from rafka.core.security.acl.index import AclIndex, AclsByPrincipal
from rafka.core.security.acl.model import (
    EVERY_USER,
    USER_GROUP,
    WILDCARD,
    Acl,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)
from rafka.core.shape import value
from rafka.core.tenant.names import prefix_of_principal, tenant_name, visible_principal
from rafka.core.types import Uuid

IMPLIED: Final = {
    AclOperation.READ: AclOperation.DESCRIBE,
    AclOperation.WRITE: AclOperation.DESCRIBE,
    AclOperation.DELETE: AclOperation.DESCRIBE,
    AclOperation.ALTER: AclOperation.DESCRIBE,
    AclOperation.ALTER_CONFIGS: AclOperation.DESCRIBE_CONFIGS,
}
"""For each operation, the one that allowing it also allows. Denying an operation denies nothing else."""
_UNUSED_SUFFIX: Final = "\0"
"""Makes a name that has a given prefix, and no ACL of its own."""
_DECIDING_MAX: Final = 20_000
"""The most entries in the cache of `_deciding`."""

Ruling = tuple[bool, Acl | DefaultRule]
"""Whether the operation is allowed, and by which rule."""


@value
class Authorizer:
    """Decides from the current content of `acls`."""

    acls: AclIndex
    settings: AuthorizationSettings

    def decide(
        self,
        principal: str,
        host: str,
        operation: AclOperation,
        kind: ResourceType,
        name: str,
        groups: UserGroups = (),
    ) -> Ruling:
        """Decide an operation on one resource, whether or not it exists."""
        if tenant := prefix_of_principal(principal):
            if operation == AclOperation.CLUSTER_ACTION:  # the right by which nodes are known
                return False, DefaultRule.NOT_ALLOWED
            principal, name = visible_principal(principal), name.removeprefix(tenant)
            if principal in self.acls.tenant_admins.get(tenant_name(tenant), ()):
                return True, DefaultRule.TENANT_ADMIN
        if principal in self.settings.super_users:
            return True, DefaultRule.SUPER_USER
        index = self.acls.of_tenant(tenant)
        allowing: Acl | None = None
        is_covered = False
        for by_principal in index.covering(kind, name):
            is_covered = True
            for acls, may_allow in _applying(by_principal, principal, groups):
                acl = _deciding(index, acls, operation, host)
                if acl is not None and acl.permission != AclPermission.ALLOW:
                    return False, acl
                allowing = allowing or (acl if may_allow else None)
        if allowing is not None:
            return True, allowing
        if self.settings.allows_everyone and not is_covered:
            return True, DefaultRule.NO_ACL_FOUND
        return False, DefaultRule.NOT_ALLOWED

    def allows(
        self,
        principal: str,
        host: str,
        operation: AclOperation,
        kind: ResourceType,
        name: str,
        groups: UserGroups = (),
    ) -> bool:
        """Like `decide`, without the rule."""
        return self.decide(principal, host, operation, kind, name, groups)[0]

    def allows_any(
        self, principal: str, host: str, operation: AclOperation, kind: ResourceType, groups: UserGroups = ()
    ) -> bool:
        """Return whether the operation is allowed on any resource of a type."""
        # First try a name that only wildcard ACLs and the defaults can cover.
        if self.allows(principal, host, operation, kind, _UNUSED_SUFFIX, groups):
            return True
        index = self.acls.of_tenant(prefix_of_principal(principal))
        acls = [
            acl
            for owned, may_allow in _applying(index.by_principal, visible_principal(principal), groups)
            for acl in owned.values()
            if (may_allow or acl.permission != AclPermission.ALLOW)
            and acl.resource_type == kind
            and governs(acl, operation)
            and host_matches(acl.host, host)
        ]
        denials = AclIndex(acl for acl in acls if acl.permission != AclPermission.ALLOW)
        # Otherwise take a sample name from each ACL that allows, and look for one that no denial covers.
        names = (
            acl.name + _UNUSED_SUFFIX if acl.pattern_type == PatternType.PREFIXED else acl.name
            for acl in acls
            if acl.permission == AclPermission.ALLOW
        )
        return any(not any(denials.covering(kind, name)) for name in names)


def _applying(
    by_principal: AclsByPrincipal, principal: str, groups: UserGroups
) -> Iterator[tuple[Mapping[Uuid, Acl], bool]]:
    """Yield the ACLs of each principal that stands for a user, and whether those that allow count too."""
    for owner in (principal, *(groups or ()), EVERY_USER):
        if owner in by_principal:
            yield by_principal[owner], True
    if groups is None:
        yield from ((acls, False) for owner, acls in by_principal.items() if owner.startswith(USER_GROUP))


def _deciding(index: AclIndex, acls: Mapping[Uuid, Acl], operation: AclOperation, host: str) -> Acl | None:
    """Return the first ACL of one pattern and principal that denies, or else the first that allows.

    The result is cached. Otherwise a request would scan a long list of hosts once for each resource that it names.
    """
    key = next(iter(acls)), operation, host
    if key not in index.deciding:
        if len(index.deciding) >= _DECIDING_MAX:
            index.deciding.clear()
        matching = [acl for acl in acls.values() if governs(acl, operation) and host_matches(acl.host, host)]
        # False sorts first, so a denial wins.
        index.deciding[key] = min(
            matching, key=lambda acl: acl.permission == AclPermission.ALLOW, default=None
        )
    return index.deciding[key]


def authorizer_of(acls: AclIndex, given: Mapping[str, str]) -> Authorizer | None:
    """Return the authorizer that a node's settings ask for, if any."""
    settings = authorization_settings(given)
    return Authorizer(acls, settings) if settings.is_enabled else None


def governs(acl: Acl, operation: AclOperation) -> bool:
    """Return whether an ACL allows or denies an operation."""
    return acl.operation in (operation, AclOperation.ALL) or (
        acl.permission == AclPermission.ALLOW and IMPLIED.get(acl.operation) == operation
    )


def host_matches(pattern: str, host: str) -> bool:
    """Return whether the host of an ACL covers a client's address, however either is spelled."""
    return pattern in (WILDCARD, host) or _is_in_range(pattern, host)


def network_of(pattern: str) -> IPv4Network | IPv6Network | None:
    """Parse an IP address or a CIDR range; None if it is neither."""
    _, slash, length = pattern.partition("/")
    try:
        return None if slash and not length.isdecimal() else ip_network(pattern, strict=False)
    except ValueError:
        return None


@lru_cache(maxsize=4096)
def _is_in_range(pattern: str, host: str) -> bool:
    network = network_of(pattern)
    try:
        address = ip_address(host)
    except ValueError:
        return False
    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address  # an IPv4 client of a dual-stack listener
    if isinstance(network, IPv6Network) and address.version == 4 and network.network_address.ipv4_mapped:
        address = IPv6Address(f"::ffff:{address}")
    return network is not None and address in network
