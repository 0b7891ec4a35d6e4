"""Permissions for the pages whose data no broker guards: they follow the user's rights on the cluster."""

from rafka.client.errors import check
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.api.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequest,
    UserName,
)
from rafka.core.api.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponse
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
    # In a tenant, those rights are on the tenant's own cluster. Credentials are closed there, whatever the rights.
    probe = DescribeUserScramCredentialsRequest(users=[UserName(name=page.session.user or "")])
    if (await page.admin.call(probe, DescribeUserScramCredentialsResponse)).error_code:
        raise PageError("This is for the operators of the whole cluster.", 403)
