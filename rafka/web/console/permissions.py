"""Permissions for the pages whose data no broker guards: they follow the user's rights on the cluster."""

from rafka.client.errors import check
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.security.acl.model import AclOperation
from rafka.web.console.page import PageError, PageRequest


async def need_cluster_right(page: PageRequest, operation: AclOperation) -> None:
    """Raise PageError unless the ACLs allow the logged-in user an operation on the cluster."""
    if page.settings.needs_login:
        request = DescribeClusterRequest(include_cluster_authorized_operations=True)
        response = await page.admin.call(request, DescribeClusterResponse)
        check(response.error_code, "the cluster", response.error_message)
        if not response.cluster_authorized_operations & 1 << operation:
            raise PageError(
                f"This needs ACLs that allow your user Describe and {operation.label} on the cluster.", 403
            )
