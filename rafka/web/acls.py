"""The check that the console and the HTTP API make before they add an ACL."""

from functools import partial

from rafka.client.capabilities import ask_is_rafka
from rafka.client.reports.tenants import outside_of_tenant, tenant_of
from rafka.client.script import Steps, persist
from rafka.client.security.matching import why_ineffective
from rafka.core.security.acl.model import Acl
from rafka.core.security.acl.names import has_other_type
from rafka.web.scripts import ScriptAdmin


async def why_refused(admin: ScriptAdmin, acl: Acl) -> str | None:
    """Return why an ACL would apply to no request in this cluster, or None."""
    return why_ineffective(acl) or await admin.run(
        persist(partial(_why_nobody, acl.principal)), "checking the ACL"
    )


def _why_nobody(principal: str) -> Steps[str | None]:
    if has_other_type(principal) and (yield from ask_is_rafka()):  # Apache Kafka may have a plug-in for it
        return f"no principal has the type {principal.partition(':')[0]}: for a user, write User:{principal}"
    tenant = yield from tenant_of(principal)
    return None if tenant is None else outside_of_tenant(principal, tenant.name)
