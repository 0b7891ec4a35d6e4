"""The consumer behind `rafka consume`: a simple blocking one that fetches once from each leader in a poll.

Each partition has a `BatchReader`, which decodes fetched batches and tracks the position. The records go at once to
a sink, a callback that prints or collects them, so nothing is buffered between polls.
"""

import time
from collections.abc import Callable, Container, Mapping

import click

from rafka.cli.network.errors import Unavailable, check
from rafka.cli.network.offsets import NO_EPOCH, PartitionKey, by_leader
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.records.bounds import StopCondition, offsets_at
from rafka.client.batches.fetch import FetchLimits, FetchPosition, fetch_request, fetch_results
from rafka.client.batches.reader import BatchReader, ConsumerBatch, epoch_request
from rafka.client.offsets import LATEST, Position, TopicPartition
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.api.offset_for_leader_epoch_response import OffsetForLeaderEpochResponse
from rafka.core.errors import ErrorCode
from rafka.net.compression import Compression

PARTITION_BYTES = 1 << 20
RESPONSE_BYTES = 16 << 20
NO_END = 1 << 63
WAIT_S = 0.5
"""The longest that a poll waits for records."""
DELETED = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)

Sink = Callable[[ConsumerBatch], int | None]
"""Takes a batch. To end the reading it returns the offset after the last record that it took."""


