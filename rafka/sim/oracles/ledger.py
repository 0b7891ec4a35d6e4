"""The ledger: a checker that compares each send, acknowledgement and read of a simulation with the run so far.

The simulated clients report to the ledger as they go, and it raises `Violation` if one of these invariants is
broken:

    LO2   an offset holds one record and a record has one offset, permanently
    LO3   a record that is read was sent to that partition
    TX1   a producer's records are stored once each, in the order sent
    LO1   an acknowledged record is on disk under a durable name when the client gets the response (flush=fsync),
          and is still there after each crash, before recovery runs
    LO7   log start and high watermark never fall, and a consumer skips no offset
    GR1   a partition has one owner in each generation of a group
    GR3   an offset fetch returns the last acknowledged commit or a later one; only the newest generation commits
    GR4   a commit does not expire while its group has members

A partition's key is "<topic>-<index>", and a record is identified by its value. An instant is a number from a
counter that orders the commits and fetches of offsets.

An allowance (`allowances.py`) is a named reason for which a check is skipped or a loss is excused. A loss without
one is a bug. With flush=os, the records that a power loss removed are excused, as found on the disk at that moment.
After a fault has corrupted a file other than an index, any loss in its partition is excused, unless the broker itself
cuts off synced records (`memory_audit.py`). Serving a record that was never sent is never excused.

Each method whose name begins with `may_` counts the allowance that makes it return True. Call it only where its
answer decides whether a check is made.
"""

from bisect import bisect
from collections.abc import Iterable

import attrs

from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC, partition_for
from rafka.core.errors import CorruptRecord
from rafka.core.log.segment import base_offset_of
from rafka.core.record.batch import check
from rafka.sim.oracles.allowances import (
    CORRUPT_BATCH,
    DAMAGED_LOG,
    DAMAGED_METADATA,
    DELETED_BEFORE_CHECK,
    DELETED_GROUPS,
    FAILED_REQUEST,
    LOST_GROUP_STATE,
    LYING_DISK,
    UNSYNCED_WRITES,
    Allowance,
    AllowanceUses,
)
from rafka.sim.oracles.journals import JournalReader, is_journal_file
from rafka.sim.oracles.recorded_ends import RecordedEnds
from rafka.sim.world.disk import SimDisk

ASKED, UNTOLD = "asked", "untold"
"""The states of a static member that awaits its join response, or has it but has no final member id yet."""


_METADATA = "__cluster_metadata-0"


class Violation(AssertionError):
    """A broken invariant. `name` is the invariant's name, such as LO1, and `words` describes what happened."""

    def __init__(self, name: str, words: str) -> None:
        super().__init__(f"{name}: {words}")
        self.name = name
        self.words = words


def is_index_file(file: str) -> bool:
    """Return whether a file is an offset index or a time index."""
    return file.endswith((".index", ".timeindex"))


def without_indexes(damaged: Iterable[str]) -> list[str]:
    """Return the damaged files that can excuse anything. A broker must rebuild a damaged index from the batches."""
    return [file for file in damaged if not is_index_file(file)]


def misplaced(order: list[tuple[int, int]], number: int, offset: int) -> list[int]:
    """Insert an acknowledgement into `order`. Return the neighbouring offsets if they do not increase, or else [].

    `order` has the number and the offset of each acknowledged batch of a producer, in the order sent. The new entry
    need not go last, because a retried batch can be acknowledged after its successors.
    """
    entry = number, offset
    index = bisect(order, entry)
    order.insert(index, entry)
    neighbours = [acked_offset for _, acked_offset in order[max(index - 1, 0) : index + 2]]
    return [] if neighbours == sorted(set(neighbours)) else neighbours


