"""Permissions for the pages whose data no broker guards: they follow the user's rights on the cluster."""

from contextlib import suppress

from rafka.client.errors import DENIED, Unsupported, check
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.api.describe_delegation_token_request import DescribeDelegationTokenRequest
from rafka.core.api.describe_delegation_token_response import DescribeDelegationTokenResponse
from rafka.core.security.acl.model import AclOperation
from rafka.web.console.page import PageError, PageRequest


async def need_cluster_right(page: PageRequest, operation: AclOperation) -> None:
    """Raise PageError unless the ACLs allow the logged-in user an operation on the cluster."""
    if not page.settings.needs_login:
        return
    request = DescribeClusterRequest(include_cluster_authorized_operations=True)
    response = await page.admin.call(request, DescribeClusterResponse)
    check(response.error_code, "the cluster", response.error_message)
    if not response.cluster_authorized_operations & 1 << operation:
        raise PageError(
            f"This needs ACLs that allow your user Describe and {operation.label} on the cluster.", 403
        )
    # In a tenant, those rights are on the tenant's own cluster. Only there is an empty list of tokens denied.
    with suppress(Unsupported):
        probe = DescribeDelegationTokenRequest(owners=[])
        if (await page.admin.call(probe, DescribeDelegationTokenResponse)).error_code in DENIED:
            raise PageError("This is for the operators of the whole cluster.", 403)
