"""Stops an application before it writes results that are so old that their topic's retention would delete them.

A result has the event time of its input. If that is the input record's timestamp, the output needs a retention as long
as that of the input. A time from a record's value may be of any age, so then the output needs no limit at all.
"""

from collections.abc import Callable, Mapping
from math import inf

from rafka.client.errors import ClientError
from rafka.client.expiry import expiry_refusal, needed_retention_ms, oldest_kept_ms
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.script import Steps
from rafka.core.append import FRESH_MS
from rafka.core.record.columns import BatchEncoder
from rafka.streams.plan import TopologyPlan


class OutputExpiry:
    """The check of one instance. It asks for a topic's settings only once it has old results for that topic."""

    def __init__(self, plan: TopologyPlan, topology: Topology, wall_ms: Callable[[], int]) -> None:
        parts = plan.subtopologies
        self._topology = topology
        self._wall_ms = wall_ms
        self._inputs = sorted({topic for part in parts for topic in part.source_topics})
        self._takes_times_from_values = any(
            step.intake and step.intake.time for part in parts for step in part.operations
        )
        self._safe_ms: dict[str, float] = {topic: FRESH_MS for part in parts for topic in part.result_topics}
        """For each output, the age up to which records are known to be kept."""

    def check(self, outputs: Mapping[TopicPartition, BatchEncoder]) -> Steps[None]:
        """Raise ClientError if a transaction has a batch that would expire too early."""
        now_ms = self._wall_ms()
        for (topic, _), encoder in outputs.items():
            # A negative timestamp stands for none.
            ages = (now_ms - batch.max_time for batch in encoder.batches if batch.max_time >= 0)
            age_ms = max(ages, default=0)
            if age_ms <= self._safe_ms.get(topic, inf):
                continue
            self._safe_ms[topic] = kept_ms = yield from oldest_kept_ms(self._topology, topic)
            if age_ms > kept_ms:
                needed_ms: int | None = -1
                if not self._takes_times_from_values:
                    needed_ms = yield from needed_retention_ms(self._topology, self._inputs, topic)
                if needed_ms is not None:
                    raise ClientError(expiry_refusal(topic, age_ms, needed_ms))
                self._safe_ms[topic] = inf
