"""Finds the ACLs and quotas that a broker would store, although no request could match them.

Brokers accept such rules, as Kafka's do. Rafka's commands, web servers and operator refuse them.

An ACL on a subject of the schema registry is stored on a topic name: the registry's topic, a colon, and the subject.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from rafka.client.capabilities import ask_is_rafka
from rafka.client.errors import NotAuthorized
from rafka.client.network.topology import Topology
from rafka.client.reports.tenants import outside_of_tenant, tenant_of
from rafka.client.script import Steps
from rafka.client.security.logins import super_users
from rafka.core.config.security.authorization import SUPER_USERS
from rafka.core.metadata.topics.names import wrong_with
from rafka.core.quota.entity import CLIENT_ID, USER, QuotaEntity
from rafka.core.security.acl.authorizer import network_of
from rafka.core.security.acl.model import (
    OPERATIONS,
    WILDCARD,
    Acl,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)
from rafka.core.security.acl.names import has_other_type, why_no_user, why_unmatched

_SUBJECT_OPERATIONS: Final = (
    AclOperation.READ,
    AclOperation.WRITE,
    AclOperation.DELETE,
    AclOperation.ALTER_CONFIGS,
)


def word_of(code: AclOperation | ResourceType) -> str:
    """Return an operation or a type as commands spell it."""
    return code.name.lower().replace("_", "-")


def registry_of(acl: Acl) -> str | None:
    """Return the registry's topic if an ACL is for a subject."""
    topic, colon, _ = acl.name.partition(":")
    return topic if colon and acl.resource_type is ResourceType.TOPIC else None


def operations_of(acl: Acl) -> Sequence[AclOperation]:
    """Return the operations that exist on the resource of an ACL."""
    return OPERATIONS.get(acl.resource_type, ()) if registry_of(acl) is None else _SUBJECT_OPERATIONS


def why_ineffective(acl: Acl) -> str | None:
    """Return why an ACL would apply to no request, or None."""
    if acl.host != WILDCARD and network_of(acl.host) is None:
        return (
            f"the host {acl.host!r} would never match: give an IP address, a range such as 10.0.0.0/8, or *"
        )
    return why_unmatched(acl.principal) or _wrong_operation(acl) or _wrong_name(acl)


def why_ineffective_here(topology: Topology, acl: Acl) -> Steps[str | None]:
    """Like `why_ineffective`, but also consider a cluster's kind, tenants and super users."""
    if why := why_ineffective(acl):
        return why
    principal = acl.principal
    if has_other_type(principal) and (yield from ask_is_rafka()):  # Apache Kafka may have a plug-in for it
        return f"no principal has the type {principal.partition(':')[0]}: for a user, write User:{principal}"
    if (tenant := (yield from tenant_of(principal))) is not None:
        return outside_of_tenant(principal, tenant.name)
    return (yield from why_exempt(topology, acl))


def why_exempt(topology: Topology, acl: Acl) -> Steps[str | None]:
    """Return why a denial does not bind its user, as far as this client may see the super users."""
    with suppress(NotAuthorized):
        if acl.permission == AclPermission.DENY and acl.principal in (yield from super_users(topology)):
            return (
                f"{acl.principal} is a super user, whom no ACL restricts: first remove it from {SUPER_USERS}"
            )
    return None


def _wrong_operation(acl: Acl) -> str | None:
    deletes_any_topic = (acl.operation, acl.resource_type) == (AclOperation.DELETE, ResourceType.CLUSTER)
    if acl.operation in (AclOperation.ALL, *operations_of(acl)) or deletes_any_topic:
        return None
    what = "subject" if registry_of(acl) else word_of(acl.resource_type)
    supported = ", ".join(map(word_of, operations_of(acl)))
    return f"a {what} has no operation {word_of(acl.operation)}, only {supported} and all"


def _wrong_name(acl: Acl) -> str | None:
    name, is_prefix = acl.name, acl.pattern_type is PatternType.PREFIXED
    if name == WILDCARD and not is_prefix:
        return None
    if not name:
        return "the resource's name is empty; '*' stands for all names"
    if name.endswith(WILDCARD):
        return f"{name!r} is not a pattern: give '*' alone for all names, or their start as a prefix"
    if acl.resource_type is ResourceType.USER:
        return why_unmatched(name)
    if why := _wrong_with_typed(name):
        return why
    if acl.resource_type is not ResourceType.TOPIC:
        return None
    # No topic is named "." or "..", but a name may begin so.
    is_dots = is_prefix and name in (".", "..")
    return None if is_dots else wrong_with(registry_of(acl) or name)


def _wrong_with_typed(name: str) -> str | None:
    """Find the slips in a name that may consist of any characters."""
    if name != name.strip():
        return f"the name {name!r} begins or ends with a space"
    return f"{name!r} is taken for one name: make a rule for each" if ", " in name else None


def why_no_client(entity: QuotaEntity) -> str | None:
    """Return why a quota's entity probably names no client, or None."""
    names = dict(entity)
    if (user := names.get(USER)) and (why := why_no_user(user)):
        return why
    client_id = names.get(CLIENT_ID) or ""
    if client_id.endswith(WILDCARD):
        return f"{client_id!r} is not a pattern: give a whole client id, or set the quota of the default one"
    return _wrong_with_typed(client_id)