class ConsoleConsumer:
    """Reads assigned partitions into a sink. All methods raise RafkaError.

    The deletion of a topic in `required` is an error. Any other deleted topic is dropped from the assignment.
    """

    def __init__(
        self, cluster: ConnectionPool, sink: Sink, stop: StopCondition, required: Container[str]
    ) -> None:
        self.cluster = cluster
        self.readers: dict[PartitionKey, BatchReader] = {}
        """In fetch order. A reader that had records moves to the back, so that a busy partition cannot starve the
        others.
        """
        self.ends: dict[PartitionKey, int] | None = None
        """The offset at which reading stops in each partition. None while there is no end."""
        self.last_read_s = time.monotonic()
        self._sink = sink
        self._stop = stop
        self._required = required
        self._codecs = Compression()
        self._topology = cluster.topology
        """The metadata that the readers were last checked against. Any look-up in a poll may give the pool newer
        metadata.
        """
        # Whether the last poll has fetched any records.
        self._is_busy = True

    @property
    def positions(self) -> dict[PartitionKey, Position]:
        """The positions after what the sink has taken."""
        return {partition_key: reader.at(reader.position) for partition_key, reader in self.readers.items()}

    def assign(
        self, positions: Mapping[PartitionKey, Position], ends: dict[PartitionKey, int] | None = None
    ) -> None:
        """Read these partitions from now on. If `ends` is given, it replaces the stop condition's offsets."""
        self._update_metadata()
        self.readers = {
            partition_key: self._reader(partition_key, position)
            for partition_key, position in positions.items()
        }
        self.ends = ends or self._stop.offsets(self.cluster, positions)

    def refresh(self) -> None:
        """Fetch metadata, and drop the partitions of deleted topics."""
        self.cluster.persist(self.cluster.learn)
        self._update_metadata()

    def poll(self, wait_s: float = WAIT_S) -> bool:
        """Fetch once from every leader, waiting for a new one if need be; return whether there is more to read."""
        return self.cluster.persist(lambda: self._poll(wait_s))

    def _reader(self, partition_key: PartitionKey, start: Position) -> BatchReader:
        if start.leader_epoch == NO_EPOCH:
            start = Position(start.offset, self._topology.epoch(*partition_key))
        return BatchReader(TopicPartition(*partition_key), self._codecs, start)

    def _poll(self, wait_s: float) -> bool:
        self._update_metadata()
        for reader in self.readers.values():
            self._validate(reader)
        unread = {
            partition_key: unfinished.position
            for partition_key, unfinished in self.readers.items()
            if unfinished.position < self._end(partition_key)
        }
        if not unread:
            if self.ends is not None:
                return False
            time.sleep(wait_s)
            self._find_ends()
        leaders = by_leader(self.cluster, unread)
        if self._is_busy and len(leaders) > 1:  # an idle leader must not delay one with a backlog
            wait_s = 0
        self._is_busy = False
        for node, places in leaders.items():
            fetched = self._fetch(node, places, wait_s / len(leaders))
            self._find_ends()
            if not all(self._deliver(fetched_from, data) for fetched_from, data in fetched):
                return False
        return True

    def _end(self, partition_key: PartitionKey) -> int:
        return NO_END if self.ends is None else self.ends[partition_key]

    def _find_ends(self) -> None:
        if self.ends is None:
            self.ends = self._stop.offsets(self.cluster, self.readers)

    def _update_metadata(self) -> None:
        topology = self.cluster.topology
        if topology is self._topology:
            return
        for name, partition in list(self.readers):
            if name not in topology.topics or topology.topic_id(name) != self._topology.topic_id(name):
                if name in self._required:
                    check(ErrorCode.UNKNOWN_TOPIC_ID, name, None)
                del self.readers[name, partition]
        self._topology = topology

    def _validate(self, reader: BatchReader) -> None:
        """Ask a new leader where its log diverges from the records read."""
        partition_key = reader.place
        epoch = self._topology.epoch(*reader.place)
        if not reader.needs_validation(epoch):
            return
        query = reader.query(epoch)
        is_ahead_of_metadata = query.fetched.leader_epoch > epoch
        if is_ahead_of_metadata:
            return
        connection = self.cluster.node(self.cluster.leader(*partition_key))
        response = connection.call(epoch_request([query]), OffsetForLeaderEpochResponse)
        (epoch_end,) = response.topics[0].partitions
        self._check(epoch_end.error_code, reader)
        if self.ends is not None:  # the log may now end before the offset that is waited for
            self.ends[partition_key] = min(
                self.ends[partition_key], offsets_at(self.cluster, [partition_key], LATEST)[partition_key]
            )
        reader.validate(query, epoch_end)
        if reader.position < (offset := query.fetched.offset):
            click.echo(
                f"warning: {partition_key} was truncated: back from offset {offset} to {reader.position}",
                err=True,
            )

    def _fetch(
        self, node: int, places: list[PartitionKey], wait_s: float
    ) -> list[tuple[FetchPosition, PartitionData]]:
        wanted = [self.readers[partition_key].wanted(self._topology) for partition_key in places]
        limits = FetchLimits(PARTITION_BYTES, RESPONSE_BYTES, self.cluster.isolation, round(wait_s * 1000))
        answer = self.cluster.node(node).call(fetch_request(wanted, limits), FetchResponse)
        check(answer.error_code, ", ".join(dict.fromkeys(name for name, _ in places)), None)
        return fetch_results(wanted, answer)

    def _deliver(self, fetched_from: FetchPosition, data: PartitionData) -> bool:
        """Hand a partition's batches to the sink; return whether it wants more."""
        reader = self.readers[fetched_from.place]
        end = self._end(fetched_from.place)
        self._check(data.error_code, reader)
        if not data.records:
            return True
        # Move the reader to the end of the fetch order.
        self.readers[fetched_from.place] = self.readers.pop(fetched_from.place)
        next_offset = reader.position
        stop_offset = None
        try:
            reader.add(data, fetched_from.leader_epoch)
            while stop_offset is None and (next_offset := reader.position) < end and reader.has_records:
                batch = reader.take_batch().between(next_offset, end)
                if batch.start < batch.end and (stop_offset := self._sink(batch)) is not None:
                    next_offset = stop_offset
        finally:  # also when the sink fails or is interrupted, because the position is then committed
            # Drop the fetched records that the sink has not taken, so that the position is the first of them.
            if (next_offset := min(next_offset, end)) < reader.next_fetch:
                reader.truncate(reader.at(next_offset))
        self._is_busy = True
        self.last_read_s = time.monotonic()
        return stop_offset is None

    def _check(self, code: int, reader: BatchReader) -> None:
        if code in DELETED and reader.place.topic not in self._required:
            raise Unavailable(f"{reader.place.topic} is being created or deleted")
        check(code, f"{reader.place} at offset {reader.position}", None)
