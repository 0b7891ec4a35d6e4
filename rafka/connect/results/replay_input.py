"""Reads a sink's topics for a replay (`replay.py`), in an order in which each key's newest record comes last.

That is the order of the log, unless a topic has gained partitions and keys have *moved*: they have records in an old
partition and in a new one. Finding those keys takes a scan of the whole topic (`replay_order.py`). So a topic is only
scanned if a sample of its oldest records does not fit its partition count, or if a `rafka.moved` tombstone turns up,
with which a producer deletes a key from its old partition.
"""

import heapq
from collections.abc import Callable, Iterator, Mapping
from itertools import chain
from operator import attrgetter
from typing import Final

from rafka.client.batches.ranges import FETCH_BYTES
from rafka.client.batches.reader import records_at
from rafka.client.blocking.session import ClusterSession
from rafka.client.offsets import TopicPartition
from rafka.common.formats.table_header import MOVED_HEADER
from rafka.connect.connectors.sql.sink import UpsertSink
from rafka.connect.records import RecordOrigin
from rafka.connect.results.replay_order import ReplayOrder
from rafka.core.record.reader import RecordRow
from rafka.programs.continuity.partitioners import are_oldest_rows_in_place
from rafka.programs.results.reading import CommittedReader, stored_ranges

ALL_FETCHES_BYTES: Final = 16 << 20


class _UnexpectedMove(Exception):
    """A `rafka.moved` tombstone in a topic that has not been scanned."""

    def __init__(self, topic: str) -> None:
        self.topic = topic


class ReplayInput:
    """The partitions that a replay reads, and how far it has read each. `ranges` has the offsets of their logs."""

    def __init__(self, session: ClusterSession, ranges: Mapping[TopicPartition, range]) -> None:
        self._session = session
        self._ranges = ranges
        self.order = ReplayOrder(session)
        """The topics that were scanned, and the offsets in them that are replayed first or left out."""
        self._unsampled_topics = {partition.topic for partition in ranges}
        self._fetch_bytes = min(FETCH_BYTES, ALL_FETCHES_BYTES // len(ranges))
        self.readers = {
            partition: CommittedReader(session, partition, offsets.start, self._fetch_bytes)
            for partition, offsets in ranges.items()
        }

    def batches_in_log_order(self, ends: Mapping[TopicPartition, int]) -> Iterator[list[RecordOrigin]]:
        """Yield the unread records before `ends`, for a caller to which moved keys do not matter."""
        return _merged([_records_of(reader, ends[partition]) for partition, reader in self.readers.items()])

    def batches_in_key_order(
        self, ends: Mapping[TopicPartition, int], on_restart: Callable[[], None]
    ) -> Iterator[list[RecordOrigin]]:
        """Yield the unread records before `ends`, first those that moved keys have left in their old partitions.

        If moved keys turn up unexpectedly, all batches so far may have had the wrong order. `on_restart` must then
        discard their effects, and all partitions are read again from their beginning.
        """
        self._sample_topics()
        try:
            yield from _merged(
                [self._outdated(partition, ends[partition]) for partition in self.order.outdated]
            )
            yield from _merged([self._current(partition, ends[partition]) for partition in self.readers])
        except _UnexpectedMove as move:
            ends = {
                partition: max(ends[partition], reader.offset) for partition, reader in self.readers.items()
            }
            self._scan(move.topic)
            on_restart()
            for partition, reader in self.readers.items():
                reader.offset = self._ranges[partition].start
            yield from self.batches_in_key_order(ends, on_restart)

    def _sample_topics(self) -> None:
        """Look once at the oldest records of each topic, and scan the topic if they show that keys have moved."""
        while self._unsampled_topics:
            topic = self._unsampled_topics.pop()
            count = sum(partition.topic == topic for partition in self.readers)
            if count > 1 and not self._session.perform(are_oldest_rows_in_place, topic, count):
                self._scan(topic)

    def _scan(self, topic: str) -> None:
        ranges = stored_ranges(self._session, [topic])
        self.order.scan(
            topic, {partition: ranges[partition] for partition in ranges if partition in self.readers}
        )

    def _outdated(self, partition: TopicPartition, end: int) -> Iterator[RecordOrigin]:
        """Return the records of keys that have left this partition. The partition's own reader stays where it is."""
        reader = CommittedReader(self._session, partition, self.readers[partition].offset, self._fetch_bytes)
        outdated = self.order.outdated[partition]
        return (record for record in _records_of(reader, end) if record.offset in outdated)

    def _current(self, partition: TopicPartition, end: int) -> Iterator[RecordOrigin]:
        """Return the partition's other records, but for those of keys that have moved and were then deleted."""
        is_scanned = partition.topic in self.order.scanned_topics
        records = _records_of(self.readers[partition], end, expects_moves=is_scanned)
        if not is_scanned:
            return records
        outdated = self.order.outdated.get(partition, ())
        deleted = self.order.deleted.get(partition, ())
        return (
            record for record in records if record.offset not in outdated and record.offset not in deleted
        )


def _merged(partitions: list[Iterator[RecordOrigin]]) -> Iterator[list[RecordOrigin]]:
    """Merge the records of partitions by timestamp, into batches of the sink's size. The last may be empty."""
    # Only the time can order records that write the same row from different topics, or with different keys.
    polled = []
    size_bytes = 0
    records_max, bytes_max = UpsertSink.batch_records, UpsertSink.batch_bytes
    for record in heapq.merge(*partitions, key=attrgetter("timestamp")):
        polled.append(record)
        size_bytes += len(record.value or b"")
        if len(polled) >= records_max or size_bytes >= bytes_max:
            yield polled
            polled = []
            size_bytes = 0
    yield polled


def _records_of(reader: CommittedReader, end: int, *, expects_moves: bool = True) -> Iterator[RecordOrigin]:
    def records(rows: list[RecordRow]) -> list[RecordOrigin]:
        if not expects_moves and any(MOVED_HEADER in row[2] for row in rows if row[1] is None):
            raise _UnexpectedMove(reader.partition.topic)
        return records_at(reader.partition, rows)

    return chain.from_iterable(map(records, reader.batches(end)))
