"""Explains why a request would be allowed or denied, for `rafka acl explain` and the checks of `rafka acl add`.

The command reads the ACLs and the authorizer's settings from a broker, and runs the broker's own `Authorizer` on
them locally.

An ACL on a subject of the schema registry is stored as an ACL on a topic name. For such an ACL, `registry_of` returns
the registry's own topic, and for any other ACL it returns None.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Protocol

import attrs

from rafka.admin.acls.arguments import command_for, resource_text
from rafka.client.blocking import Admin
from rafka.client.errors import BrokerError
from rafka.client.security.matching import operations_of, registry_of, why_exempt, word_of
from rafka.common.formats.shown_text import printable
from rafka.core.config.resource_types import BROKER
from rafka.core.config.security.authorization import (
    ALLOW_EVERYONE,
    SUPER_USERS,
    AuthorizationSettings,
    authorization_settings,
)
from rafka.core.errors import RafkaError
from rafka.core.security.acl.authorizer import Authorizer, governs, host_matches, network_of
from rafka.core.security.acl.decision import DefaultRule
from rafka.core.security.acl.index import AclIndex
from rafka.core.security.acl.model import (
    CLUSTER_NAME,
    EVERY_USER,
    USER_GROUP,
    Acl,
    AclFilter,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)
from rafka.core.tenant.image import Tenant


class AclReader(Protocol):
    """Reads the ACLs of a cluster, or those of one tenant as the tenant sees them."""

    @property
    def admin(self) -> Admin: ...

    @property
    def tenant(self) -> Tenant | None: ...

    def describe(self, filters: Sequence[AclFilter]) -> list[Acl]:
        """Return the ACLs that match any filter."""


@attrs.frozen
class AccessExplanation:
    """The decision on whether a principal may perform one operation on one resource."""

    principal: str
    operation: str
    resource: str
    allowed: bool
    rule: str
    """The ACL or the default rule that made the decision."""
    notes: list[str]
    """Remarks for the user, such as why other ACLs did not apply."""


def broker_settings(admin: Admin) -> AuthorizationSettings | None:
    """Return the settings of the first broker's authorizer; None if it does not show them, as Apache Kafka does not."""
    node_id = min(broker.node_id for broker in admin.describe_cluster().brokers)
    try:
        entries = admin.describe_configs(str(node_id), kind=BROKER)
    except BrokerError:
        return None
    values = {name: entry.value for name, entry in entries.items() if entry.value is not None}
    return authorization_settings(values) if SUPER_USERS in values and ALLOW_EVERYONE in values else None


def check_denial(scope: AclReader, acl: Acl) -> None:
    """Raise RafkaError if an ACL denies something to a user whom no ACL restricts."""
    if scope.tenant is None:
        why = scope.admin.perform(
            lambda cluster: why_exempt(cluster.topology, acl), "reading the super users"
        )
    elif acl.permission == AclPermission.DENY and acl.principal in scope.tenant.admins:
        why = f"{acl.principal} is an admin of the tenant, whom no ACL restricts: first remove it from the admins"
    else:
        why = None
    if why:
        raise RafkaError(printable(why))


def doubts_about(scope: AclReader, added: list[Acl]) -> Iterator[str]:
    """Yield a message if a wider permission overrides one of the new denials of one principal."""
    principal = added[0].principal
    # Whatever overrides a deny rule, such as a permission on the cluster, does so for all resource names of that
    # type. It is therefore enough to test one deny rule for each resource type and operation.
    denials = {
        (registry_of(acl), acl.resource_type, acl.operation): acl
        for acl in added
        if acl.permission == AclPermission.DENY
    }
    with suppress(RafkaError):  # a denial may have taken the client's right to ask
        settings = broker_settings(scope.admin) if denials else None
        for acl in denials.values():
            network = network_of(acl.host)
            operation = operations_of(acl)[0] if acl.operation is AclOperation.ALL else acl.operation
            host = "" if network is None else str(network.network_address)
            explanation = explain_right(scope, settings, acl._replace(operation=operation), host)
            if explanation.allowed:
                notes = explanation.notes[:1] if registry_of(acl) is not None else []
                why = "; ".join((explanation.rule, *notes))
                yield f"{principal} may still {explanation.operation} {explanation.resource}: {why}"
                return


