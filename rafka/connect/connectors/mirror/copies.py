"""Writes the mirror's copies of partitions, exactly once and, where possible, at the original offsets.

A transaction marker would take up an offset, so the mirror writes without transactions. Instead it keeps one
producer id forever, and gives each batch the offset at which it must land as its sequence number. The broker's
idempotence check then refuses a batch at any other offset, whichever process sends it and however late.

Offsets differ after a gap in the original, such as one left by compaction or a transaction. A record whose offset
differs carries the original offset in a header. So the copy's last record says where to resume, and a binary search
translates any offset.

If the original does not start at offset 0, a new copy is first "padded" with empty records, which are then deleted.

If a built-in mirror moves the copies to another cluster, its promotion or failover appends a marker to each. The
marker takes up an offset, so a moved copy's offsets may also be ahead of the original's.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

import attrs

from rafka.client.batches.produce import SEQUENCES
from rafka.client.batches.writer import BatchWriter
from rafka.client.blocking import Admin
from rafka.client.errors import BrokerError, ClientError
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.offset_lookup import await_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.reports.records import fetch_batches, next_record
from rafka.client.script import Steps
from rafka.connect import FatalError, RecordOrigin, RetriableError
from rafka.connect.connectors.mirror.topics import lift_rules, make_room
from rafka.core.backoff import Backoff
from rafka.core.errors import ErrorCode
from rafka.core.record.builder import Record
from rafka.core.record.compression import CODEC_NAMES
from rafka.net.compression import Compression

T = TypeVar("T")
OFFSET_HEADER = "rafka.mirror.offset"
BATCH_BYTES = 256 << 10
RECORD_OVERHEAD_BYTES = 32
FILLER_MS = 1
"""The time of the empty records that take the offsets before a log's first, and are deleted at once."""
FILLER_BYTES = 12
"""The size of one such record in a batch, by which the number of records in a batch of padding is limited."""
PRODUCE_TIMEOUT_MS = 15_000
TOO_LARGE = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)
REFUSALS = (*TOO_LARGE, ErrorCode.INVALID_RECORD)
"""The errors with which a topic's current settings may refuse older records of the original."""
REFUSED_ATTEMPTS = 8
REFUSED_BACKOFF_S = Backoff(0.05, 6.4)
"""A changed setting takes a moment to reach the leader."""


@attrs.define
class PartitionCopy:
    """How far one partition has been copied."""

    place: TopicPartition
    """The partition of the copy, in the target cluster."""
    batch_bytes_max: int
    next: int = 0
    """The first offset of the original that has not been copied yet."""
    end: int = 0
    """The offset that the next record gets in the copy."""
    has_moved: bool = False
    """Whether a built-in mirror has written the copy, which may therefore have markers."""
    may_be_cut: bool = False
    """Whether a failover may have lost records that the checkpoint counts as copied."""


def _original_offset(record: Record) -> int:
    has_header = record.headers and record.headers[-1][0] == OFFSET_HEADER
    return int(record.headers[-1][1] or b"") if has_header else record.offset


def _foreign(partition: TopicPartition) -> FatalError:
    return FatalError(
        f"{partition} has records that this mirror did not write: delete that topic, exclude it, or set a prefix"
    )


