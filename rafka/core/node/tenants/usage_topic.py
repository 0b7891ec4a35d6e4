"""Writes each tenant's usage of this broker to a topic, as JSON.

The counts are totals since `since_ms`, so a record replaces an unsent one of its tenant, and a repeated one does no
harm. A deleted tenant gets a last record.
"""

import json
from collections import Counter
from itertools import islice
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.events import Answered, PeerEvent
from rafka.core.metadata.topics.names import USAGE_TOPIC
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.routing.summary import SUCCESS, outcomes
from rafka.core.node.tenants.meter import UsageMeter
from rafka.core.record.builder import Record, build_batch
from rafka.core.shape import field, mutable
from rafka.core.tenant.names import tenant_id, tenant_name
from rafka.core.tenant.usage import LIMITED, TOTALS
from rafka.core.types import Now

BATCH_RECORDS_MAX: Final = 1_000
UNSENT_MAX: Final = 20_000
_WARNING_AFTER: Final = 30
"""Failures in a row."""


@mutable(repr=False)
class UsageWriter:
    """interval_ms: 0 writes nothing. replicas: of the topic, which the first record creates."""

    brokers: BrokerClient
    meter: UsageMeter
    interval_ms: int
    replicas: int
    _since_ms: int = 0
    _due_ns: int = 0
    _unsent: dict[str, bytes] = field(factory=dict)
    _in_flight: dict[str, bytes] | None = None
    _failures: int = 0

    def add(self, prefix: str, usage: Counter[str], now: Now) -> None:
        """Queue a tenant's record."""
        if self.interval_ms and (prefix in self._unsent or len(self._unsent) < UNSENT_MAX):
            fields = {
                "tenant": tenant_name(prefix),
                "id": tenant_id(prefix),
                "broker": self.brokers.image.node_id,
            }
            fields |= {"time_ms": now.wall, "since_ms": self._since_ms}
            fields |= {name.replace(".", "_"): usage[name] for name in LIMITED + TOTALS}
            self._unsent[prefix] = json.dumps(fields).encode()

    def tick(self, now: Now) -> None:
        """Measure when it is due, and send or resend one batch."""
        if self.interval_ms and now.mono >= self._due_ns:
            for prefix, usage in self.meter.usage().items() if self._due_ns else ():
                self.add(prefix, usage, now)
            self._since_ms = self._since_ms or now.wall
            self._due_ns = now.mono + self.interval_ms * 1_000_000
        if self._unsent and self._in_flight is None:
            self._send(now)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Forget the records that are committed."""
        del now
        sent, self._in_flight = self._in_flight or {}, None
        outcome = " ".join(outcomes(event.body)) if isinstance(event, Answered) else event.reason
        self._failures = 0 if outcome == SUCCESS else self._failures + 1
        if not self._failures:
            self._unsent = {prefix: one for prefix, one in self._unsent.items() if sent.get(prefix) != one}
        elif self._failures == _WARNING_AFTER:
            self.brokers.out.note("warning", "tenant usage not written", topic=USAGE_TOPIC, reason=outcome)

    def _send(self, now: Now) -> None:
        image = self.brokers.image
        topic = image.topic(USAGE_TOPIC)
        if topic is None or not topic.partitions:
            self._in_flight = {}
            wanted = CreatableTopic(name=USAGE_TOPIC, num_partitions=1, replication_factor=self.replicas)
            self.brokers.send(self, image.node_id, CreateTopicsRequest(topics=[wanted]))
            return
        self._in_flight = dict(islice(self._unsent.items(), BATCH_RECORDS_MAX))
        records = [Record(tenant_name(prefix).encode(), one) for prefix, one in self._in_flight.items()]
        data = PartitionProduceData(records=bytes(build_batch(records, timestamp=now.wall)))
        topics = [TopicProduceData(name=USAGE_TOPIC, topic_id=topic.topic_id, partition_data=[data])]
        self.brokers.send(
            self, topic.partitions[0].leader, ProduceRequest(acks=-1, timeout_ms=5_000, topic_data=topics)
        )
