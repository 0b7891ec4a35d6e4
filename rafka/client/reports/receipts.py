"""Asks the brokers for incidents of their hash trees, from which they give receipts (docs/develop/receipts.md).

An incident is a replica whose tree is in trouble, or whose receipts an unclean election has broken.
"""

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
    """One incident of the hash tree of one replica."""

    kind: str
    """"differs", "changed", "stalled", "unmatched", "broken" or "may_be_broken"."""
    topic: str
    partition: int
    broker: int
    from_offset: int
    to_offset: int | None
    """The offset after the last affected one, if it is known."""

    @property
    def is_past(self) -> bool:
        """Whether the incident is over, so that nothing is left to repair."""
        return self.kind in ("unmatched", "broken", "may_be_broken")


def receipt_incidents(
    brokers: Sequence[int], topics: Iterable[MetadataResponseTopic]
) -> Steps[tuple[list[ReceiptIncident], list[int]]]:
    """Ask each broker, and return the incidents and the brokers that have not answered.

    A broker without receipts, such as Apache Kafka's, names no incidents.
    """
    steps = [
        RequestStep(proof_request(ProofKind.INCIDENTS), broker, timeout_ms=PROBE_MS) for broker in brokers
    ]
    replies = dict(zip(brokers, (yield steps) if steps else [], strict=True))
    incidents = [
        ReceiptIncident(
            entry["kind"],
            entry["topic"],
            entry["partition"],
            broker,
            entry["from_offset"],
            entry["to_offset"],
        )
        for broker, reply in replies.items()
        if isinstance(reply, DescribeProducersResponse) and reply.proof
        for entry in json.loads(bytes(reply.proof))
    ]
    silent = [
        broker
        for broker, reply in replies.items()
        if isinstance(reply, ClientError) and not isinstance(reply, Unsupported | NotAuthorized)
    ]
    return sorted(_with_unmatched(incidents, topics), key=_place), silent


def _with_unmatched(
    incidents: list[ReceiptIncident], topics: Iterable[MetadataResponseTopic]
) -> list[ReceiptIncident]:
    """Where all replicas have differed from a leader, replace `differs` and `changed` with `unmatched`.

    Their trees have adopted that leader's hash of the batch, and its broker is no longer a replica. So no
    reassignment can bring back the batch that matches the hash.
    """
    differing = grouped(
        (_place(incident), incident.broker) for incident in incidents if incident.kind == "differs"
    )
    names = {topic for topic, _, _ in differing}
    replicas = {
        (topic.name, partition.partition_index): set(partition.replica_nodes)
        for topic in topics
        if topic.name in names
        for partition in topic.partitions
    }
    unmatched = {
        incident_key
        for incident_key, brokers in differing.items()
        if replicas.get(incident_key[:2]) == set(brokers)
    }
    return [
        evolve(incident, kind="unmatched")
        if incident.kind == "differs" and _place(incident) in unmatched
        else incident
        for incident in incidents
        if incident.kind != "changed" or _place(incident) not in unmatched
    ]


def _place(incident: ReceiptIncident) -> tuple[str, int, int]:
    return incident.topic, incident.partition, incident.from_offset
