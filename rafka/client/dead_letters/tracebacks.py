"""Stores and finds the exceptions for which a worker's jobs have become dead letters.

The broker writes a share group's letter, and an acknowledgement cannot carry text. Just before it gives a job up, the
worker therefore writes the exception to the topic `QUEUE.tracebacks`, which has one partition. The record has the
job's key, so that an erasure finds it. Its texts are in headers, which the console hides if the job has masked fields.
"""

from typing import Final, NamedTuple

from rafka.client.batches.writer import BatchWriter
from rafka.client.dead_letters.letters import (
    SHARE_PREFIX,
    TEXT_MAX,
    TRACEBACK_PREFIX,
    TRACEBACKS_SUFFIX,
    DeadLetter,
)
from rafka.client.dead_letters.reader import visit_letters
from rafka.client.errors import ClientError, NotAuthorized, NotThere
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.reports.records import offsets_at
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import PROBE_MS, Steps
from rafka.client.share.records import ShareRecord
from rafka.core.record.builder import Record
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import Headers

STACK_TRACE_MAX: Final = 4000
"""The length from which only the end of a stack trace is kept."""
CHUNK_OFFSETS: Final = 200
CHUNKS_MAX: Final = 25
"""How many chunks before a letter's time are searched, and how many are cached."""
LEAD_MS_MAX: Final = 600_000
"""How long before its letter a traceback can have been written."""
_DELIVERY: Final = ("group", "topic", "partition", "offset", "delivery.count")
"""The headers that name a delivery, in a letter and in its traceback."""
_NO_PRODUCER: Final = (-1, -1)
"""A repeated traceback does no harm, so it needs no producer id."""


class JobException(NamedTuple):
    """The exception of a failed job, as text."""

    type_name: str
    message: str
    stack_trace: str

    @property
    def summary(self) -> str:
        """The type and the message, as in the last line of a traceback."""
        return f"{self.type_name}: {self.message}" if self.message else self.type_name

    def shortened(self) -> "JobException":
        """Return the exception with texts that are short enough to store, and are valid Unicode."""
        texts = self.type_name[:TEXT_MAX], self.message[:TEXT_MAX], self.stack_trace[-STACK_TRACE_MAX:]
        return JobException(*(_encoded(text).decode() for text in texts))


def write_traceback(
    topology: Topology, queue: str, group: str, job: ShareRecord, exception: JobException, now_ms: int
) -> Steps[None]:
    """Append a job's exception beside the letters of `queue`. The topology must know the topic."""
    delivery = group, job.topic, job.partition, job.offset, job.delivery_count
    fields = {
        **dict(zip(_DELIVERY, map(str, delivery), strict=True)),
        "message": exception.message[:TEXT_MAX],
        "stacktrace": exception.stack_trace[-STACK_TRACE_MAX:],
    }
    headers = tuple((TRACEBACK_PREFIX + name, _encoded(text)) for name, text in fields.items())
    partition = TopicPartition(queue + TRACEBACKS_SUFFIX, 0)
    writer = BatchWriter(_NO_PRODUCER)
    batch = writer.build(partition, [Record(job.key, _encoded(exception.type_name), headers)], now_ms)
    outcome = (yield from writer.send(topology, {partition: batch}, PROBE_MS))[partition]
    if isinstance(outcome, ClientError):
        raise outcome


class _Stored(NamedTuple):
    timestamp: int
    exception: JobException


_Chunk = dict[tuple[bytes | None, ...], _Stored]
"""The tracebacks of consecutive offsets, by delivery."""


class TracebackFinder:
    """Finds the tracebacks of one queue's letters. Neighbouring letters share the chunks that it has read."""

    def __init__(self, queue: str, codecs: Codecs) -> None:
        self._partition = TopicPartition(queue + TRACEBACKS_SUFFIX, 0)
        self._codecs = codecs
        self._log: range | None = None
        """The topic's offsets, once they are known. It is empty if the topic is missing, or may not be read."""
        self._chunks: dict[int, _Chunk] = {}

    def exception_of(self, topology: Topology, letter: DeadLetter) -> Steps[JobException | None]:
        """Return the exception of the delivery that a letter reports, if a worker has stored it."""
        if letter.convention != SHARE_PREFIX:
            return None
        try:
            if self._log is None:
                self._log = (yield from offset_ranges(topology, self._partition.topic))[self._partition]
            return (yield from self._search(topology, letter, self._log)) if self._log else None
        except (NotAuthorized, NotThere):
            self._log = range(0)
            return None

    def _search(self, topology: Topology, letter: DeadLetter, log: range) -> Steps[JobException | None]:
        delivery = _delivery_in(letter.headers, SHARE_PREFIX)
        offset = (yield from offsets_at(topology, [self._partition], letter.timestamp))[self._partition]
        # The search goes back from one chunk after the letter's time, because the brokers' clocks differ a little.
        newest = (log.stop if offset < 0 else min(offset + CHUNK_OFFSETS, log.stop)) // CHUNK_OFFSETS
        for index in range(newest, max(newest - CHUNKS_MAX, log.start // CHUNK_OFFSETS - 1), -1):
            chunk = yield from self._chunk(topology, index, log)
            if (stored := chunk.get(delivery)) and abs(letter.timestamp - stored.timestamp) <= LEAD_MS_MAX:
                return stored.exception
            if any(other.timestamp < letter.timestamp - LEAD_MS_MAX for other in chunk.values()):
                break
        return None

    def _chunk(self, topology: Topology, index: int, log: range) -> Steps[_Chunk]:
        chunk = self._chunks.pop(index, None)
        if chunk is None:
            records: list[DeadLetter] = []
            offsets = range(max(index * CHUNK_OFFSETS, log.start), min((index + 1) * CHUNK_OFFSETS, log.stop))
            yield from visit_letters(topology, self._partition, offsets, self._codecs, records.append)
            chunk = {_delivery_in(record.headers, TRACEBACK_PREFIX): _stored(record) for record in records}
        self._chunks[index] = chunk
        if len(self._chunks) > CHUNKS_MAX:
            del self._chunks[next(iter(self._chunks))]  # the least recently used
        return chunk


def _delivery_in(headers: Headers, prefix: str) -> tuple[bytes | None, ...]:
    values = dict(headers)
    return tuple(values.get(prefix + name) for name in _DELIVERY)


def _stored(record: DeadLetter) -> _Stored:
    headers = dict(record.headers)
    type_name, message, stack_trace = (
        (data or b"").decode(errors="replace")
        for data in (
            record.value,
            *(headers.get(TRACEBACK_PREFIX + name) for name in ("message", "stacktrace")),
        )
    )
    return _Stored(record.timestamp, JobException(type_name, message, stack_trace).shortened())


def _encoded(text: str) -> bytes:
    return text.encode(errors="backslashreplace")
