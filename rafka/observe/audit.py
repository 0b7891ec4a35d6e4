"""The numbers of a node's audit log. They are 0 while it is off."""

from rafka.core.node.node import Node
from rafka.observe import catalogue as of
from rafka.observe.page import Page


def put_audit(page: Page, node: Node) -> None:
    """Add the metrics of the audit log."""
    page.begin(of.AUDIT_EVENTS)
    if node.security.audit is not None:
        from rafka.core.security.audit.entry import EVENTS

        for event in EVENTS:
            page.sample(node.security.audit.sender.counts[event], event)
    page.one(of.AUDIT_QUEUE, len(node.security.audit.sender.queue) if node.security.audit else 0)
