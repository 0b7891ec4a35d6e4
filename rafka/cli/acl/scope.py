"""The ACLs of a cluster, or those of one tenant as an operator manages them from outside."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

from rafka.cli.network.admin import admin_of
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import explained_errors
from rafka.cli.tenant.membership import chosen_tenant
from rafka.client.blocking import Admin
from rafka.core.api.describe_acls_request import DescribeAclsRequest
from rafka.core.api.describe_acls_response import DescribeAclsResponse
from rafka.core.errors import RafkaError
from rafka.core.metadata.capabilities import GROUP_ACLS
from rafka.core.security.acl.model import Acl, AclFilter
from rafka.core.security.acl.wire import filter_fields
from rafka.core.shape import value
from rafka.core.tenant.image import Tenant
from rafka.core.tenant.names import prefix_of_principal


@value
class AclScope:
    """Takes and returns ACLs as the tenant sees them. tenant: None for all that the client itself sees."""

    bootstrap: str
    admin: Admin
    tenant: Tenant | None

    @property
    def prefix(self) -> str:
        """The prefix of the tenant's stored names, or ""."""
        return "" if self.tenant is None else self.tenant.prefix

    def create(self, acls: Sequence[Acl]) -> None:
        """Add ACLs, and wait until the brokers have them: clients do not retry a denial."""
        stored = [one.stored_in(self.prefix) for one in acls]
        self.admin.create_acls(stored)
        with suppress(RafkaError), ConnectionPool(self.bootstrap, []) as cluster:  # they are stored anyway
            cluster.await_brokers(lambda node: not any(_lacks(cluster.node(node), one) for one in stored))

    def broker_without_groups(self) -> int | None:
        """Return a broker that answers, and whose version ignores ACLs for groups."""
        with ConnectionPool(self.bootstrap, []) as cluster:
            return next(cluster.brokers_without(GROUP_ACLS), None)

    def describe(self, filters: Sequence[AclFilter]) -> list[Acl]:
        """Return the ACLs that match any filter."""
        if self.tenant is None:
            return [one for wanted in filters for one in self.admin.describe_acls(wanted)]
        return [one.seen_by(self.prefix) for one in self._stored(filters)]

    def delete(self, filters: Sequence[AclFilter]) -> list[Acl]:
        """Remove the ACLs that match any filter, and return them."""
        if self.tenant is None:
            return self.admin.delete_acls(filters)
        exact = [AclFilter(*one) for one in self._stored(filters)]
        return [one.seen_by(self.prefix) for one in self.admin.delete_acls(exact)] if exact else []

    def _stored(self, filters: Sequence[AclFilter]) -> list[Acl]:
        """Filter here: to the broker's filters, a tenant's `*` is an ordinary name."""
        return [
            one
            for one in self.admin.describe_acls(AclFilter())
            if prefix_of_principal(one.principal) == self.prefix
            and any(wanted.matches(one.seen_by(self.prefix)) for wanted in filters)
        ]


def _lacks(broker: BrokerConnection, acl: Acl) -> bool:
    """Return whether a broker says that it lacks an ACL. The new ones may have taken the client's right to ask."""
    response = broker.call(DescribeAclsRequest(**filter_fields(AclFilter(*acl))), DescribeAclsResponse)
    return not (response.resources or response.error_code)


@contextmanager
def acl_scope(bootstrap: str, tenant: str | None, principal: str | None) -> Iterator[AclScope]:
    """Open the scope of `--tenant`, or that of a user. Raises RafkaError."""
    with explained_errors(), admin_of(bootstrap) as admin:
        yield AclScope(bootstrap, admin, chosen_tenant(bootstrap, tenant, principal))


@contextmanager
def acl_scopes(
    bootstrap: str, tenant: str | None, principals: Iterable[str]
) -> Iterator[dict[str, AclScope]]:
    """Like `acl_scope`, for several users, who may be of different tenants."""
    with explained_errors(), admin_of(bootstrap) as admin:
        yield {one: AclScope(bootstrap, admin, chosen_tenant(bootstrap, tenant, one)) for one in principals}
