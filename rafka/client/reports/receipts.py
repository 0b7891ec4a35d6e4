"""The replicas whose hash trees are in trouble, or whose receipts an unclean election has broken."""

import json
from collections.abc import Iterable, Sequence

from rafka.client.errors import ClientError, NotAuthorized, Unsupported
from rafka.client.script import PROBE_MS, RequestStep, Steps
from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.api.metadata_response import MetadataResponseTopic
from rafka.core.grouping import grouped
from rafka.core.receipts.documents import ProofKind
from rafka.core.receipts.requests import proof_request
from rafka.core.shape import evolve, value


@value
class ReceiptIncident:
    """kind: differs, changed, stalled, unmatched, broken or may_be_broken; to_offset: after the last one, if known."""

    kind: str
    topic: str
    partition: int
    broker: int
    from_offset: int
    to_offset: int | None

    @property
    def is_past(self) -> bool:
        """Whether it has left nothing to mend."""
        return self.kind in ("unmatched", "broken", "may_be_broken")


def receipt_incidents(
    brokers: Sequence[int], topics: Iterable[MetadataResponseTopic]
) -> Steps[tuple[list[ReceiptIncident], list[int]]]:
    """Ask each broker, and return the incidents and the brokers that have not answered.

    A broker without receipts, such as Apache Kafka's, names no incidents.
    """
    steps = [RequestStep(proof_request(ProofKind.INCIDENTS), one, timeout_ms=PROBE_MS) for one in brokers]
    replies = dict(zip(brokers, (yield steps) if steps else [], strict=True))
    found = [
        ReceiptIncident(
            one["kind"], one["topic"], one["partition"], broker, one["from_offset"], one["to_offset"]
        )
        for broker, reply in replies.items()
        if isinstance(reply, DescribeProducersResponse) and reply.proof
        for one in json.loads(bytes(reply.proof))
    ]
    silent = [
        broker
        for broker, reply in replies.items()
        if isinstance(reply, ClientError) and not isinstance(reply, Unsupported | NotAuthorized)
    ]
    return sorted(_with_unmatched(found, topics), key=_place), silent


def _with_unmatched(
    found: list[ReceiptIncident], topics: Iterable[MetadataResponseTopic]
) -> list[ReceiptIncident]:
    """Where all replicas have differed from a leader, replace `differs` and `changed` with `unmatched`.

    They have taken that leader's leaf, and it is no replica any more. So no move brings back the batch of that leaf.
    """
    differing = grouped((_place(one), one.broker) for one in found if one.kind == "differs")
    names = {topic for topic, _, _ in differing}
    replicas = {
        (topic.name, one.partition_index): set(one.replica_nodes)
        for topic in topics
        if topic.name in names
        for one in topic.partitions
    }
    unmatched = {place for place, brokers in differing.items() if replicas.get(place[:2]) == set(brokers)}
    return [
        evolve(one, kind="unmatched") if one.kind == "differs" and _place(one) in unmatched else one
        for one in found
        if one.kind != "changed" or _place(one) not in unmatched
    ]


def _place(incident: ReceiptIncident) -> tuple[str, int, int]:
    return incident.topic, incident.partition, incident.from_offset
