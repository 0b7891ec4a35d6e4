"""The fast path of the native APPEND command: from the scanner to a `PlainProduce`, and from its offset to the OK
lines.

APPENDs that arrive together with the same *target* (partition and producer) form a *run* and share one batch,
unless the topic might refuse one and not the others. A connection's last run may also share its batch with other
connections (`shared_batches.py`). Command objects are created only if the node's response is unusual.

APPENDs with SEQUENCE share a batch only if the log expects the first of them next, so a retry goes alone. The log
cannot recognise a retry of a part of a batch, and refuses it as out of order; `AppendCommand` then finds its
offset.

A `PlainProduce` is the node's compact form of a Produce request for one topic, which `connection.has_plain` allows. A
*correlation* is the number that links a request to its response. A sequence of -1 means that an APPEND has no
SEQUENCE.
"""

from typing import Final

from rafka.core.config.log import LogConfig
from rafka.core.log.producers import SEQUENCES
from rafka.net.native.append_scanner import AppendScanner, ScannedAppend
from rafka.net.native.command_reader import CommandReader
from rafka.net.native.connection import NativeConnection
from rafka.net.native.scanned_records import ScannedRecord, batch_of
from rafka.net.native.shared_batches import SHARED_BYTES_MAX, SharedBatches, UnbatchedProduce
from rafka.speedups import hot

CUTS_MAX: Final = 8
"""How often an incomplete command is scanned again as more of it arrives.

Each scan starts from the command's beginning, so after that the `CommandReader` takes it, which reads each byte
once.
"""
_RECORD_OVERHEAD: Final = 24
_BATCH_OVERHEAD: Final = 128
"""The header, and what encryption adds."""


