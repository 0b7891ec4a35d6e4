"""Chooses the tenant of a connection from its listener, its TLS server name and its user.

A tenant is an isolated namespace in the cluster. A connection without a tenant sees the whole cluster.
"""

from rafka.core.config.security.tenants import BY_SERVER_NAME, BY_USER
from rafka.core.errors import RafkaError
from rafka.core.tenant.image import Tenant, TenantsImage
from rafka.core.tenant.names import prefix_of_principal


class TenantAccessError(RafkaError):
    """A connection may be served neither in a tenant nor outside all of them."""


def select_tenant(
    tenants: TenantsImage, choice: str | None, server_name: str, principal: str, *, is_super_user: bool
) -> Tenant | None:
    """Return a connection's tenant, or None if it sees the whole cluster. Raises TenantAccessError.

    `choice` is the listener's entry in tenant.listeners: BY_USER, BY_SERVER_NAME, a tenant's name, or None.
    """
    if prefix_of_principal(principal):
        raise TenantAccessError("The user's name has a form that is reserved for tenants.")
    if principal in tenants.former_users:
        raise TenantAccessError(f"The user no longer belongs to tenant '{tenants.former_users[principal]}'.")
    users_tenant = tenants.by_user.get(principal)
    if choice == BY_USER and users_tenant is None:
        raise TenantAccessError("This listener serves only tenants, and the user belongs to none.")
    if choice is None or choice == BY_USER:
        return users_tenant
    name = server_name.partition(".")[0].lower() if choice == BY_SERVER_NAME else choice
    if not name:
        raise TenantAccessError(
            "This listener needs a TLS server name that begins with the name of a tenant."
        )
    tenant = tenants.by_name.get(name)
    if tenant is not None:
        # A user of no tenant may enter a tenant that has no list of users. A super user may enter any tenant.
        is_admitted_guest = users_tenant is None and (tenant.users is None or is_super_user)
        if users_tenant is tenant or is_admitted_guest:
            return tenant
    raise TenantAccessError(f"Tenant {name!r} does not exist, or the user does not belong to it.")
