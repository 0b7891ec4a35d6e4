"""Permissions for the pages whose data no broker guards, and for the questions before a change."""

from contextlib import suppress

from rafka.client.errors import ClientError, NotAuthorized
from rafka.client.reports.groups import group_operations
from rafka.core.security.acl.model import AclOperation
from rafka.web.console.page import PageError, PageRequest
from rafka.web.rights import Grant


async def need_cluster_right(page: PageRequest, operation: AclOperation) -> None:
    """Raise PageError unless the ACLs allow the logged-in user an operation on the cluster."""
    if not page.settings.needs_login:
        return
    if not (await page.admin.rights.on_cluster()).allows(operation):
        raise PageError(
            f"This needs ACLs that allow your user Describe and {operation.label} on the cluster.", 403
        )
    if await page.admin.rights.is_in_tenant():
        raise PageError("This is for the operators of the whole cluster.", 403)


async def cluster_grant(page: PageRequest) -> Grant | None:
    """Return the user's rights on the cluster, or on its tenant's. The brokers tell them only with Describe."""
    with suppress(ClientError):
        if (grant := await page.admin.rights.on_cluster()).allows(AclOperation.DESCRIBE):
            return grant
    return None


async def refuse_without(page: PageRequest, operation: AclOperation) -> None:
    """Raise PageError if the brokers are known to refuse the user an operation on the cluster."""
    if (grant := await cluster_grant(page)) and not grant.allows(operation):
        raise PageError(f"This needs an ACL that allows your user {operation.label} on the cluster.", 403)


async def group_grant(page: PageRequest, group: str, group_type: str = "classic") -> Grant | None:
    """Return the user's rights on a group, if its coordinator tells them."""
    try:
        operations = await page.admin.perform(group_operations, group, group_type)
    except NotAuthorized:  # every other right includes Describe
        return Grant()
    except ClientError:
        return None
    return Grant(operations) if operations >= 0 else None


async def need_group_right(
    page: PageRequest, operation: AclOperation, group: str, group_type: str = "classic"
) -> None:
    """Raise PageError if the coordinator is known to refuse the user an operation on a group."""
    if (grant := await group_grant(page, group, group_type)) and not grant.allows(operation):
        raise PageError(
            f"This needs an ACL that allows your user {operation.label} on the group {group}.", 403
        )


async def need_topic_right(page: PageRequest, operation: AclOperation, topic: str = "") -> None:
    """Raise PageError if the brokers would refuse the user an operation on a topic, by default the page's."""
    topic = topic or page.text("topic")
    if not (await page.admin.rights.on_topic(topic)).allows(operation):
        raise PageError(
            f"This needs an ACL that allows your user {operation.label} on the topic {topic}.", 403
        )
