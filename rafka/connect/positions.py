"""Stored positions and offsets that carry the identity of what they point into.

A table, stream or topic can be deleted and recreated under the same name. A plain offset from the old one would
then skip records of the new one. So a source stores `position_in(identity, at)`, and resumes with `resumed`. A sink
that keeps its own offsets stores what the `ledger` of its context returns, which `client/positions.py` can follow
through a restore or a failover.

A topic's "history id" is shared with its restored and mirrored copies, which have other topic ids. A "cut" is the
offset at which such a copy ends, if the sink had already read beyond it. The leader epoch reveals a cut.

A position without an identity is trusted, and gets an identity when it next advances.

A "drill" is a trial failover, whose records are discarded when it ends. A `Resumption` says where reading continues
from a stored position, which offsets are `lost`, and whether the reader `has_moved` to another cluster's copy.
"""

from collections.abc import Callable, Mapping, Sequence
from hashlib import sha256
from typing import Any, Final, NamedTuple
from zlib import crc32

from rafka.client.offsets import Position, TopicPartition
from rafka.client.positions import (
    Continuity,
    Resumption,
    ResumptionFacts,
    StoredPosition,
    TopicAncestry,
    behind_message,
    discard_message,
    lacks_failover,
    loss_message,
    resume_from,
)
from rafka.connect.errors import FatalError, RetriableError

_CHECKSUM_MASK: Final = (1 << 32) - 1
_EPOCH_MAX: Final = (1 << 31) - 1

RECREATED_PHRASE = "was made anew, and is read from its beginning"
"""Ends the report of an input that was deleted and created again. A rebuild looks for it in the stored marks."""
CATALOGUE: Final = "catalogue"
"""The entry among a PostgreSQL source's positions that describes its tables, with the keys that it has used."""


def position_in(identity: Any, at: Any) -> dict[str, Any]:
    """Return a position to store. Both arguments must be JSON values.

    `identity` is something that changes if the source is replaced, and `at` says how far the source has been read.
    """
    return {"identity": identity, "at": at}


def split_position(stored: Any) -> tuple[Any, Any]:
    """Return the `identity` and the `at` of a stored position. The identity is None if the position has none."""
    if isinstance(stored, dict) and stored.keys() == {"identity", "at"}:
        return stored["identity"], stored["at"]
    return None, stored


def resumed(
    stored: Any, is_same: Callable[[Any], bool], name: str, report_gap: Callable[[str], None] | None
) -> Any:
    """Return where to resume reading, or None to start at the beginning.

    `is_same` is called with the stored identity, and says whether the source is still the same. A replaced source
    is reported to `report_gap` and read from its beginning; if `report_gap` is None, FatalError is raised instead.
    """
    identity, at = split_position(stored)
    if identity is None or is_same(identity):
        return at
    if report_gap is None:
        raise FatalError(
            f"{name} was replaced since it was last read: to read it anew, give the pipeline a new name"
        )
    report_gap(f"{name} {RECREATED_PHRASE}")
    return None


def topic_tag(topic_id: bytes) -> int:
    """Return the 63-bit hash by which a sink stores a topic id; 0 for the id of a cluster that has none."""
    return int.from_bytes(sha256(topic_id).digest()[:8]) >> 1 if any(topic_id) else 0


class _OffsetAndTag(NamedTuple):
    next: int
    """The next offset to read."""
    topic_tag: int = 0
    """A 63-bit hash of the topic's id, or 0 if the id is unknown."""


