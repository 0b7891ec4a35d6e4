"""The consumer's state of one partition: position, buffered records and leader epochs."""

from collections import deque
from collections.abc import Iterable

from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import Position, TopicPartition
from rafka.core.record.builder import Record
from rafka.core.shape import field, mutable, value
from rafka.core.types import MonoNs, Now


@value
class ConsumerRecord:
    """A record that was read. timestamp: ms; key, value: None where they are null."""

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]


@mutable
class AssignedPartition:
    """The consumer's state of one partition.

    position: the offset of the next record for the application, None while unknown; safe: the offset that may be
    committed, set by the following poll; next_fetch: the next fetch offset. version: counts seeks, to detect stale
    responses. reset: the timestamp (or EARLIEST, LATEST) to look up; None for the committed offset, or else
    `auto_offset_reset`.
    """

    place: TopicPartition
    position: int | None = None
    safe: int | None = None
    next_fetch: int | None = None
    records: deque[Record] = field(factory=deque)
    version: int = 0
    reset: int | None = None
    ignores_committed: bool = False
    """Whether the look-up skips the committed offset, after a seek or an offset out of range."""
    fallback: Position | None = None
    """The position to take instead of `auto_offset_reset` if the group has no offset."""
    is_paused: bool = False
    retry_at: MonoNs = MonoNs(0)
    failures: int = 0
    high_watermark: int = -1
    """The high watermark of the last fetch response; -1 before the first."""
    epochs: list[tuple[int, int]] = field(factory=list)
    """First offset and leader epoch of each run of records fetched since the last seek: one per leader."""
    validated_epoch: int = -1
    """The epoch of the last leader whose log is known to match up to `next_fetch`."""

    def at(self, offset: int) -> Position:
        """Return an offset with the leader epoch of the record before it, if that record was fetched."""
        if self.next_fetch is not None and offset <= self.next_fetch:
            for first, epoch in reversed(self.epochs):
                if first < offset:
                    return Position(offset, epoch)
        return Position(offset)

    def needs_validation(self, leader_epoch: int) -> bool:
        """Return whether the leader of this epoch may lack records that were fetched."""
        if leader_epoch in (self.validated_epoch, -1) or not self.epochs:
            return False
        return self.epochs[-1][1] not in (leader_epoch, -1)

    def truncate(self, end: Position) -> None:
        """Drop everything that was fetched from an offset on, and fetch it again."""
        assert self.position is not None
        assert self.safe is not None
        while self.records and self.records[-1].offset >= end.offset:
            self.records.pop()
        self.epochs = [run for run in self.epochs if run[0] < end.offset - 1]
        self.epochs.append((end.offset - 1, end.leader_epoch))
        self.next_fetch = end.offset
        self.position = min(self.position, end.offset)
        self.safe = min(self.safe, end.offset)

    def seek_to_offset(self, offset: int, leader_epoch: int = -1) -> None:
        """Set the position. leader_epoch: that of the record before it."""
        self.epochs = [(offset - 1, leader_epoch)]
        self.validated_epoch = -1
        self.version += 1
        self.records.clear()
        self.position = self.safe = self.next_fetch = offset
        self.reset = None

    def clear_position(self, reset: int | None, *, ignores_committed: bool) -> None:
        """Clear the position until a look-up finds a new one."""
        self.version += 1
        self.records.clear()
        self.position = self.safe = self.next_fetch = None
        self.epochs.clear()
        self.reset = reset
        self.fallback = None
        self.ignores_committed = ignores_committed

    def failed(self, cluster: NetworkClient, now: Now) -> None:
        """Delay the partition's next request by an exponential backoff."""
        self.failures += 1
        self.retry_at = MonoNs(now.mono + cluster.backoff_ns(self.failures))

    def add_fetched(self, records: list[Record], asked: int, after: int) -> None:
        """Buffer the records of a fetch at `asked`. The next fetch starts at `after`."""
        assert self.next_fetch == asked
        self.records += records
        self.next_fetch = after
        self.failures = 0
        if not self.records:
            self.position = after  # the skipped offsets hold no records for the application

    def note_epochs(self, batches: Iterable[tuple[int, int]], leader_epoch: int) -> None:
        """Note base offset and epoch of fetched batches, and the epoch of the leader that served them."""
        self.validated_epoch = leader_epoch
        for base_offset, epoch in batches:
            if not self.epochs or self.epochs[-1][1] != epoch:
                self.epochs.append((base_offset, epoch))

    def take_records(self, count: int) -> list[ConsumerRecord]:
        """Remove and return up to `count` records."""
        topic, partition = self.place
        given: list[ConsumerRecord] = []
        records = self.records
        while records and len(given) < count:
            record = records.popleft()
            # Every record that was read has a timestamp.
            time = record.timestamp or 0
            given.append(
                ConsumerRecord(
                    topic, partition, record.offset, time, record.key, record.value, record.headers
                )
            )
        if given:
            self.position = given[-1].offset + 1 if records else self.next_fetch
        return given