@hot
class PlainAppender:
    """The fast path of APPEND on one connection."""

    __slots__ = (
        "_connection", "_cuts", "_scanner", "_shared", "_time", "_time_digits", "_unbatched", "is_waiting", "runs",
    )  # fmt: skip

    def __init__(self, connection: NativeConnection, shared: SharedBatches) -> None:
        self.runs: dict[int, list[ScannedAppend]] = {}
        """By correlation, the APPENDs of each batch that the node has not answered."""
        self.is_waiting = False
        """Whether `take` has left an incomplete command, and waits for the rest of it."""
        self._connection = connection
        self._scanner = AppendScanner(connection)
        self._shared = shared
        self._unbatched: UnbatchedProduce | None = None
        """The produce that may still be waiting to share a batch with other connections."""
        self._cuts = 0
        self._time, self._time_digits = 0, b"0"

    @hot
    def take(self, reader: CommandReader, count_max: int, work_max: int) -> bool:
        """Start the APPENDs at the reader's position; return False if there is none.

        Each APPEND either extends the current run, or submits that run and begins the next. The last run is offered
        to other connections' batches, unless it has sequences, which belong to one producer's batch.
        """
        self.is_waiting = False
        self._scanner.wall_ms = self._connection.now.wall
        append = self._next(reader) if count_max > 0 and reader.work < work_max else None
        if append is None:
            return False
        self._stop_sharing()
        run, size = [append], _size_of(append)
        config: LogConfig | None = None
        while count_max > 1 and reader.work < work_max and (append := self._next(reader)) is not None:
            count_max -= 1
            size += _size_of(append)
            if size <= SHARED_BYTES_MAX and _follows(append, run[-1]):
                config = self._sharing_config(run[0]) if len(run) == 1 else config
                if config is not None and _fits(size, config) and self._is_faultless(append, config):
                    run.append(append)
                    continue
            self._submit(run)
            run, size = [append], _size_of(append)
        may_share = run[0].sequence < 0 and size <= SHARED_BYTES_MAX and self._connection.has_plain
        if may_share and not self._connection.is_old(_oldest_in(run)):
            self._share(run, size)
        else:
            self._submit(run)
        return True

    def forget(self) -> None:
        """Drop the cached target, and send the APPENDs that wait to share a batch.

        The session calls this at its end, and before any other command, which may change the client's id or its
        partition.
        """
        self._stop_sharing()
        self._scanner.target = None
        self._cuts = 0

    @hot
    def acknowledge(self, run: list[ScannedAppend], offset: int, stamped: int) -> None:
        """Complete the APPENDs of a batch that was committed at `offset`. `stamped` is the log append time, or -1."""
        connection = self._connection
        connection.appends -= len(run)
        if not connection.appends:
            self._unbatched = None
        connection.outcomes.appended += len(run)
        for append in run:
            record, last_offset = append.records[-1], offset + len(append.records) - 1
            time = record.time if stamped < 0 else stamped
            if time != self._time:  # many records have the same millisecond
                self._time, self._time_digits = time, b"%d" % time
            first_digits = b"%d" % offset
            last_digits = first_digits if last_offset == offset else b"%d" % last_offset
            connection.output.append(
                b"%b OK [APPENDED %b %b %b %b]\r\n"
                % (
                    append.tag,
                    first_digits,
                    last_digits,
                    self._time_digits,
                    record.hash_digits(last_offset, time),
                )
            )
            offset = last_offset + 1

    @hot
    def _next(self, reader: CommandReader) -> ScannedAppend | None:
        """Scan and consume the next APPEND; None if the input has no whole and usual one."""
        if reader.position == len(reader.buffer):
            return None
        append = self._scanner.scan(reader.buffer, reader.position, reader.bytes_max)
        if append is None:
            self._cuts += 1
            self.is_waiting = self._scanner.is_cut and self._cuts <= CUTS_MAX
            return None
        # Leave a tag that a background command already uses to the general parser, so that it is refused.
        standing = self._connection.standing
        if standing and append.tag.decode() in standing:
            return None
        self._cuts = 0
        reader.position += append.size
        # `work` limits a connection's share of one turn of the event loop. 128 bytes count as one parsed item.
        reader.work += 2 + 2 * len(append.records) + (append.size >> 7)
        return append

    @hot
    def _submit(self, run: list[ScannedAppend]) -> None:
        target = run[0].target
        batch = batch_of(_records_of(run), target.producer, target.epoch, run[0].sequence)
        self._connection.produce(target.head, target.index, batch, self._open(run), _oldest_in(run))

    @hot
    def _share(self, run: list[ScannedAppend], size: int) -> None:
        produce = self._unbatched = UnbatchedProduce()
        produce.conn = self._connection.conn
        produce.correlation = self._open(run)
        produce.head, produce.index = run[0].target.head, run[0].target.index
        produce.scanned, produce.size, produce.is_waiting = _records_of(run), size, True
        self._shared.add(produce)

    @hot
    def _stop_sharing(self) -> None:
        """Send the APPENDs that wait for other connections, before a later request can overtake them."""
        produce, self._unbatched = self._unbatched, None
        if produce is not None and produce.is_waiting:
            self._connection.requests.append(produce.alone())

    @hot
    def _open(self, run: list[ScannedAppend]) -> int:
        """Count the APPENDs of a produce as running, and return its correlation."""
        connection = self._connection
        connection.appends += len(run)
        connection.commands += len(run)
        connection.last_correlation += 1
        self.runs[connection.last_correlation] = run
        return connection.last_correlation

    @hot
    def _sharing_config(self, first: ScannedAppend) -> LogConfig | None:
        """Return the partition's settings if other APPENDs may join this one."""
        target = first.target
        partition = self._connection.hosted(target.head.topic, target.index)
        if partition is None:
            return None
        config = partition.log.config
        if not config.shares_batches:
            return None
        if target.producer >= 0:
            batches = partition.log.producers.batches_of(target.producer, target.epoch)
            # Each of the producer's recent batches is a first sequence, a last sequence and a base offset.
            if not batches or (batches[-1][1] + 1) % SEQUENCES != first.sequence:
                return None
        return config if self._is_faultless(first, config) else None

    @hot
    def _is_faultless(self, append: ScannedAppend, config: LogConfig) -> bool:
        """Return whether the topic will accept the APPEND's timestamps and keys, so that it cannot fail a shared
        batch.
        """
        for record in append.records:
            if record.time - self._scanner.wall_ms > config.message_timestamp_after_max_ms:
                return False
            if self._connection.is_old(record.time) and config.deletes_at_once(
                self._scanner.wall_ms - record.time
            ):
                return False
            if record.key is None and config.cleanup_compact:
                return False
        return True


@hot
def _oldest_in(run: list[ScannedAppend]) -> int:
    oldest_ms = run[0].records[0].time
    for append in run:
        for record in append.records:
            oldest_ms = min(oldest_ms, record.time)
    return oldest_ms


@hot
def _follows(append: ScannedAppend, last: ScannedAppend) -> bool:
    return append.target is last.target and (
        append.sequence < 0 or append.sequence == (last.sequence + len(last.records)) % SEQUENCES
    )


@hot
def _records_of(run: list[ScannedAppend]) -> list[ScannedRecord]:
    if len(run) == 1:
        return run[0].records
    records: list[ScannedRecord] = []
    for append in run:
        records += append.records
    return records


@hot
def _size_of(append: ScannedAppend) -> int:
    return append.size + _RECORD_OVERHEAD * len(append.records)


@hot
def _fits(size: int, config: LogConfig) -> bool:
    return size + _BATCH_OVERHEAD <= min(config.max_message_bytes, config.segment_bytes)
