"""Permissions for the pages whose data no broker guards, and for the questions before a change."""

from rafka.core.security.acl.model import AclOperation
from rafka.web.console.page import PageError, PageRequest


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


async def need_topic_right(page: PageRequest, operation: AclOperation) -> None:
    """Raise PageError unless the user may do something with the page's topic, which the broker would then refuse."""
    topic = page.text("topic")
    if not (await page.admin.rights.on_topic(topic)).allows(operation):
        raise PageError(
            f"This needs an ACL that allows your user {operation.label} on the topic {topic}.", 403
        )
