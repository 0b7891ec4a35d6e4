"""The numbers of a node's audit log. They are 0 while it is off."""

from typing import TYPE_CHECKING

from rafka.core.node.node import Node
from rafka.observe import catalogue as of
from rafka.observe.page import Page

if TYPE_CHECKING:
    from rafka.core.node.audit.stage import AuditStage


def put_audit(page: Page, node: Node) -> None:
    """Add the metrics of the audit log."""
    audit: AuditStage | None = node.context.services["audit"]
    page.begin(of.AUDIT_EVENTS)
    if audit is not None:
        from rafka.core.security.audit.entry import EVENTS

        for event in EVENTS:
            page.sample(audit.sender.counts[event], event)
    page.one(of.AUDIT_QUEUE, len(audit.sender.queue) if audit else 0)
