"""The consumer of the command line: positions in partitions, and one fetch per leader in each poll.

A position carries the leader epoch of the last record read. Fetches name the leader's epoch, so every election is
noticed, and the new leader is asked where the position's epoch ended. After an unclean election that is before the
position, and reading resumes there instead of skipping the rewritten offsets (KIP-320).
"""

import time
from collections import defaultdict
from collections.abc import Callable, Container, Iterator, Mapping
from typing import NamedTuple

import click

from rafka.cli.network.errors import Unavailable, check
from rafka.cli.network.offsets import NO_EPOCH, PartitionKey, by_leader
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.records.bounds import StopCondition, offsets_at
from rafka.client.offsets import CONSUMER, LATEST, Position
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.api.offset_for_leader_epoch_request import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from rafka.core.api.offset_for_leader_epoch_response import OffsetForLeaderEpochResponse
from rafka.core.errors import ErrorCode
from rafka.core.record import batch
from rafka.core.record.compression import Codecs
from rafka.core.record.isolation import BatchFilter
from rafka.core.record.reader import RecordRow, rows_of
from rafka.core.types import Uuid
from rafka.net.compression import Compression

PARTITION_BYTES = 1 << 20
RESPONSE_BYTES = 16 << 20
NO_END = 1 << 63
WAIT_S = 0.5
"""The longest that a poll waits for records."""
DELETED = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)


class Fetched(NamedTuple):
    """A checked batch, of which the offsets from `start` up to `end` are wanted."""

    place: PartitionKey
    data: memoryview
    header: batch.Header
    start: int
    end: int
    codecs: Codecs

    @property
    def is_whole(self) -> bool:
        """Whether all of its records are wanted."""
        return self.start <= self.header.base_offset and self.header.last_offset < self.end

    def rows(self) -> list[RecordRow]:
        """Return the wanted records. Raises CorruptRecord."""
        rows = rows_of(self.data, self.codecs)
        return rows if self.is_whole else [row for row in rows if self.start <= row[4] < self.end]


Sink = Callable[[Fetched], int | None]
"""Takes a batch. To end the reading it returns the offset after the last record that it took."""