@attrs.define(eq=False)
class PartitionLedger:
    """What the ledger knows about one partition."""

    key: str
    sent: set[str] = attrs.field(factory=set)
    """The values that were sent, and so may be in the log."""
    at: dict[int, str] = attrs.field(factory=dict)
    """The value at each offset that was acknowledged or read."""
    of: dict[str, int] = attrs.field(factory=dict)
    """The offset of each value in `at`."""
    acked: dict[int, str] = attrs.field(factory=dict)
    """The records that must be in the log: offset → value."""
    forgiven: set[str] = attrs.field(factory=set)
    """Values whose loss is excused: they may be missing, or be sent again."""
    acked_somewhere: set[str] = attrs.field(factory=set)
    """The values that were acknowledged without an offset. They must be in the log too."""
    acked_end: int = 0
    """The offset after the highest acknowledged record."""
    order: dict[str, list[tuple[int, int]]] = attrs.field(factory=dict)
    """Producer → (number, offset) of the first record of each batch that was acknowledged, in the order of sending."""
    log_start: int = 0
    """The highest log start offset that a client has seen."""
    may_delete: int = 0
    """The highest offset in any DeleteRecords request."""
    scan_file: str = ""
    """The segment file in which the scan for durable batches has stopped; "" before the first scan."""
    scan_at: int = 0
    """The byte position in `scan_file` at which the scan continues."""
    scan_next: int = 0
    """The offset at which the scan continues."""


@attrs.define(eq=False)
class CommitAttempt:
    """One attempt to commit an offset."""

    offset: int
    began: int
    """The instant at which the commit was sent."""
    done: int = 0
    """The instant of the acknowledgement; 0 without one."""
    is_late: bool = False
    """Whether its generation had ended when it was sent."""


