"""The cluster's ACLs."""

from collections.abc import Mapping

from starlette.responses import Response

from rafka.client.errors import BrokerError
from rafka.client.reports.tenants import tenant_of
from rafka.client.safety import dangers_of_granting
from rafka.client.security.matching import why_ineffective_here
from rafka.core.errors import ErrorCode
from rafka.core.security.acl.model import (
    CLUSTER_NAME,
    EVERY_USER,
    OPERATIONS,
    WILDCARD,
    Acl,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)
from rafka.core.security.acl.names import has_other_type, principal_of
from rafka.core.tenant.names import stored_principal
from rafka.web.console.page import PageError, PageRequest, SortKeys
from rafka.web.console.permissions import cluster_grant, refuse_without
from rafka.web.console.rendering import url

CHOICES: Mapping[str, Mapping[str, str]] = {
    "operation": {
        operation.name: operation.label for operation in AclOperation if operation >= AclOperation.ALL
    },
    "resource": {resource_type.name: resource_type.label for resource_type in OPERATIONS},
    "pattern": {pattern.name: pattern.label for pattern in (PatternType.LITERAL, PatternType.PREFIXED)},
    "permission": {
        permission.name: permission.label for permission in (AclPermission.ALLOW, AclPermission.DENY)
    },
}
ORDERS: SortKeys[Acl] = {
    "Principal": lambda acl: acl.principal,
    "Permission": lambda acl: acl.permission.label,
    "Operation": lambda acl: acl.operation.label,
    "Resource": lambda acl: (acl.resource_type.label, acl.name),
    "Host": lambda acl: acl.host,
}


async def listing(page: PageRequest) -> Response:
    """Show the ACLs by principal: all, or those that apply to one user."""
    try:
        stored = await page.admin.describe_acls()
        if user := page.text("user"):
            tenant = await page.admin.perform(lambda _: tenant_of(f"User:{user}"))
            prefix = "" if tenant is None else tenant.prefix
            principals = [stored_principal(prefix, principal) for principal in (f"User:{user}", EVERY_USER)]
            stored = [acl for acl in stored if acl.principal in principals]
        acls = page.listed(sorted(stored), orders=ORDERS)
    except BrokerError as error:
        if error.code != ErrorCode.SECURITY_DISABLED:
            raise
        acls = None
    return page.render("access/acls.html", acls=acls, choices=CHOICES, grant=await cluster_grant(page))


async def create(page: PageRequest) -> Response:
    """Add an ACL. A principal without a type is a user."""
    acl = _acl(page)
    typed = acl.principal.strip()
    acl = acl._replace(
        principal=typed if has_other_type(typed) else principal_of(typed),
        name=CLUSTER_NAME if acl.resource_type == ResourceType.CLUSTER else acl.name.strip(),
    )
    if why := await page.admin.perform(why_ineffective_here, acl):
        raise PageError(f"The rule would have no effect: {why}.")
    if await _is_stored(page, acl):
        raise PageError(f"This rule exists already: {acl}.", 409)
    dangers = "".join(f" {danger}." for danger in dangers_of_granting(acl))
    if question := page.question("Add ACL", f"This rule applies at once: {acl}.{dangers}", url("/acls")):
        return question
    await page.admin.create_acls([acl])
    return page.done(f"Added the rule: {acl}.", url("/acls"))


async def delete(page: PageRequest) -> Response:
    """Delete exactly one ACL."""
    acl = _acl(page)
    if not await _is_stored(page, acl):
        raise PageError(f"There is no such rule, or it was deleted already: {acl}.", 404)
    effect = f"This rule ends at once, also for connected clients: {acl}."
    if question := page.question("Delete ACL", effect, url("/acls")):
        return question
    await page.admin.delete_acls([acl])
    return page.done(f"Deleted the rule: {acl}.", url("/acls"))


async def _is_stored(page: PageRequest, acl: Acl) -> bool:
    """Return whether a rule exists. Raises PageError if the user could neither add nor delete it."""
    await refuse_without(page, AclOperation.ALTER)
    return acl in await page.admin.describe_acls()


def _acl(page: PageRequest) -> Acl:
    chosen = {name: page.choice(name, choices) for name, choices in CHOICES.items()}
    return Acl(
        page.text("principal"),
        AclOperation[chosen["operation"]],
        ResourceType[chosen["resource"]],
        page.text("name"),
        PatternType[chosen["pattern"]],
        page.text("host") or WILDCARD,
        AclPermission[chosen["permission"]],
    )
