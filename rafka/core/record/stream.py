"""The broker's reader of records: it goes through a batch of any size in bounded steps and bounded memory.

Produce validation, compaction and lookups by time share it. Their work is a `CpuSteps` generator, which yields the
estimated CPU time of each step in nanoseconds, so that the caller can let the event loop serve other clients in
between. The estimates are constants, because the core reads no clock.

A batch is decompressed in *pieces*, and each piece is parsed in *runs* of about RUN_ITEMS *items*, where an item is
a record or a record header. Memory holds one piece or one record, whichever is larger, and the whole batch only up
to CACHE_BYTES. A record is readable if Kafka's `DefaultRecord` can read it; `builder.py` has the layout.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from typing import TypeAlias, TypeVar

from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.compression import NONE, PIECE_BYTES, Codecs, TooLarge
from rafka.core.record.varint import read_varint
from rafka.core.script import Script
from rafka.core.shape import value
from rafka.core.types import Buffer
from rafka.core.work_costs import LARGE_STEP_NS

T = TypeVar("T")
CpuSteps: TypeAlias = Generator[int, None, T]

PIECE_NS = 20_000
"""The estimated fixed cost of one piece."""
ITEM_NS = 1_500
"""The estimated cost of a record, and of a record header."""
DECOMPRESSED_BYTE_NS = 2
COMPRESSED_BYTE_NS = 15

RUN_ITEMS = 512
HEADERS_MAX = 1 << 16
"""The most headers that one record may have."""
CACHE_BYTES = 8 << 20
"""A batch up to this size is kept in memory, so that a second pass need not decompress and parse it again."""
LAYOUT_BYTES = 200
"""The memory that one RecordLayout takes."""
VARINT_BYTES_MAX = 5
WAIT = -1
"""Yielded instead of a cost by steps that cannot go on until they are woken."""

RecordLayout = tuple[int, int, int, int, int, bytes | None, bool]
"""One record: its start, the position after its timestamp delta, its end; timestamp delta, offset delta; its key, and
whether it is a tombstone."""
RecordRun = tuple[bytes, list[RecordLayout], int]
"""Decompressed data, some whole records in it (possibly none), and the estimated cost of finding them."""


@value
class Bounds:
    """The largest decompressed size of a batch, and of one record in it."""

    batch_bytes: int
    record_bytes: int

    @property
    def items(self) -> int:
        """The largest number of records and headers together, which bounds the CPU time for a batch."""
        return self.batch_bytes // 32


STORED = Bounds(batch_bytes=1 << 62, record_bytes=256 << 20)
"""The bounds for a batch that is in a log already."""


class RecordStream:
    """The records of one batch whose CRC was checked. Every iteration starts at the first record.

    An iteration raises CorruptRecord if the records are unreadable, and TooLarge if they exceed the bounds.
    """

    __slots__ = ("_body", "_bounds", "_cache", "_codecs", "_header", "_topic")

    def __init__(
        self, batch: memoryview, header: Header, codecs: Codecs, bounds: Bounds = STORED, topic: str = ""
    ) -> None:
        self._body = batch[HEADER_BYTES : header.size_bytes]
        self._header = header
        self._codecs = codecs
        self._bounds = bounds
        self._topic = topic
        self._cache: list[RecordRun] | None = None

    def __iter__(self) -> Iterator[RecordRun]:
        return self._runs() if self._cache is None else iter(self._cache)

    def data(self) -> Iterable[Buffer]:
        """Return the decompressed bytes in pieces, without parsing them."""
        if self._header.codec == NONE or not self._header.count:
            return (self._body,)
        if self._cache is not None:
            return [memoryview(data)[records[0][0] : records[-1][2]] for data, records, _ in self._cache]
        limit = self._bounds.record_bytes
        return self._codecs.decompress_pieces(self._header.codec, self._body, limit, self._topic)

    def _runs(self) -> Iterator[RecordRun]:
        """Decompress and parse the batch, and yield each run with its cost."""
        count, is_compressed = self._header.count, self._header.codec != NONE
        cache: list[RecordRun] = []
        pending: list[Buffer] = []
        record_count = item_count = total_bytes = pending_bytes = needed_bytes = 0
        fits_cache = True
        for piece in self.data():
            pending.append(piece)
            total_bytes, pending_bytes = total_bytes + len(piece), pending_bytes + len(piece)
            cost = PIECE_NS + (len(piece) * DECOMPRESSED_BYTE_NS if is_compressed else len(piece) >> 3)
            if is_compressed:
                self._check_size(total_bytes, min(pending_bytes, needed_bytes))
            # The next record is still incomplete. The empty run lets the caller account for the decompression.
            if pending_bytes < needed_bytes:
                yield b"", [], cost
                continue
            data, position, needed_bytes = b"".join(pending), 0, 0
            pending.clear()
            while not needed_bytes:
                records, position, needed_bytes, items = _next_run(data, position)
                record_count, item_count = record_count + len(records), item_count + items
                if item_count > self._bounds.items:
                    raise TooLarge(
                        position, f"the batch has more than {self._bounds.items} records and headers"
                    )
                if record_count > count:
                    raise CorruptRecord(
                        position, f"the batch has more than the {count} records in its header"
                    )
                fits_cache = total_bytes + record_count * LAYOUT_BYTES <= CACHE_BYTES
                if fits_cache and records:
                    # A pass over the cache is counted at a quarter of the cost of parsing.
                    cache.append((data, records, items * ITEM_NS >> 2))
                yield data, records, cost + items * ITEM_NS
                cost = 0
            if pending_bytes := len(data) - position:
                pending.append(data[position:])
        if pending_bytes or record_count < count:
            raise CorruptRecord(
                total_bytes, f"expected {count} records, found {record_count} and {pending_bytes} more bytes"
            )
        self._cache = cache if fits_cache else None

    def _check_size(self, batch_bytes: int, record_bytes: int) -> None:
        if batch_bytes > self._bounds.batch_bytes:
            raise TooLarge(0, f"the batch decompresses to more than {self._bounds.batch_bytes} bytes")
        if record_bytes > self._bounds.record_bytes:
            raise TooLarge(0, f"a record decompresses to more than {self._bounds.record_bytes} bytes")


def compressed(
    source: Callable[[], Iterable[Buffer]],
    codec: int,
    codecs: Codecs,
    limit: int,
    level: int | None = None,
    topic: str = "",
    why: str = "the batch is too large after compression",
) -> CpuSteps[bytes]:
    """Compress the pieces that `source` returns. Raises TooLarge with `why` if the result exceeds `limit` bytes.

    A large source is read twice, because a zstd frame states its size first and some clients depend on that.
    """
    cache: list[Buffer] = []
    size = 0
    for index, piece in enumerate(source()):
        size += len(piece)
        if size <= CACHE_BYTES:
            cache.append(piece)
        yield PIECE_NS if index == 0 else RUN_ITEMS * ITEM_NS  # a source may parse a run for each piece
    if codec != NONE and size <= PIECE_BYTES:
        output: Iterable[Buffer] = (codecs.compress(codec, b"".join(cache), level, topic),)
    else:
        pieces = _sliced(cache if size <= CACHE_BYTES else source())
        output = pieces if codec == NONE else codecs.compress_pieces(codec, pieces, size, level, topic)
    parts: list[Buffer] = []
    for part in output:
        limit -= len(part)
        if limit < 0:
            raise TooLarge(0, why)
        parts.append(part)
        yield min(size, PIECE_BYTES) * COMPRESSED_BYTE_NS
    return b"".join(parts)


def finish(steps: CpuSteps[T]) -> T:
    """Run all steps at once and return the result."""
    while True:
        try:
            next(steps)
        except StopIteration as stop:
            result: T = stop.value
            return result


def _sliced(pieces: Iterable[Buffer]) -> Iterator[Buffer]:
    """Cut large pieces. Empty pieces are passed on, because each one ends a step."""
    for piece in pieces:
        for start in range(0, len(piece) or 1, PIECE_BYTES):
            yield memoryview(piece)[start : start + PIECE_BYTES]


def _next_run(data: bytes, start: int) -> tuple[list[RecordLayout], int, int, int]:
    try:
        return _parse(data, start)
    except IndexError as error:
        raise CorruptRecord(start, "a field is longer than its record") from error


def _parse(data: bytes, start: int) -> tuple[list[RecordLayout], int, int, int]:
    """Parse one run of whole records from `start` on. Short varints are read inline, which halves the cost.

    The result has four parts:

    - the records;
    - the position after them;
    - the least size of the next record, if `data` ends inside or before it, and 0 if the run is full;
    - the number of records and headers.

    `raw` is a varint whose zigzag encoding is not undone: the lowest bit is the sign, and `raw >> 1` is a length.
    """
    records: list[RecordLayout] = []
    size, items = len(data), 0
    while items < RUN_ITEMS:
        if size - start < VARINT_BYTES_MAX:  # shorter than any record
            return records, start, VARINT_BYTES_MAX, items
        # The length of the record.
        if (raw := data[start]) < 0x80:
            position = start + 1
        elif (second := data[start + 1]) < 0x80:
            raw, position = raw - 0x80 + (second << 7), start + 2
        else:
            raw, position = _raw(data, start)
        if raw & 1:
            raise CorruptRecord(start, "a record has a negative length")
        end = position + (raw >> 1)
        if end > size:
            return records, start, end - start, items
        if (raw := data[position + 1]) < 0x80:  # after the attributes
            time_delta, after_time = (raw >> 1) ^ -(raw & 1), position + 2
        else:
            time_delta, after_time = read_varint(data, position + 1)
        # The offset delta.
        if (raw := data[after_time]) < 0x80:
            position = after_time + 1
        elif (second := data[after_time + 1]) < 0x80:
            raw, position = raw - 0x80 + (second << 7), after_time + 2
        else:
            raw, position = _raw(data, after_time)
        offset_delta = (raw >> 1) ^ -(raw & 1)
        # The key. A negative length means null.
        if (raw := data[position]) < 0x80:
            position += 1
        else:
            raw, position = _raw(data, position)
        key = None if raw & 1 else data[position : (position := position + (raw >> 1))]
        # The value, which is skipped.
        if (raw := data[position]) < 0x80:
            position += 1
        elif (second := data[position + 1]) < 0x80:
            raw, position = raw - 0x80 + (second << 7), position + 2
        else:
            raw, position = _raw(data, position)
        if not (is_tombstone := raw & 1 == 1):
            position += raw >> 1
        # Usually one byte is left, a header count of 0.
        if data[position] or position + 1 != end:
            items += _count_headers(data, position, end)
        records.append((start, after_time, end, time_delta, offset_delta, key, is_tombstone))
        start, items = end, items + 1
    return records, start, 0, items


def _count_headers(data: bytes, position: int, end: int) -> int:
    """Check that the headers at `position` fill the rest of their record, and count them."""
    raw, position = _raw(data, position)
    count = raw >> 1
    if raw & 1 or count > end - position:
        raise CorruptRecord(position, "a record has an impossible number of headers")
    if count > HEADERS_MAX:
        raise TooLarge(position, f"a record has more than {HEADERS_MAX} headers")
    for _ in range(count):
        raw, position = _raw(data, position)
        if raw & 1:
            raise CorruptRecord(position, "a record header has no key")
        raw, position = _raw(data, position + (raw >> 1))
        if not raw & 1:
            position += raw >> 1
    if position != end:
        raise CorruptRecord(position, "the length of a record does not match its fields")
    return count


def _raw(data: bytes, position: int) -> tuple[int, int]:
    """Read a 32-bit varint without undoing its zigzag: the lowest bit is the sign."""
    raw = 0
    for shift in (0, 7, 14, 21, 28):
        byte = data[position]
        raw, position = raw | (byte & 0x7F) << shift, position + 1
        if byte < 0x80:
            return raw, position
    raise CorruptRecord(position, f"a varint is longer than {VARINT_BYTES_MAX} bytes")


class CpuBudget:
    """A meter of estimated CPU time, which spreads one long computation over several turns of the event loop."""

    __slots__ = ("_spent_ns",)

    def __init__(self) -> None:
        self._spent_ns = 0

    def run(self, steps: CpuSteps[T], pause: Callable[[], Script[object]]) -> Script[T]:
        """Run `steps`. After every LARGE_STEP_NS run `pause`: a small read, which is answered in a later turn."""
        while True:
            try:
                self._spent_ns += next(steps)
            except StopIteration as stop:
                result: T = stop.value
                return result
            if self._spent_ns > LARGE_STEP_NS:
                self._spent_ns = 0
                yield from pause()