class SinkOffset(_OffsetAndTag):
    """A position that a sink stores in its own system, together with the records.

    It is a pair of the next offset and a topic tag. `history` has two more numbers, by which a restore or a failover
    is noticed. They are not part of the tuple, because sinks that store only the pair unpack it.
    """

    history: tuple[int, int] = (0, 0)
    """Two numbers of 63 bits, to be stored as they are and passed to `with_history`. Zeros if they are unknown.

    The first is the tag of the topic's history id. The second holds the leader epoch and a checksum of the pair.
    """

    def with_history(self, history_tag: int, sealed_epoch: int) -> "SinkOffset":
        """Return this offset with the `history` that was stored beside it.

        A history that was stored with another offset is left out. If only the pair has been advanced, the old epoch
        would look like a cut.
        """
        offset = SinkOffset(*self)
        if sealed_epoch & _CHECKSUM_MASK == self._checksum():
            offset.history = history_tag, sealed_epoch
        return offset

    def at_epoch(self, history_tag: int, leader_epoch: int) -> "SinkOffset":
        """For the ledger: return this offset with a new `history`."""
        # The high 32 bits are the epoch plus 1, so that 0 means unknown. The low 32 bits are the checksum.
        return self.with_history(history_tag, (min(leader_epoch + 1, _EPOCH_MAX) << 32) | self._checksum())

    @property
    def position(self) -> StoredPosition:
        """The offset in the form that all of Rafka's consumers resume from."""
        history_tag, sealed_epoch = self.history
        return StoredPosition(self.next, self.topic_tag, history_tag, (sealed_epoch >> 32) - 1)

    def _checksum(self) -> int:
        return crc32(f"{self.next}:{self.topic_tag}".encode())


def position_of(stored: SinkOffset | int) -> StoredPosition:
    """Return the position that a sink's `stored_offsets` stands for."""
    return StoredPosition(stored) if isinstance(stored, int) else stored.position


RESTART_ADVICE = "run `rafka rebuild` for a SQL sink, or give any other pipeline a new name"
"""The remedy for a sink whose stored offsets do not fit its topics."""


def rewind_past_drill(
    partition: TopicPartition, stored: StoredPosition, resumption: Resumption, group: StoredPosition | None
) -> Resumption:
    """Return where a sink resumes, if its position may be from a drill whose first offset the cluster has not recorded.

    `group` is the offset of the sink's consumer group. The worker commits offsets with a leader epoch, so an offset
    without one was set by the user, or by `rafka mirror rejoin`, which moves the group to where the drill began.
    Raises FatalError if the sink would skip records.
    """
    position = resumption.position
    is_discarded = resumption.continuity is Continuity.DISCARDED
    # Another cluster's copy can also lack an epoch because compaction had removed the epoch's records.
    if position is None or resumption.has_moved:
        return resumption
    may_be_from_drill = is_discarded or (resumption.lost and lacks_failover(stored, position))
    if not may_be_from_drill:
        return resumption
    if group is not None and group.leader_epoch < 0 and group.offset <= position.offset:
        lost = range(group.offset, stored.offset)
        return Resumption(Continuity.CUT, Position(group.offset), lost) if lost else resumption
    if is_discarded or resumption.may_diverge_earlier:
        raise FatalError(
            f"the sink has reached offset {stored.offset} of {partition} in a drill or a failover that was undone,"
            " and could skip the records that have these offsets now: use `rafka group reset-offsets` to move the"
            f" pipeline's group to the offset at which the drill began, or else {RESTART_ADVICE}"
        )
    return resumption


