"""The consumer of the command line: it fills a `BatchReader` for each partition, with one fetch per leader in a poll.

It waits for each response, and empties the readers into a sink at once. So between polls nothing is buffered.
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

    required: the topics whose deletion is an error; any other is dropped.
    readers: one that had records moves to the back, so that a busy partition cannot starve the others.
    ends: where reading stops; None while it has no end.
    """

    def __init__(
        self, cluster: ConnectionPool, sink: Sink, stop: StopCondition, required: Container[str]
    ) -> None:
        self.cluster = cluster
        self.readers: dict[PartitionKey, BatchReader] = {}
        self.ends: dict[PartitionKey, int] | None = None
        self.last_read_s = time.monotonic()
        self._sink = sink
        self._stop = stop
        self._required = required
        self._codecs = Compression()
        self._topology = cluster.topology
        """What the readers are checked against. Any look-up in a poll may give the cluster a newer one."""
        self._is_busy = True

    @property
    def positions(self) -> dict[PartitionKey, Position]:
        """The positions after what the sink has taken."""
        return {place: reader.at(reader.position) for place, reader in self.readers.items()}

    def assign(
        self, positions: Mapping[PartitionKey, Position], ends: dict[PartitionKey, int] | None = None
    ) -> None:
        """Read these partitions from now on. ends: instead of those that the stop gives."""
        self._update_metadata()
        self.readers = {place: self._reader(place, at) for place, at in positions.items()}
        self.ends = ends or self._stop.offsets(self.cluster, positions)

    def refresh(self) -> None:
        """Fetch metadata, and drop the partitions of deleted topics."""
        self.cluster.persist(self.cluster.learn)
        self._update_metadata()

    def poll(self, wait_s: float = WAIT_S) -> bool:
        """Fetch once from every leader, waiting for a new one if need be; return whether there is more to read."""
        return self.cluster.persist(lambda: self._poll(wait_s))

    def _reader(self, place: PartitionKey, start: Position) -> BatchReader:
        if start.leader_epoch == NO_EPOCH:
            start = Position(start.offset, self._topology.epoch(*place))
        return BatchReader(TopicPartition(*place), self._codecs, start)

    def _poll(self, wait_s: float) -> bool:
        self._update_metadata()
        for reader in self.readers.values():
            self._validate(reader)
        unread = {
            place: one.position for place, one in self.readers.items() if one.position < self._end(place)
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
            if not all(self._deliver(at, data) for at, data in fetched):
                return False
        return True

    def _end(self, place: PartitionKey) -> int:
        return NO_END if self.ends is None else self.ends[place]

    def _find_ends(self) -> None:
        if self.ends is None:
            self.ends = self._stop.offsets(self.cluster, self.readers)

    def _update_metadata(self) -> None:
        known = self.cluster.topology
        if known is self._topology:
            return
        for name, partition in list(self.readers):
            if name not in known.topics or known.topic_id(name) != self._topology.topic_id(name):
                if name in self._required:
                    check(ErrorCode.UNKNOWN_TOPIC_ID, name, None)
                del self.readers[name, partition]
        self._topology = known

    def _validate(self, reader: BatchReader) -> None:
        """Ask a new leader where its log diverges from the records read."""
        place, epoch = reader.place, self._topology.epoch(*reader.place)
        if not reader.needs_validation(epoch) or (query := reader.query(epoch)).fetched.leader_epoch > epoch:
            return
        wire = self.cluster.node(self.cluster.leader(*place))
        (found,) = wire.call(epoch_request([query]), OffsetForLeaderEpochResponse).topics[0].partitions
        self._check(found.error_code, reader)
        if self.ends is not None:  # the log may now end before the offset that is waited for
            self.ends[place] = min(self.ends[place], offsets_at(self.cluster, [place], LATEST)[place])
        reader.validate(query, found)
        if reader.position < (offset := query.fetched.offset):
            click.echo(
                f"warning: {place} was truncated: back from offset {offset} to {reader.position}", err=True
            )

    def _fetch(
        self, node: int, places: list[PartitionKey], wait_s: float
    ) -> list[tuple[FetchPosition, PartitionData]]:
        wanted = [self.readers[place].wanted(self._topology) for place in places]
        limits = FetchLimits(PARTITION_BYTES, RESPONSE_BYTES, self.cluster.isolation, round(wait_s * 1000))
        answer = self.cluster.node(node).call(fetch_request(wanted, limits), FetchResponse)
        check(answer.error_code, ", ".join(dict.fromkeys(name for name, _ in places)), None)
        return fetch_results(wanted, answer)

    def _deliver(self, at: FetchPosition, data: PartitionData) -> bool:
        """Hand a partition's batches to the sink; return whether it wants more."""
        reader, end = self.readers[at.place], self._end(at.place)
        self._check(data.error_code, reader)
        if not data.records:
            return True
        self.readers[at.place] = self.readers.pop(at.place)
        taken, last = reader.position, None
        try:
            reader.add(data, at.leader_epoch)
            while last is None and (taken := reader.position) < end and reader.has_records:
                batch = reader.take_batch().between(taken, end)
                if batch.start < batch.end and (last := self._sink(batch)) is not None:
                    taken = last
        finally:  # also when the sink fails or is interrupted, because the position is then committed
            if (taken := min(taken, end)) < reader.next_fetch:
                reader.truncate(reader.at(taken))
        self._is_busy, self.last_read_s = True, time.monotonic()
        return last is None

    def _check(self, code: int, reader: BatchReader) -> None:
        if code in DELETED and reader.place.topic not in self._required:
            raise Unavailable(f"{reader.place.topic} is being created or deleted")
        check(code, f"{reader.place} at offset {reader.position}", None)
