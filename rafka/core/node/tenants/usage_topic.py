"""Writes each tenant's usage of this broker to a topic, as JSON.

The counts are totals since `since_ms`, so a record replaces an unsent one of its tenant, and a repeated one does no
harm. A deleted tenant gets a last record.
"""

import json
from collections import Counter
from itertools import islice
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig
from rafka.core.errors import ErrorCode
from rafka.core.metadata.topics.names import USAGE_RETENTION_MS, USAGE_TOPIC
from rafka.core.node.tenants.meter import UsageMeter
from rafka.core.node.topic_writer import TopicWriter
from rafka.core.record.builder import Record
from rafka.core.shape import field, mutable
from rafka.core.tenant.names import tenant_id, tenant_name
from rafka.core.tenant.usage import LIMITED, TOTALS
from rafka.core.types import Now

BATCH_RECORDS_MAX: Final = 1_000
UNSENT_MAX: Final = 20_000
_SETTINGS: Final = {
    "cleanup.policy": "delete",
    "retention.ms": str(USAGE_RETENTION_MS),
    "retention.bytes": "-1",
}
"""A bill needs every record, whatever the brokers' defaults."""


@mutable(repr=False)
class UsageWriter(TopicWriter):
    """Periodically writes one usage record for each tenant to the usage topic."""

    WARNING = "tenant usage not written"

    meter: UsageMeter
    interval_ms: int
    """The time between two measurements; 0 writes nothing."""
    replicas: int
    """The replication factor of the topic, which is created for the first record."""
    _since_ms: int = 0
    _due_ns: int = 0
    _unsent: dict[str, bytes] = field(factory=dict)
    """The latest record of each tenant that is not committed yet, by prefix."""
    _in_flight: dict[str, bytes] | None = None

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

    def _send(self, now: Now) -> None:
        self._in_flight = dict(islice(self._unsent.items(), BATCH_RECORDS_MAX))
        configs = [CreatableTopicConfig(name=name, value=text) for name, text in _SETTINGS.items()]
        wanted = CreatableTopic(
            name=USAGE_TOPIC, num_partitions=1, replication_factor=self.replicas, configs=configs
        )
        if (topic := self.find_topic(wanted)) is not None:
            records = [
                Record(tenant_name(prefix).encode(), payload) for prefix, payload in self._in_flight.items()
            ]
            self.produce(topic, 0, records, now)

    def _written(self, _code: ErrorCode, _now: Now, /) -> None:
        sent, self._in_flight = self._in_flight or {}, None
        self._unsent = {
            prefix: payload for prefix, payload in self._unsent.items() if sent.get(prefix) != payload
        }

    def _resume(self, _now: Now, /) -> None:
        self._in_flight = None  # the next tick sends again

    def _details(self) -> dict[str, str | int]:
        return {"topic": USAGE_TOPIC}