def explain_right(
    scope: AclReader,
    settings: AuthorizationSettings | None,
    asked: Acl,
    host: str,
    groups: tuple[str, ...] = (),
) -> AccessExplanation:
    """Explain whether the principal of `asked` may perform its operation on its resource.

    `host` is the client's address, or "" for an address that no ACL names. `groups` are the user's groups, as
    principals.
    """
    explain = partial(_explain_one, scope, settings, host=host, groups=groups)
    direct = explain(asked)
    if (topic := registry_of(asked)) is None:
        return direct
    # The resource is a subject of the schema registry. The permissions on the registry's topic matter too.
    read, describe, write = (
        explain(asked._replace(name=topic, operation=operation))
        for operation in (AclOperation.READ, AclOperation.DESCRIBE, AclOperation.WRITE)
    )
    topic_wide = read if asked.operation is AclOperation.READ else write
    if read.allowed and topic_wide.allowed:
        decided, notes = topic_wide, [f"this permission on {topic} covers every subject"]
    elif direct.allowed and not describe.allowed:
        decided, notes = describe, [f"a permission on a subject needs Describe on {topic}", *describe.notes]
    else:
        decided = direct
        notes = [*direct.notes, "permissions on subjects apply only in a server with --subject-acls"]
    return AccessExplanation(
        direct.principal, direct.operation, direct.resource, decided.allowed, decided.rule, notes
    )


def _explain_one(
    scope: AclReader, settings: AuthorizationSettings | None, asked: Acl, host: str, groups: tuple[str, ...]
) -> AccessExplanation:
    """Run the authorizer for one operation on one resource, with the ACLs that the broker has for that resource."""
    right = asked.principal, word_of(asked.operation), resource_text(asked)
    if scope.tenant is not None and asked.principal in scope.tenant.admins:
        return AccessExplanation(*right, allowed=True, rule=str(DefaultRule.TENANT_ADMIN), notes=[])
    acls = scope.describe(
        [AclFilter(resource_type=asked.resource_type, name=asked.name, pattern_type=PatternType.MATCH)]
    )
    authorizer = Authorizer(AclIndex(acls), settings or AuthorizationSettings(is_enabled=True))
    is_allowed, rule = authorizer.decide(
        asked.principal, host, asked.operation, asked.resource_type, asked.name, groups
    )
    if (
        not is_allowed
        and asked.resource_type is ResourceType.TOPIC
        and registry_of(asked) is None
        and asked.operation in (AclOperation.CREATE, AclOperation.DELETE)
    ):
        on_cluster = _explain_one(
            scope,
            settings,
            asked._replace(resource_type=ResourceType.CLUSTER, name=CLUSTER_NAME),
            host,
            groups,
        )
        if on_cluster.allowed:
            return AccessExplanation(
                *right,
                on_cluster.allowed,
                on_cluster.rule,
                ["this permission on the cluster covers every topic"],
            )
    notes = list(_notes(asked, host, groups, acls, rule))
    if rule is DefaultRule.NOT_ALLOWED:
        if authorizer.settings.allows_everyone:
            notes.append(f"{ALLOW_EVERYONE} does not apply, because the resource has ACLs")
        inside = "" if scope.tenant is None else f" --tenant {scope.tenant.name}"
        notes.append(f"to allow it: {command_for(asked)}{inside}")
    if settings is None and not is_allowed:
        notes.append(f"{SUPER_USERS} or {ALLOW_EVERYONE} may still allow it: the broker does not show them")
    return AccessExplanation(*right, is_allowed, str(rule), notes)


def _notes(
    asked: Acl, host: str, groups: tuple[str, ...], acls: list[Acl], rule: Acl | DefaultRule
) -> Iterator[str]:
    """Yield remarks on the decision by `rule`: an implied operation, and the related ACLs that did not decide."""
    if isinstance(rule, Acl) and rule.operation not in (asked.operation, AclOperation.ALL):
        yield f"{rule.operation.label} implies {asked.operation.label}"
    for acl in acls:
        if not governs(acl, asked.operation):
            continue
        if acl.principal not in (asked.principal, EVERY_USER, *groups):
            if acl.principal.startswith(USER_GROUP) and not groups:
                yield f"depends on --member-of: {acl}"
        elif not host_matches(acl.host, host):
            yield f"for other hosts: {acl}" if host else f"depends on --host: {acl}"
        elif acl.permission != (rule.permission if isinstance(rule, Acl) else AclPermission.ALLOW):
            yield f"overrides: {acl}"