class CopyWriter:
    """Appends to copies, and reads them back to resume and to translate offsets.

    The methods raise ClientError, and FatalError if a copy has records of another writer.
    """

    def __init__(self, admin: Admin, producer_id: int, compression: str, stopping: threading.Event) -> None:
        self._admin = admin
        self.producer_id = producer_id
        self._stopping = stopping
        self._codecs = Compression()
        self._writer = BatchWriter((producer_id, 0), CODEC_NAMES.index(compression), self._codecs)
        self._confirmed: set[TopicPartition] = set()
        self.loosened: dict[str, dict[str, str]] = {}
        """By topic, the settings that were relaxed so that a copy accepts its records. The caller removes the
        entries.
        """

    def check_own(self, place: TopicPartition) -> None:
        """Raise FatalError unless a partition has no records, or its last record is one of this mirror."""
        self._last_before_markers(place, self._offset(place, EARLIEST), self._offset(place, LATEST))

    def resume(self, copy: PartitionCopy, first: int, pad_max: int) -> None:
        """Advance a copy from its committed checkpoint to what its log really holds.

        `first` is the original's first offset. A new copy is padded up to it, unless it exceeds `pad_max`.
        """
        start = self._offset(copy.place, EARLIEST)
        end = self._offset(copy.place, LATEST)
        if copy.has_moved:
            last = self._last_before_markers(copy.place, start, end)
            is_empty = last is None
        else:
            # The last record is needed only if the copy is not empty and has grown since the checkpoint.
            last = self._last_record(copy.place, end) if end not in (start, copy.end) else None
            is_empty = start == end
        is_padding = last is not None and (last.key, last.value, last.timestamp) == (None, b"", FILLER_MS)
        if copy.end == 0 and (is_empty or is_padding):
            # The copy is new: it is empty, or has only the padding of an interrupted start.
            if end > first and not copy.has_moved:
                raise _foreign(copy.place)
            copy.next = min(end, first)
            copy.end = end
            if end < first <= pad_max:
                self._pad(copy, first)
            if is_padding or end < copy.end:
                self._admin.delete_records({copy.place: copy.end})
        elif copy.has_moved:
            # Unless the log was cut, a record that the checkpoint counts and the log lacks was deleted or erased.
            # Such a record must not be copied again.
            is_cut = copy.may_be_cut or end < copy.end
            if last is not None and (is_cut or last.offset >= copy.end):
                copy.next = _original_offset(last) + 1
            elif is_cut:
                copy.next = min(copy.next, start)
            copy.end = end
        elif last is not None:
            copy.next = _original_offset(last) + 1
            copy.end = end
        else:
            # Whatever was appended since the checkpoint has been deleted again. Each of those records stood for at
            # least one offset of the original, so resuming this far on skips nothing.
            copy.next = copy.next + end - copy.end
            copy.end = end

    def append(self, reads: Sequence[tuple[PartitionCopy, Sequence[RecordOrigin]]]) -> None:
        """Append the records that were read for each copy, and advance it."""
        ends = self._admin.list_offsets({copy.place: LATEST for copy, _ in reads})
        for copy, _ in reads:
            if ends[copy.place].offset != copy.end:
                raise RetriableError(f"{copy.place} has changed unexpectedly")
        queues = [(copy, _chunks(copy, records)) for copy, records in reads]
        while next_chunks := [(copy, chunk) for copy, chunks in queues if (chunk := next(chunks, None))]:
            self._write(next_chunks)
        for copy, records in reads:
            copy.next = records[-1].offset + 1
            self._confirm(copy)

    def translate(self, copy: PartitionCopy, offset: int) -> int:
        """Translate an offset of the original into the offset from which a consumer should read the copy."""
        if offset >= copy.next:
            return copy.end
        # This is the answer, unless there is a gap or a marker after that offset.
        guess = offset - (copy.next - copy.end)
        # Without markers, the copy's offsets lag by at most `copy.next - copy.end`, which bounds the search.
        low, high = (0, copy.end) if copy.has_moved else (max(0, guess), min(offset, copy.end))
        if low < high:
            low = min(max(low, self._offset(copy.place, EARLIEST)), high)
        while low < high:
            probe = next((near for near in (guess, guess - 1) if low <= near < high), (low + high) // 2)
            record = self._record_from(copy.place, probe)
            if record is None or _original_offset(record) >= offset:
                high = probe
            else:
                low = record.offset + 1
        return low

    def _confirm(self, copy: PartitionCopy) -> None:
        """Check this writer's first append to a copy by reading it back.

        A delayed batch of the previous worker with the same length may have landed instead, and looks like success.
        """
        if copy.place not in self._confirmed:
            last = self._record_from(copy.place, copy.end - 1)
            if last is not None and _original_offset(last) + 1 != copy.next:
                raise RetriableError(f"{copy.place} has changed unexpectedly")
            self._confirmed.add(copy.place)

    def _pad(self, copy: PartitionCopy, first: int) -> None:
        count_max = max(1, min(copy.batch_bytes_max // 2, BATCH_BYTES) // FILLER_BYTES)
        while copy.end < first:
            if self._stopping.is_set():
                raise RetriableError(f"stopped while advancing {copy.place}")
            self._write([(copy, [b""] * min(count_max, first - copy.end))])
        copy.next = copy.end

    def _write(self, chunks: Sequence[tuple[PartitionCopy, Sequence[Record] | Sequence[bytes]]]) -> None:
        """Write one batch to each copy. If a topic's settings refuse a batch, relax them and try again."""
        batches = {}
        for copy, records in chunks:
            self._writer.seek(copy.place, copy.end)
            batches[copy.place] = self._writer.build(copy.place, records, FILLER_MS)

        def send(topology: Topology) -> Steps[dict[TopicPartition, int | ClientError]]:
            outcomes = yield from self._writer.send(topology, batches, PRODUCE_TIMEOUT_MS)
            for outcome in outcomes.values():
                if isinstance(outcome, ClientError) and getattr(outcome, "code", None) not in REFUSALS:
                    raise outcome  # a repetition of the stored batches gets the same offsets
            return outcomes

        outcomes: dict[TopicPartition, int | ClientError] = {}
        for attempt in range(REFUSED_ATTEMPTS):
            outcomes = self._perform(list(batches), send)
            for copy, records in chunks:
                if isinstance(offset := outcomes.get(copy.place), int):
                    if offset != copy.end:
                        raise _foreign(copy.place)
                    copy.end += len(records)
                    del batches[copy.place]
            if not batches:
                return
            for partition, batch in batches.items():
                self._loosen(partition.topic, outcomes[partition], len(batch))
            if self._stopping.wait(REFUSED_BACKOFF_S.pause(attempt)):
                raise RetriableError("stopped while a copy refused its records")
        partition = next(iter(batches))
        raise FatalError(
            f"{partition} refuses the original's records ({outcomes[partition]}): exclude that topic"
        )

    def _loosen(self, topic: str, refusal: object, size_bytes: int) -> None:
        """Relax the topic settings that made the broker refuse a batch: its size limits, or its rules for records."""
        assert isinstance(refusal, BrokerError)
        is_large = refusal.code in TOO_LARGE
        changes = make_room(self._admin, topic, size_bytes) if is_large else lift_rules(self._admin, topic)
        if changes:
            self.loosened.setdefault(topic, {}).update(changes)

    def _last_record(self, partition: TopicPartition, end: int) -> Record | None:
        """Return the record before offset `end`. Raises FatalError if this mirror did not write it."""
        batches = self._perform([partition], lambda topology: fetch_batches(topology, partition, end - 1, 1))
        for batch in batches[:1]:
            header = batch.header
            if (header.producer_id, header.base_sequence) != (
                self.producer_id,
                header.base_offset % SEQUENCES,
            ):
                raise _foreign(partition)
            for row in batch.rows(self._codecs, end - 1, end):
                return Record(*row)
        return None

    def _last_before_markers(self, partition: TopicPartition, start: int, end: int) -> Record | None:
        """Like `_last_record`, for a log from `start` to `end` that may end with markers or erased records."""
        low = start
        high = end
        step = 1
        while low < high:  # search backwards in growing steps, and by bisection once a record is known
            probe = max(high - step, (low + high) // 2)
            record = self._record_from(partition, probe)
            if record is None:
                high = probe
                step = 2 * step
            else:
                low = record.offset + 1
        return self._last_record(partition, low) if low > start else None

    def _record_from(self, partition: TopicPartition, offset: int) -> Record | None:
        row = self._perform(
            [partition], lambda topology: next_record(topology, partition, offset, self._codecs)
        )
        return None if row is None else Record(*row)

    def _offset(self, partition: TopicPartition, timestamp: int) -> int:
        return self._admin.list_offsets({partition: timestamp})[partition].offset

    def _perform(self, partitions: Sequence[TopicPartition], script: Callable[[Topology], Steps[T]]) -> T:
        def attempt(cluster: NetworkClient) -> Steps[T]:
            yield from await_metadata(cluster, {partition.topic for partition in partitions})
            try:
                return (yield from script(cluster.topology))
            except ClientError:
                cluster.refresh()
                raise

        return self._admin.perform(attempt, f"mirroring to {partitions[0]}")


def _chunks(copy: PartitionCopy, reads: Sequence[RecordOrigin]) -> Iterator[list[Record]]:
    """Yield the records of each batch. They fit the topic's limit even if they do not compress."""
    chunk: list[Record] = []
    size = 0
    size_max = min(BATCH_BYTES, copy.batch_bytes_max // 2)
    for offset, original in enumerate(reads, copy.end):
        headers = original.headers
        while headers and headers[-1][0] == OFFSET_HEADER:  # the original is a copy itself
            headers = headers[:-1]
        if original.offset != offset:
            headers = (*headers, (OFFSET_HEADER, b"%d" % original.offset))
        needed = RECORD_OVERHEAD_BYTES + len(original.key or b"") + len(original.value or b"")
        needed += sum(len(name) + len(content or b"") + 4 for name, content in headers)
        if chunk and size + needed > size_max:
            yield chunk
            chunk = []
            size = 0
        chunk.append(Record(original.key, original.value, headers, original.timestamp))
        size += needed
    yield chunk
