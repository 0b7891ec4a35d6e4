"""Finds the tenant, an isolated namespace of the cluster, that a command about a user concerns."""

import click

from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import perform
from rafka.cli.terminal.text import printable
from rafka.client.reports.tenants import tenant_of, tenant_settings
from rafka.core.tenant.image import Tenant

with_tenant = click.option(
    "--tenant", metavar="NAME", help="Inside this tenant, or '' for none. Default: the user's tenant."
)


def chosen_tenant(bootstrap: str, name: str | None, principal: str | None) -> Tenant | None:
    """Return the tenant that `--tenant` names, or else the one that a user belongs to. Raises RafkaError."""
    if name == "" or (name is None and not principal):  # --tenant '' asks for no tenant
        return None
    with ConnectionPool(bootstrap, []) as cluster:
        if name:
            return perform(cluster, lambda _: tenant_settings([name]))[0]
        home = perform(cluster, lambda _: tenant_of(principal or ""))
    if home is not None:
        click.echo(printable(f"inside tenant {home.name}, to which {principal} belongs"), err=True)
    return home
