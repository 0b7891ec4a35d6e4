"""The replicas whose hash trees are in trouble, or whose receipts an unclean election has broken."""

import json
from collections.abc import Sequence

from rafka.client.script import PROBE_MS, RequestStep, Steps
from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.receipts.documents import ProofKind
from rafka.core.receipts.requests import proof_request
from rafka.core.shape import value


@value
class ReceiptIncident:
    """kind: differs, changed, stalled, broken or may_be_broken; to_offset: after the last one, if that is known."""

    kind: str
    topic: str
    partition: int
    broker: int
    from_offset: int
    to_offset: int | None

    @property
    def is_past(self) -> bool:
        """Whether it is the work of an unclean election, which left nothing to mend."""
        return self.kind in ("broken", "may_be_broken")


def receipt_incidents(brokers: Sequence[int]) -> Steps[list[ReceiptIncident]]:
    """Ask each broker. One without receipts, such as Apache Kafka's, names none."""
    steps = [RequestStep(proof_request(ProofKind.INCIDENTS), one, timeout_ms=PROBE_MS) for one in brokers]
    replies = (yield steps) if steps else []
    found = [
        ReceiptIncident(
            one["kind"], one["topic"], one["partition"], broker, one["from_offset"], one["to_offset"]
        )
        for broker, reply in zip(brokers, replies, strict=True)
        if isinstance(reply, DescribeProducersResponse) and reply.proof
        for one in json.loads(bytes(reply.proof))
    ]
    return sorted(found, key=lambda one: (one.topic, one.partition, one.from_offset))