@attrs.define(eq=False)
class Ledger:
    """The checker of all partitions and groups of a run with one broker. `ClusterLedger` extends it to a cluster."""

    disk: SimDisk
    damaged: dict[str, int]
    """The files that faults have corrupted, each with the time of the damage."""
    fsync: bool = True
    """Whether an acknowledgement promises that the records are synced."""
    deletes: bool = False
    """Whether retention may delete records in this run."""
    lies: bool = False
    """Whether syncs can report success without effect. A power loss is then excused as with flush=os."""
    expires: bool = False
    """Whether committed offsets expire within a run, once their group is empty."""
    regroups: bool = False
    """Whether empty groups are deleted within a run, which resets their generations."""
    offsets_partitions: int = 1
    """The number of partitions of the offsets topic."""
    counts: dict[str, int] = attrs.field(factory=dict)
    """The number of checked operations, by kind."""
    excused: dict[str, int] = attrs.field(factory=dict)
    """The number of excused losses, by reason."""
    allowances: AllowanceUses = attrs.field(factory=AllowanceUses)
    grown: dict[str, int] = attrs.field(factory=dict)
    """The acknowledged partition count of each expanded topic."""
    recorded_ends: RecordedEnds | None = None
    """What the disk had on record at the last crash, until the next start has been checked against it."""
    _books: dict[str, PartitionLedger] = attrs.field(factory=dict)
    """The ledger of each partition (its "book"), by key."""
    _held: dict[tuple[str, str], tuple[int, frozenset[str]]] = attrs.field(factory=dict)
    """By group and client, the generation and the partitions of the client's current assignment."""
    _commits: dict[tuple[str, str], list[CommitAttempt]] = attrs.field(factory=dict)
    """By group and partition, the commits that were sent and not rejected."""
    _generations: dict[str, int] = attrs.field(factory=dict)
    """The newest generation that any member of each group has seen."""
    _statics: dict[tuple[str, str], str | None] = attrs.field(factory=dict)
    """Group and instance id → its confirmed member id, ASKED or UNTOLD; None if unknown."""
    _instant: int = 0
    _has_lost_commits: bool = False
    """Whether the power has failed while writes were not really synced."""
    _journal: JournalReader = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._journal = JournalReader(self.disk, durable=True)

    def book(self, key: str) -> PartitionLedger:
        """Return the ledger of a partition."""
        book = self._books.get(key)
        if book is None:
            book = self._books[key] = PartitionLedger(key)
        return book

    @property
    def books(self) -> list[PartitionLedger]:
        """Every partition that was ever written to or read."""
        return list(self._books.values())

    def count(self, what: str, number: int = 1) -> None:
        """Count operations that were checked."""
        self.counts[what] = self.counts.get(what, 0) + number

    # ---- allowances ----------------------------------------------------------------------------------

    def allows(self, allowance: Allowance, *, when: bool = True) -> bool:
        """Count a use of an allowance if its condition `when` holds, and return that condition."""
        return self.allowances.allows(allowance, when=when)

    def excuse(self, allowance: Allowance, losses: int = 1) -> None:
        """Count losses that an allowance excuses."""
        if self.allows(allowance, when=losses > 0):
            self.excused[allowance.loss] = self.excused.get(allowance.loss, 0) + losses

    @property
    def has_damage(self) -> bool:
        """Whether faults have corrupted any file other than an index."""
        return bool(without_indexes(self.damaged))

    def _has_damage_in(self, prefix: str) -> bool:
        """Return whether the files with a prefix are corrupt, or the journal or metadata log on which they depend."""
        if not self.damaged:
            return False
        prefixes = (prefix, _METADATA)
        return any(
            file.startswith(prefixes) or is_journal_file(file) for file in without_indexes(self.damaged)
        )

    def may_be_damaged(self, key: str) -> bool:
        """Return whether corruption excuses any loss in a partition."""
        return self._has_damage_in(f"{key}/") and self.allows(DAMAGED_LOG)

    def may_lose_metadata(self) -> bool:
        """Return whether the broker may have forgotten topics."""
        return self.allows(DAMAGED_METADATA, when=self._has_damage_in(_METADATA))

    def may_lose_unsynced(self) -> bool:
        """Return whether a power loss may take acknowledged data, because it is not really synced."""
        return self.allows(UNSYNCED_WRITES, when=not self.fsync) or self.allows(LYING_DISK, when=self.lies)

    def may_lose(self, key: str) -> bool:
        """Return whether a partition may lose records in this run, so that offsets can be reused."""
        return self.may_lose_unsynced() or self.may_be_damaged(key)

    def may_fail(self) -> bool:
        """Return whether corruption may make a request fail although the client retries it."""
        return self.allows(FAILED_REQUEST, when=self.has_damage)

    def may_be_corrupt(self, key: str) -> bool:
        """Return whether a consumer may receive corrupt bytes from a partition."""
        return self.allows(CORRUPT_BATCH, when=self._has_damage_in(f"{key}/"))

    def may_be_unreadable(self, key: str) -> bool:
        """Return whether consumers can only be served from corrupt files, and so may never get to the end."""
        return self.may_be_damaged(key)

    def offsets_key(self, group: str) -> str:
        """Return the partition of the offsets topic that stores a group."""
        return f"{OFFSETS_TOPIC}-{partition_for(group, self.offsets_partitions)}"

    def may_lose_commits(self, group: str) -> bool:
        """Return whether a fault may have taken a group's acknowledged commits."""
        del group
        return self._may_have_lost_groups()

    def _may_have_lost_groups(self) -> bool:
        return self.allows(
            LOST_GROUP_STATE, when=self._has_lost_commits or self._has_damage_in(OFFSETS_TOPIC)
        )

    # ---- producers -----------------------------------------------------------------------------------

    def sends(self, key: str, values: list[str]) -> None:
        """Record values that are about to be sent."""
        self.book(key).sent.update(values)

    def acknowledged(self, key: str, values: list[str], base_offset: int, producer: str) -> None:
        """Check the acknowledgement of a batch.

        `producer` names the incarnation of the producer, or is "" if the producer guarantees no order. If it is
        given, the first value ends with "/" and its number in the order of sending.
        """
        book = self.book(key)
        self.count("acknowledged", len(values))
        damaged = self.may_be_damaged(key)
        for offset, value in enumerate(values, base_offset):
            if not damaged:
                self._place(book, offset, value, "acknowledged")
            book.acked[offset] = value
        end = base_offset + len(values)
        if producer and not damaged:
            order = book.order.setdefault(producer, [])
            neighbours = misplaced(order, int(values[0].rpartition("/")[2]), base_offset)
            if neighbours and not book.forgiven:
                raise Violation(
                    "TX1", f"{key}: {values[0]} of {producer} is at {base_offset}, among {neighbours}"
                )
        book.acked_end = max(book.acked_end, end)
        if not damaged and not self.may_lose_unsynced():
            durable_end = self.durable_end(book, end)
            if durable_end < end and not self.allows(
                DELETED_BEFORE_CHECK, when=book.may_delete >= end or self.deletes
            ):
                offsets_text = f"{base_offset}" if end == base_offset + 1 else f"{base_offset} to {end - 1}"
                raise Violation(
                    "LO1",
                    f"{key}: {values} acknowledged at {offsets_text}, but the log is durable only below {durable_end}",
                )

    def is_somewhere(self, key: str, value: str) -> None:
        """Record an acknowledgement without an offset: the broker has the record but no longer knows its offset."""
        self.count("acknowledged")
        self.book(key).acked_somewhere.add(value)

    def may_rewind(self, key: str, position: int) -> bool:
        """Return whether a consumer at this position may be given earlier records again."""
        del position
        return self.may_lose(key)

    def may_repeat(self, book: PartitionLedger) -> bool:
        """Return whether a record's retry may be stored: a log that was emptied and lost data knows no producer."""
        return bool(self.deletes or book.may_delete) and self.may_lose(book.key)

    def refused_sequence(self, key: str, values: list[str]) -> None:
        """Check an out-of-order sequence error for a batch that was sent in order."""
        book = self.book(key)
        if not book.forgiven and not self.may_lose(key):
            raise Violation("TX1", f"{key}: {values} refused as out of order despite the right sequence")

    def _place(self, book: PartitionLedger, offset: int, value: str, how: str) -> None:
        """Record that a value is at an offset, and check that against earlier observations (LO2).

        `how` is "acknowledged" or "read", for the message.
        """
        known_value = book.at.get(offset)
        if known_value is None:
            known_offset = book.of.get(value)
            if known_offset is not None and known_offset != offset and value not in book.forgiven:
                if self.may_repeat(book):
                    return
                raise Violation("LO2", f"{book.key}: {value} is {how} at {offset}, and was at {known_offset}")
            book.at[offset] = value
            book.of[value] = offset
        elif known_value != value:
            raise Violation("LO2", f"{book.key}: offset {offset} is {how} as {value}, and was {known_value}")

    # ---- consumers -----------------------------------------------------------------------------------

    def read(self, key: str, asked: int, records: list[tuple[int, str]], log_start: int) -> None:
        """Check the records that a fetch at offset `asked` returned for one partition."""
        book = self.book(key)
        self.count("read", len(records))
        damaged = self.may_be_damaged(key)
        expected = asked
        for offset, value in records:
            if value not in book.sent and not (damaged and self.was_sent(value)):
                raise Violation("LO3", f"{key}: {value!r} read at {offset} was never sent")
            if damaged:
                continue
            skips_only_deleted = expected < log_start and offset <= log_start
            if offset != expected and not skips_only_deleted:
                raise Violation(
                    "LO7", f"{key}: read {offset} where {expected} was due (log start {log_start})"
                )
            expected = offset + 1
            self._place(book, offset, value, "read")
        if not damaged and log_start >= 0:
            self._started(book, log_start)

    def corrupt(self, key: str, reason: str) -> None:
        """Check that a corrupting fault explains a CRC failure at a client."""
        if not self.may_be_corrupt(key):
            raise Violation("LO3", f"{key}: corrupt bytes served without a disk fault: {reason}")

    def was_sent(self, value: str) -> bool:
        """Return whether a value was sent to any partition."""
        return any(value in book.sent for book in self._books.values())

    def _started(self, book: PartitionLedger, log_start: int) -> None:
        """Record a log start offset that a client has seen, and check that a deletion explains it."""
        # Responses on different connections can overtake each other, so a lower log start proves nothing here.
        if log_start > max(book.may_delete, 0) and not self.deletes and log_start > book.log_start:
            raise Violation("LO7", f"{book.key}: the log starts at {log_start}, beyond any deletion")
        book.log_start = max(book.log_start, log_start)

    def ended(self, key: str, log_start: int, end: int, found: dict[int, str]) -> None:
        """Check the final content of a partition: no acknowledged record may be missing.

        `found` has all records that were read from the log's start to its end, by offset.
        """
        book = self.book(key)
        missing = [offset for offset in book.acked if offset >= log_start and offset not in found]
        if self.may_be_damaged(key):
            self.excuse(DAMAGED_LOG, len(missing))
            return
        if missing:
            first = missing[0]
            raise Violation(
                "LO1", f"{key}: {book.acked[first]} acknowledged at {first} is gone ({log_start}–{end})"
            )
        unseen = sorted(book.acked_somewhere.difference(found.values()))
        is_deleting = self.deletes or book.may_delete > 0
        if unseen and not (self.may_lose(key) or self.allows(DELETED_BEFORE_CHECK, when=is_deleting)):
            raise Violation("LO1", f"{key}: {unseen[0]} acknowledged is gone ({log_start}–{end})")
        self._started(book, log_start)

    # ---- crashes -------------------------------------------------------------------------------------

    def crashed(self, how: str) -> None:
        """Check the disk after a crash, before the broker restarts. `how` is "kill" or "power"."""
        self._journal = JournalReader(self.disk, durable=True)
        self.recorded_ends = RecordedEnds(self.disk)
        for book in self._books.values():
            if not book.at:
                continue
            book.scan_file, book.scan_at, book.scan_next = "", 0, 0
            if self.may_be_damaged(book.key):
                continue
            end = self._stored_end(book)
            lost = [offset for offset in book.at if offset >= end]
            if not lost:
                continue
            if self.may_lose_unsynced():
                self._forgive(book, lost)
            elif not self.allows(DELETED_BEFORE_CHECK, when=self.deletes or book.may_delete > lost[0]):
                observed_as = "acknowledged" if lost[0] in book.acked else "read"
                raise Violation(
                    "LO1", f"{book.key}: a crash ({how}) lost {book.at[lost[0]]}, {observed_as} at {lost[0]}"
                )
        if how == "power" and (not self.fsync or self.lies):
            self._has_lost_commits = True

    def _forgive(self, book: PartitionLedger, lost: list[int]) -> None:
        """Forget the records at the `lost` offsets, so that they may be missing or be stored again."""
        for offset in lost:
            value = book.at.pop(offset)
            book.of.pop(value, None)
            book.forgiven.add(value)
            if book.acked.pop(offset, None) is not None:
                self.excuse(LYING_DISK if self.fsync else UNSYNCED_WRITES)
        book.order.clear()
        # Unacknowledged values are excused too: they can be present, missing or sent again.
        book.forgiven |= book.sent - book.of.keys()

    def _stored_end(self, book: PartitionLedger) -> int:
        """Return the log end that recovery would find: after the last whole batch of the last file."""
        end = 0
        for file, data in self._segments(book.key, durable=False):
            end = max(end, base_offset_of(file.rpartition("/")[2]) or 0)
            end = _walk(memoryview(data), 0, end)[1]
        return end

    def durable_end(self, book: PartitionLedger, wanted: int) -> int:
        """Return the offset up to which the log survives any crash, scanning no further than `wanted`.

        The scan stops there because unacknowledged batches can be truncated and overwritten.
        """
        if book.scan_file:
            data = self._journal.content(book.scan_file)
            if data is not None and len(data) > book.scan_at:
                book.scan_at, book.scan_next = _walk(memoryview(data), book.scan_at, book.scan_next, wanted)
        if book.scan_next >= wanted:
            return book.scan_next
        for file, data in self._segments(book.key, durable=True):
            base = base_offset_of(file.rpartition("/")[2]) or 0
            if base < book.scan_next or file == book.scan_file:
                continue
            # A gap before this segment ends the log, unless the earlier segments are the remains of a deletion.
            may_be_gone = self.deletes or base <= book.may_delete
            if book.scan_file and base != book.scan_next and not may_be_gone:
                break
            book.scan_file = file
            book.scan_at, book.scan_next = _walk(memoryview(data), 0, base, wanted)
            if book.scan_next >= wanted:
                break
        return book.scan_next

    def _segments(self, directory: str, *, durable: bool) -> list[tuple[str, bytearray]]:
        reader = self._journal if durable else JournalReader(self.disk, durable=False)
        names = [name for name in self.disk.names_in(directory) if name.endswith(".log")]
        return [(name, data) for name in names if (data := reader.content(name)) is not None]

    # ---- groups --------------------------------------------------------------------------------------

    def assigned(self, group: str, generation: int, client: str, keys: list[str]) -> None:
        """Check a client's assignment in one generation. The client owns it until `released`."""
        self.count("assignments")
        if self.regroups or generation > self._generations.get(group, -1):
            self._generations[group] = generation
        has_lost = self._has_lost_commits or self._has_damage_in(f"{self.offsets_key(group)}/")
        if self.allows(LOST_GROUP_STATE, when=has_lost) or self.allows(DELETED_GROUPS, when=self.regroups):
            return
        for (held_group, other_client), (held_generation, held_keys) in self._held.items():
            if (
                held_group == group
                and other_client != client
                and held_generation == generation
                and held_keys.intersection(keys)
            ):
                shared_keys = sorted(held_keys.intersection(keys))
                raise Violation(
                    "GR1",
                    f"{group} generation {generation}: {shared_keys} are {other_client}'s and {client}'s",
                )
        self._held[group, client] = (generation, frozenset(keys))

    def released(self, client: str) -> None:
        """Record that a client owns no partitions, because it rejoins, leaves or has died."""
        for key in [key for key in self._held if key[1] == client]:
            del self._held[key]

    def joins(self, group: str, instance_id: str) -> None:
        """Record a static member's join. Until the response, its member id can be the old one or a new one."""
        member_state = self._statics.get((group, instance_id), UNTOLD)
        # An unanswered join can still arrive later, so the member id becomes unknown.
        self._statics[group, instance_id] = None if member_state in (None, ASKED) else ASKED

    def joined(self, group: str, instance_id: str, member_id: str = "") -> None:
        """Record the response to a static member's join, with the member id if that is final."""
        if self._statics.get((group, instance_id)) is not None:
            self._statics[group, instance_id] = member_id or UNTOLD

    @property
    def generations(self) -> dict[str, int]:
        """The newest generation of each group that must not be forgotten."""
        if not self._generations or self._may_have_lost_groups() or self.may_lose_unsynced():
            return {}
        return {} if self.allows(DELETED_GROUPS, when=self.regroups) else self._generations

    @property
    def static_ids(self) -> dict[tuple[str, str], str]:
        """The confirmed member ids of static members, by group and instance id."""
        if not self._statics or self._may_have_lost_groups() or self.may_lose_unsynced():
            return {}
        return {
            key: member_id
            for key, member_id in self._statics.items()
            if member_id not in (None, ASKED, UNTOLD)
        }

    def commits(self, group: str, offsets: dict[str, int], generation: int) -> list[CommitAttempt]:
        """Record offsets that a member of a generation is about to commit."""
        self._instant += 1
        is_late = generation < self._generations.get(group, -1) and not self.regroups
        attempts = []
        for key, offset in offsets.items():
            attempt = CommitAttempt(offset, self._instant, is_late=is_late)
            self._commits.setdefault((group, key), []).append(attempt)
            attempts.append(attempt)
        return attempts

    def committed(self, attempts: list[CommitAttempt]) -> None:
        """Check the acknowledgement of a commit."""
        self._instant += 1
        self.count("commits", len(attempts))
        for attempt in attempts:
            attempt.done = self._instant
            if attempt.is_late and not self._may_have_lost_groups():
                raise Violation("GR3", f"offset {attempt.offset} committed by a stale generation")

    def uncommitted(self, group: str, key: str, attempt: CommitAttempt) -> None:
        """Record the rejection of a commit."""
        self._commits[group, key].remove(attempt)

    def instant(self) -> int:
        """Return the present instant, for `fetched`."""
        self._instant += 1
        return self._instant

    @property
    def commit_keys(self) -> list[tuple[str, str]]:
        """The groups and partitions for which a commit was attempted."""
        return list(self._commits)

    def fetched(self, group: str, key: str, offset: int, since: int) -> int:
        """Check a fetched committed offset (-1 for none), requested at the instant `since`.

        Return 0, or the start instant of a commit that has expired. Expiry is valid if the group has been empty
        since.
        """
        self.count("commits fetched")
        if self.may_lose_commits(group):
            return 0
        attempts = self._commits.get((group, key), [])
        # The offset must be that of the newest commit that was acknowledged before the fetch began, or of a commit
        # that may have taken effect after that one: one that is unanswered, or was acknowledged after that one
        # began.
        newest = max(
            (attempt.began for attempt in attempts if attempt.done and attempt.done < since), default=0
        )
        possible = [attempt for attempt in attempts if not attempt.done or attempt.done > newest]
        if (offset == -1 and newest == 0) or any(attempt.offset == offset for attempt in possible):
            return 0
        if offset == -1 and self.expires:
            return newest
        possible_offsets = sorted({attempt.offset for attempt in possible})
        raise Violation(
            "GR3", f"{group}: the committed offset of {key} is {offset}, expected one of {possible_offsets}"
        )


def _walk(data: memoryview, position: int, end: int, wanted: int = 1 << 62) -> tuple[int, int]:
    """Scan whole batches from a position up to `wanted`. Return the position and the offset after the last."""
    while position < len(data) and end < wanted:
        try:
            header = check(data, position)
        except CorruptRecord:
            break
        if header.base_offset < end:
            break
        position += header.size_bytes
        end = header.last_offset + 1
    return position, end