class OffsetLedger:
    """Checks a sink's stored offsets against the topics that the worker reads, and computes new ones."""

    def __init__(self) -> None:
        self._histories: dict[str, TopicAncestry] = {}
        self._superseded: dict[TopicPartition, StoredPosition] = {}
        """The stored positions that may be overwritten although the worker does not go on from them as they are.

        They belong to a deleted topic of the same name, to another cluster's copy, or to records that were cut off.
        """
        self._reached: dict[TopicPartition, int] = {}
        """The stored offsets as this worker last read or wrote them. A lower one means that writes were lost."""
        self._proposed: dict[TopicPartition, int] = {}
        """The offsets that `advanced` has returned for the batch that is being written."""
        self.epoch_before: Callable[[TopicPartition, int], int] = lambda _partition, _offset: -1
        """Set by the worker: returns the leader epoch of the record that it has read before an offset."""

    def identify(self, topic: str, topic_id: bytes, earlier_ids: tuple[bytes, ...] = ()) -> None:
        """For the worker: note a topic's id, which is all zeros on a cluster that has none, and its earlier ids."""
        self._histories[topic] = TopicAncestry(topic_id, earlier_ids)

    def tag_of(self, topic: str) -> int:
        """Return the `topic_tag` of a topic as the worker reads it now."""
        return topic_tag(self._history_of(topic).topic_id)

    def is_same_history(self, topic: str, stored: SinkOffset) -> bool:
        """Return whether an offset was taken from a topic as the worker reads it now, or from a copy of it."""
        facts = ResumptionFacts(self._history_of(topic), leader_epoch=-1)
        return resume_from(stored.position, facts, topic_tag).continuity is not Continuity.REPLACED

    def resume(
        self, place: TopicPartition, stored: SinkOffset | int, report_gap: Callable[[str], None]
    ) -> int | None:
        """For a worker without a cluster: return the offset at which to go on; None if the topic was replaced."""
        position = position_of(stored)
        facts = ResumptionFacts(self._history_of(place.topic), leader_epoch=-1)
        resumption = resume_from(position, facts, topic_tag)
        self.accept(place, position, resumption, report_gap)
        return None if resumption.position is None else resumption.position.offset

    def accept(
        self,
        place: TopicPartition,
        stored: StoredPosition,
        resumption: Resumption,
        report_gap: Callable[[str], None],
    ) -> None:
        """For the worker: note how it goes on from a stored position, and report what that position has lost.

        Raises RetriableError if the log has not reached the position.
        """
        if resumption.continuity is Continuity.BEHIND:
            raise RetriableError(behind_message(place, stored))
        if resumption.continuity is Continuity.REPLACED:
            report_gap(f"{place} {RECREATED_PHRASE}")
        elif resumption.continuity is Continuity.CUT:
            report_gap(loss_message(place, resumption.lost))
        elif resumption.continuity is Continuity.DISCARDED:
            report_gap(discard_message(place, stored))
        elif not resumption.has_moved:
            self._superseded.pop(place, None)
            return
        self._superseded[place] = stored

    def note_assignment(self, stored: Mapping[TopicPartition, SinkOffset | int]) -> None:
        """For the worker: note the offsets that the sink has for its new partitions."""
        self._reached = {place: position_of(offset).offset for place, offset in stored.items()}

    def note_write(self) -> None:
        """For the worker: note that the sink has stored a batch."""
        self._reached |= self._proposed
        self._proposed = {}

    def check_stored(
        self, read: Callable[[Sequence[TopicPartition]], Mapping[TopicPartition, SinkOffset]]
    ) -> None:
        """Raise RetriableError if the destination has gone back. `read` returns the offsets that it has now."""
        stored = read(list(self._reached))
        for place in self._reached:
            self._check_kept(place, stored.get(place))

    def _check_kept(self, place: TopicPartition, stored: SinkOffset | None) -> None:
        offset = stored.next if stored else 0
        if offset < self._reached.get(place, 0):
            raise RetriableError(
                f"the destination has gone back from offset {self._reached[place]} to {offset} of {place},"
                " as after a restore or a failover, so the sink writes the missing records again"
            )

    def advanced(self, place: TopicPartition, covered: range, stored: SinkOffset | None) -> SinkOffset:
        """Return the offset to store with a batch that covers the offsets `covered` of a partition.

        `stored` is the current entry, which the sink must have read under its lock. Raises RetriableError if
        another worker has already written part of the batch, or if the destination has lost earlier batches.
        """
        self._check_kept(place, stored)
        tag = self.tag_of(place.topic)
        leader_epoch = self.epoch_before(place, covered.stop)
        if stored is not None and stored.position != self._superseded.get(place):
            is_of_other_topic = bool(tag) and stored.topic_tag not in (0, tag)
            # A worker at the restored cluster has gone back to the cut, and this one still reads the old cluster.
            is_of_later_epoch = 0 <= leader_epoch < stored.position.leader_epoch
            if stored.next > covered.start or is_of_other_topic or is_of_later_epoch:
                raise RetriableError(f"another worker has written offset {covered.start} of {place}")
        self._proposed[place] = covered.stop
        history_tag = topic_tag(self._history_of(place.topic).history_id)
        return SinkOffset(covered.stop, tag).at_epoch(history_tag, leader_epoch)

    def _history_of(self, topic: str) -> TopicAncestry:
        return self._histories.get(topic, TopicAncestry(b""))
