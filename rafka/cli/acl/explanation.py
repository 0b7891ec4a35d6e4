"""Decides a request as a broker would, from the ACLs and the settings that it describes."""

from collections.abc import Iterator

from rafka.cli.acl.arguments import command_for, resource_text, word_of
from rafka.cli.acl.scope import AclScope
from rafka.client.admin import BROKER
from rafka.client.blocking import Admin
from rafka.client.errors import BrokerError
from rafka.core.config.security.authorization import (
    ALLOW_EVERYONE,
    SUPER_USERS,
    AuthorizationSettings,
    authorization_settings,
)
from rafka.core.security.acl.authorizer import Authorizer, governs, host_matches
from rafka.core.security.acl.decision import DefaultRule
from rafka.core.security.acl.index import AclIndex
from rafka.core.security.acl.model import (
    CLUSTER_NAME,
    EVERY_USER,
    Acl,
    AclFilter,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)
from rafka.core.shape import value


@value
class AccessExplanation:
    """One decision. rule: the ACL or the default that made it; notes: why others did not."""

    principal: str
    operation: str
    resource: str
    allowed: bool
    rule: str
    notes: list[str]


def broker_settings(admin: Admin) -> AuthorizationSettings | None:
    """Return the settings of the first broker's authorizer; None if it does not show them, as Apache Kafka does not."""
    node_id = min(broker.node_id for broker in admin.describe_cluster().brokers)
    try:
        entries = admin.describe_configs(str(node_id), kind=BROKER)
    except BrokerError:
        return None
    given = {name: entry.value for name, entry in entries.items() if entry.value is not None}
    return authorization_settings(given) if SUPER_USERS in given and ALLOW_EVERYONE in given else None


def explain_right(
    scope: AclScope, settings: AuthorizationSettings | None, asked: Acl, host: str
) -> AccessExplanation:
    """Explain whether a principal has a right. host: "" for one that no ACL names."""
    right = asked.principal, word_of(asked.operation), resource_text(asked)
    if scope.tenant is not None and asked.principal in scope.tenant.admins:
        return AccessExplanation(*right, allowed=True, rule=str(DefaultRule.TENANT_ADMIN), notes=[])
    acls = scope.describe(
        [AclFilter(resource_type=asked.resource_type, name=asked.name, pattern_type=PatternType.MATCH)]
    )
    authorizer = Authorizer(AclIndex(acls), settings or AuthorizationSettings(is_enabled=True))
    is_allowed, rule = authorizer.decide(
        asked.principal, host, asked.operation, asked.resource_type, asked.name
    )
    if (
        not is_allowed
        and asked.resource_type is ResourceType.TOPIC
        and asked.operation in (AclOperation.CREATE, AclOperation.DELETE)
    ):
        broad = explain_right(
            scope, settings, asked._replace(resource_type=ResourceType.CLUSTER, name=CLUSTER_NAME), host
        )
        if broad.allowed:
            return AccessExplanation(
                *right, broad.allowed, broad.rule, ["this right on the cluster covers every topic"]
            )
    notes = list(_notes(asked, host, acls, rule))
    if rule is DefaultRule.NOT_ALLOWED:
        if authorizer.settings.allows_everyone:
            notes.append(f"{ALLOW_EVERYONE} does not apply, because the resource has ACLs")
        inside = "" if scope.tenant is None else f" --tenant {scope.tenant.name}"
        notes.append(f"to allow it: {command_for(asked)}{inside}")
    if settings is None and not is_allowed:
        notes.append(f"{SUPER_USERS} or {ALLOW_EVERYONE} may still allow it: the broker does not show them")
    return AccessExplanation(*right, is_allowed, str(rule), notes)


def _notes(asked: Acl, host: str, acls: list[Acl], rule: Acl | DefaultRule) -> Iterator[str]:
    if isinstance(rule, Acl) and rule.operation not in (asked.operation, AclOperation.ALL):
        yield f"{rule.operation.label} implies {asked.operation.label}"
    for acl in acls:
        if acl.principal not in (asked.principal, EVERY_USER) or not governs(acl, asked.operation):
            continue
        if not host_matches(acl.host, host):
            yield f"for other hosts: {acl}" if host else f"depends on --host: {acl}"
        elif acl.permission != (rule.permission if isinstance(rule, Acl) else AclPermission.ALLOW):
            yield f"overrides: {acl}"
