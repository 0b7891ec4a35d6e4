"""The tenants of a cluster, with their settings and their usage of the brokers."""

from collections import Counter
from collections.abc import Sequence

from rafka.client.configs import config_values
from rafka.client.errors import ClientError, Unsupported, check, is_retriable
from rafka.client.network.topology import Topology
from rafka.client.script import PROBE_MS, RequestStep, Steps, call
from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.api.list_config_resources_request import ListConfigResourcesRequest
from rafka.core.api.list_config_resources_response import ListConfigResourcesResponse
from rafka.core.errors import ErrorCode
from rafka.core.shape import value
from rafka.core.tenant.image import TENANT, Tenant, parse_tenant
from rafka.core.tenant.usage import describe_request, usage_in


@value
class TenantDescription:
    """A tenant's settings and its current usage."""

    tenant: Tenant
    usage: Counter[str]
    """The sums over the brokers, by the names in `core/tenant/usage.py`."""
    silent: Sequence[int]
    """The brokers that did not answer, and are missing from the sums."""


def tenant_settings(names: Sequence[str] | None) -> Steps[list[Tenant]]:
    """Return some tenants, or all, by name. Raises ClientError."""

    def skip_if_deleted_since_listing(code: int, name: str, message: str | None) -> None:
        if names is not None or code != ErrorCode.RESOURCE_NOT_FOUND:
            check(code, name, message)

    wanted = (yield from tenant_names()) if names is None else names
    settings = yield from config_values(TENANT, wanted, on_refusal=skip_if_deleted_since_listing)
    return [parse_tenant(name, values) for name, values in settings.items()]


def tenant_of(principal: str) -> Steps[Tenant | None]:
    """Return the tenant that lists a user. Apache Kafka has none, and a client that may not see tenants finds none."""
    try:
        tenants = yield from tenant_settings(None)
    except ClientError as error:
        if is_retriable(error):
            raise
        return None
    return next((tenant for tenant in tenants if principal in (tenant.users or ())), None)


def outside_of_tenant(principal: str, tenant: str) -> str:
    """Return why an ACL of the whole cluster does not apply to a tenant's user."""
    return (
        f"{principal} belongs to the tenant {tenant}, where only the tenant's own ACLs apply: add the rule as an "
        f"admin of that tenant, or with `rafka acl add --tenant {tenant}`"
    )


def describe_tenants(
    topology: Topology, names: Sequence[str] | None = None
) -> Steps[list[TenantDescription]]:
    """Describe some tenants, or all, with their usage. Raises ClientError."""
    tenants = yield from tenant_settings(names)
    nodes, request = sorted(topology.addresses), describe_request(tenant.name for tenant in tenants)
    responses = yield [RequestStep(request, node, timeout_ms=PROBE_MS) for node in nodes]
    reports = {
        node: usage_in(response)
        for node, response in zip(nodes, responses, strict=True)
        if isinstance(response, DescribeConfigsResponse)
    }
    silent = [node for node in nodes if node not in reports]
    return [
        TenantDescription(
            tenant,
            sum((report.get(tenant.prefix, Counter()) for report in reports.values()), Counter()),
            silent,
        )
        for tenant in tenants
    ]


def tenant_names() -> Steps[list[str]]:
    """Return the names of all tenants. Raises ClientError."""
    response = yield from call(
        ListConfigResourcesRequest(resource_types=[TENANT]), ListConfigResourcesResponse
    )
    if response.error_code == ErrorCode.UNSUPPORTED_VERSION:
        raise Unsupported("this broker does not support tenants")
    check(response.error_code, "the tenants")
    return sorted(resource.resource_name for resource in response.config_resources)
