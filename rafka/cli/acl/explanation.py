"""Decides a request as a broker would, from the ACLs and the settings that it describes."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial

import click

from rafka.cli.acl.arguments import command_for, operations_of, registry_of, resource_text, word_of
from rafka.cli.acl.scope import AclScope
from rafka.cli.terminal.text import printable
from rafka.client.admin import BROKER
from rafka.client.blocking import Admin
from rafka.client.errors import BrokerError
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
from rafka.core.security.acl.names import has_other_type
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


def check_principal(scope: AclScope, principal: str) -> None:
    """Refuse a principal that Rafka's brokers would match with nobody; warn at others. Raises a usage error."""
    if has_other_type(principal):
        why = f"no principal has the type {principal.partition(':')[0]}: for a user, write User:{principal}"
    elif principal.startswith(USER_GROUP) and (node := scope.broker_without_groups()) is not None:
        why = f"broker {node} does not read groups from tokens: that needs Rafka 0.2.0 or later"
    else:
        return
    if broker_settings(scope.admin) is not None:
        raise click.UsageError(printable(why))
    click.echo(printable(f"warning: unless the brokers have a plug-in for it, {why}"), err=True)


def doubts_about(scope: AclScope, added: list[Acl]) -> Iterator[str]:
    """Yield why new ACLs of one principal may not do what their author means."""
    principal = added[0].principal
    if "," in principal and "=" not in principal:
        yield f"{principal} is one name: for several, repeat --for"
    # What overrides a denial does so for all names of its kind, so one of each is enough.
    denials = {
        (registry_of(one), one.resource_type, one.operation): one
        for one in added
        if one.permission == AclPermission.DENY
    }
    with suppress(RafkaError):  # a denial may have taken the client's right to ask
        settings = broker_settings(scope.admin) if denials else None
        for acl in denials.values():
            network = network_of(acl.host)
            operation = operations_of(acl)[0] if acl.operation is AclOperation.ALL else acl.operation
            host = "" if network is None else str(network.network_address)
            if (found := explain_right(scope, settings, acl._replace(operation=operation), host)).allowed:
                why = "; ".join((found.rule, *found.notes[:1] * (registry_of(acl) is not None)))
                yield f"{principal} may still {found.operation} {found.resource}: {why}"
                return


def explain_right(
    scope: AclScope,
    settings: AuthorizationSettings | None,
    asked: Acl,
    host: str,
    groups: tuple[str, ...] = (),
) -> AccessExplanation:
    """Explain whether a principal has a right. host: "" for one that no ACL names; groups: the user's."""
    explain = partial(_explain_one, scope, settings, host=host, groups=groups)
    found = explain(asked)
    if (topic := registry_of(asked)) is None:
        return found
    read, describe, write = (
        explain(asked._replace(name=topic, operation=one))
        for one in (AclOperation.READ, AclOperation.DESCRIBE, AclOperation.WRITE)
    )
    whole = read if asked.operation is AclOperation.READ else write
    if read.allowed and whole.allowed:
        decided, notes = whole, [f"this permission on {topic} covers every subject"]
    elif found.allowed and not describe.allowed:
        decided, notes = describe, [f"a permission on a subject needs Describe on {topic}", *describe.notes]
    else:
        decided, notes = (
            found,
            [*found.notes, "permissions on subjects apply only in a server with --subject-acls"],
        )
    return AccessExplanation(
        found.principal, found.operation, found.resource, decided.allowed, decided.rule, notes
    )


def _explain_one(
    scope: AclScope, settings: AuthorizationSettings | None, asked: Acl, host: str, groups: tuple[str, ...]
) -> AccessExplanation:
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
        broad = _explain_one(
            scope,
            settings,
            asked._replace(resource_type=ResourceType.CLUSTER, name=CLUSTER_NAME),
            host,
            groups,
        )
        if broad.allowed:
            return AccessExplanation(
                *right, broad.allowed, broad.rule, ["this permission on the cluster covers every topic"]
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
