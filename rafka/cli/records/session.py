"""One run of `consume`: the poll loop with its timers for --timeout, the waiting hint and new partitions."""

import sys
import time
from collections.abc import Collection, Mapping

import click

from rafka.cli.network.offsets import PartitionKey
from rafka.cli.records.bounds import Start
from rafka.cli.records.consumer import WAIT_S, ConsoleConsumer
from rafka.cli.records.subscription import Subscription
from rafka.client.offsets import EARLIEST, Position

HINT_AFTER_S = 2.0
METADATA_AGE_S = 10.0


class PollLoop:
    """The loop that polls a consumer. All methods raise RafkaError.

    `hint` is shown on a terminal if no record arrives at the start.
    """

    def __init__(
        self,
        consumer: ConsoleConsumer,
        subscription: Subscription,
        start: Start,
        timeout_s: float | None,
        hint: str | None,
    ) -> None:
        self.consumer = consumer
        self.subscription = subscription
        self._start = start
        self._timeout_s = float("inf") if timeout_s is None else timeout_s
        self._hint = hint if sys.stderr.isatty() else None
        self._began_s = self._refreshed_s = consumer.last_read_s
        self._first_topics = dict(consumer.cluster.topics)

    def starts(self, places: Collection[PartitionKey]) -> dict[PartitionKey, Position]:
        """Return the first positions. A partition created during the run has only new records, so all are read."""
        cluster = self.consumer.cluster
        later = Start(self._start.timestamp if self._start.timestamp >= 0 else EARLIEST)
        offsets = self._start.offsets(
            cluster, [partition for partition in places if self._existed(partition)]
        )
        offsets |= later.offsets(cluster, [partition for partition in places if partition not in offsets])
        return {partition: Position(offset) for partition, offset in offsets.items()}

    def _existed(self, partition: PartitionKey) -> bool:
        first = self._first_topics.get(partition[0])
        now = self.consumer.cluster.topics[partition[0]]
        return first is not None and first.topic_id == now.topic_id and partition[1] in first.leaders

    def read_alone(self, positions: Mapping[PartitionKey, Position]) -> None:
        """Read to the end without a group."""
        consumer = self.consumer
        consumer.assign(positions)
        while self.poll():
            if self.refresh_when_due():
                partitions = self.subscription.places(consumer.cluster)
                if new := [partition for partition in partitions if partition not in consumer.readers]:
                    consumer.assign(consumer.positions | self.starts(new))

    def poll(self) -> bool:
        """Poll once; return whether to go on."""
        consumer = self.consumer
        left_s = consumer.last_read_s + self._timeout_s - time.monotonic()
        if not consumer.poll(max(0.0, min(WAIT_S, left_s))):
            return False
        idle_s = time.monotonic() - consumer.last_read_s
        if self._hint and consumer.last_read_s == self._began_s and idle_s >= HINT_AFTER_S:
            click.echo(self._hint, err=True)
            self._hint = None
        return idle_s < self._timeout_s

    def refresh_when_due(self) -> bool:
        """Fetch metadata if it is old and reading has no end; return whether it was fetched."""
        if self.consumer.ends is not None or time.monotonic() - self._refreshed_s < METADATA_AGE_S:
            return False
        self.consumer.refresh()
        self._refreshed_s = time.monotonic()
        return True
