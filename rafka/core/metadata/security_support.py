"""Decides whether the controller may add security records: credentials, tokens, ACLs, quotas and tenants.

Every supported metadata.version has these record types, so they need no feature level of their own, and one would keep
Apache Kafka's nodes out of the cluster. Rafka 0.1.0 preserves the records but does not enforce them. It is recognised
by its registration, which lacks transaction.version.
"""

from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.features import TRANSACTION_FEATURE


def security_refusal(context: ControllerContext, subject: str) -> Refusal | None:
    """Return an error if a registered node would ignore the records. subject: a plural, such as "ACLs"."""
    for nodes in (context.image.brokers, context.image.controllers):
        for node_id in nodes:
            if node_id != context.node_id and TRANSACTION_FEATURE not in nodes[node_id].features:
                return Refusal(
                    ErrorCode.UNSUPPORTED_VERSION,
                    f"Node {node_id} runs a version that ignores {subject}: upgrade it, or unregister it.",
                )
    return None