class ConsoleConsumer:
    """Reads assigned partitions into a sink. All methods raise RafkaError.

    required: the topics whose deletion is an error; any other is dropped.
    positions: advanced after the sink has returned. A partition that had records moves to the back, so that a busy
    one cannot starve the others. ends: where reading stops; None while it has no end.
    """

    def __init__(
        self, cluster: ConnectionPool, sink: Sink, stop: StopCondition, required: Container[str]
    ) -> None:
        self.cluster = cluster
        self.positions: dict[PartitionKey, Position] = {}
        self.ends: dict[PartitionKey, int] | None = None
        self.last_read_s = time.monotonic()
        self._sink = sink
        self._stop = stop
        self._required = required
        self._codecs = Compression()
        self._metadata: MetadataResponse | None = None
        self._topic_ids: dict[str, Uuid] = {}
        self._leader_epochs: dict[PartitionKey, int] = {}
        self._validated: dict[PartitionKey, int] = {}
        self._is_busy = True

    def assign(
        self, positions: Mapping[PartitionKey, Position], ends: dict[PartitionKey, int] | None = None
    ) -> None:
        """Read these partitions from now on. ends: instead of those that the stop gives."""
        self._update_metadata()
        self._topic_ids = {name: self.cluster.topics[name].topic_id for name, _ in positions}
        self._validated.clear()
        self.positions = {
            place: Position(offset, self._leader_epochs.get(place, NO_EPOCH) if epoch == NO_EPOCH else epoch)
            for place, (offset, epoch) in positions.items()
        }
        self.ends = ends or self._stop.offsets(self.cluster, positions)

    def refresh(self) -> None:
        """Fetch metadata, and drop the partitions of deleted topics."""
        self.cluster.persist(self.cluster.learn)
        self._update_metadata()

    def poll(self, wait_s: float = WAIT_S) -> bool:
        """Fetch once from every leader, waiting for a new one if need be; return whether there is more to read."""
        return self.cluster.persist(lambda: self._poll(wait_s))

    def _poll(self, wait_s: float) -> bool:
        self._update_metadata()
        for place in self.positions:
            self._validate(place)
        unread = {place: at.offset for place, at in self.positions.items() if at.offset < self._end(place)}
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
            if not all(self._deliver(place, data) for place, data in fetched):
                return False
        return True

    def _end(self, place: PartitionKey) -> int:
        return NO_END if self.ends is None else self.ends[place]

    def _find_ends(self) -> None:
        if self.ends is None:
            self.ends = self._stop.offsets(self.cluster, self.positions)

    def _update_metadata(self) -> None:
        if self._metadata is self.cluster.described:
            return
        self._metadata = self.cluster.described
        self._leader_epochs = {
            (topic.name or "", one.partition_index): one.leader_epoch
            for topic in self._metadata.topics
            for one in topic.partitions
        }
        for name, partition in list(self.positions):
            known = self.cluster.topics.get(name)
            if known is None or known.topic_id != self._topic_ids[name]:
                if name in self._required:
                    check(ErrorCode.UNKNOWN_TOPIC_ID, name, None)
                del self.positions[name, partition]

    def _validate(self, place: PartitionKey) -> None:
        """Move a position back to where the leader's log diverges from the records read, once per leader epoch."""
        (name, partition), (offset, epoch) = place, self.positions[place]
        current = self._leader_epochs.get(place, NO_EPOCH)
        if NO_EPOCH < epoch < current and self._validated.get(place) != current:
            asked = OffsetForLeaderPartition(
                partition=partition, current_leader_epoch=current, leader_epoch=epoch
            )
            topic = OffsetForLeaderTopic(topic=name, partitions=[asked])
            request = OffsetForLeaderEpochRequest(replica_id=CONSUMER, topics=[topic])
            wire = self.cluster.node(self.cluster.leader(name, partition))
            (found,) = wire.call(request, OffsetForLeaderEpochResponse).topics[0].partitions
            self._check(found.error_code, place)
            if 0 <= found.end_offset < offset:
                click.echo(
                    f"warning: {name}-{partition} was truncated: back from offset {offset} to {found.end_offset}",
                    err=True,
                )
                self.positions[place] = Position(found.end_offset, found.leader_epoch)
            if self.ends is not None:  # the log may now end before the offset that is waited for
                self.ends[place] = min(self.ends[place], offsets_at(self.cluster, [place], LATEST)[place])
        self._validated[place] = current

    def _fetch(
        self, node: int, places: list[PartitionKey], wait_s: float
    ) -> list[tuple[PartitionKey, PartitionData]]:
        asked: dict[str, list[FetchPartition]] = defaultdict(list)
        for place in places:
            one = FetchPartition(
                partition=place[1],
                current_leader_epoch=self._validated[place],
                fetch_offset=self.positions[place].offset,
                partition_max_bytes=PARTITION_BYTES,
            )
            asked[place[0]].append(one)
        topics = [
            FetchTopic(topic=name, topic_id=self._topic_ids[name], partitions=asked[name]) for name in asked
        ]
        request = FetchRequest(
            max_wait_ms=round(wait_s * 1000),
            min_bytes=1,
            max_bytes=RESPONSE_BYTES,
            isolation_level=self.cluster.isolation,
            topics=topics,
        )
        answer = self.cluster.node(node).call(request, FetchResponse)
        check(answer.error_code, ", ".join(asked), None)
        names = {topic.topic_id: topic.topic for topic in topics}
        return [
            ((topic.topic or names[topic.topic_id], data.partition_index), data)
            for topic in answer.responses
            for data in topic.partitions
        ]

    def _deliver(self, place: PartitionKey, data: PartitionData) -> bool:
        """Hand a partition's batches to the sink; return whether it wants more."""
        self._check(data.error_code, place)
        if not data.records:
            return True
        assert isinstance(data.records, bytes | bytearray | memoryview)
        self.positions[place] = self.positions.pop(place)
        batches = BatchFilter(data.aborted_transactions)
        for view, header in whole_batches(memoryview(data.records)):
            start, end = self.positions[place].offset, min(header.last_offset + 1, self._end(place))
            is_hidden = batches.skips(header)
            if start < end:
                last = (
                    None if is_hidden else self._sink(Fetched(place, view, header, start, end, self._codecs))
                )
                self.positions[place] = Position(end if last is None else last, header.leader_epoch)
                if last is not None:
                    return False
        self._is_busy, self.last_read_s = True, time.monotonic()
        return True

    def _check(self, code: int, place: PartitionKey) -> None:
        if code in DELETED and place[0] not in self._required:
            raise Unavailable(f"{place[0]} is being created or deleted")
        check(code, f"{place[0]}-{place[1]} at offset {self.positions[place].offset}", None)


def whole_batches(data: memoryview) -> Iterator[batch.Batch]:
    """Yield the batches of a response, whose last may be cut off (KIP-74). Raises CorruptRecord at a damaged one."""
    while len(data) >= batch.LENGTH_OVERHEAD and (size := batch.size_at(data, 0)[1]) <= len(data):
        yield data[:size], batch.check(data)
        data = data[size:]
