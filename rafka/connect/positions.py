"""Stored positions and offsets that carry the identity of what they point into.

A table, stream or topic can be deleted and recreated under the same name. A plain offset from the old one would
then skip records of the new one. So a source stores `position_in(identity, at)`, and resumes with `resumed`. A sink
that keeps its own offsets stores what the `ledger` of its context returns.

A position without an identity is trusted, and gets an identity when it next advances.
"""

from collections.abc import Callable
from hashlib import sha256
from typing import Any, NamedTuple

from rafka.client.offsets import TopicPartition
from rafka.connect.errors import FatalError, RetriableError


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
    report_gap(f"{name} was made anew, and is read from its beginning")
    return None


class SinkOffset(NamedTuple):
    """An offset that a sink stores in its own system, together with the records."""

    next: int
    """The next offset to read."""
    topic_tag: int = 0
    """A 63-bit hash of the topic's id, or 0 if the id is unknown."""


class OffsetLedger:
    """Checks a sink's stored offsets against the ids of the topics that the worker reads, and computes new ones."""

    def __init__(self) -> None:
        self._tags: dict[str, int] = {}
        self._stale: dict[TopicPartition, SinkOffset] = {}
        """The stored offsets that belong to a deleted topic of the same name, and so may be overwritten."""

    def identify(self, topic: str, topic_id: bytes) -> None:
        """For the worker: note a topic's id, which is all zeros on a cluster that has none."""
        self._tags[topic] = int.from_bytes(sha256(topic_id).digest()[:8]) >> 1 if any(topic_id) else 0

    def tag_of(self, topic: str) -> int:
        """Return the `topic_tag` of a topic as the worker reads it now."""
        return self._tags.get(topic, 0)

    def resume(
        self, place: TopicPartition, stored: SinkOffset | int, report_gap: Callable[[str], None]
    ) -> int | None:
        """For the worker: return the offset at which to go on; None if it belongs to an earlier topic."""
        if isinstance(stored, int):
            return stored
        if self._is_current(place, stored):
            return stored.next
        self._stale[place] = stored
        report_gap(f"{place} was made anew, and is read from its beginning")
        return None

    def advanced(self, place: TopicPartition, covered: range, stored: SinkOffset | None) -> SinkOffset:
        """Return the offset to store with a batch that covers the offsets `covered` of a partition.

        `stored` is the current entry, which the sink must have read under its lock. Raises RetriableError if
        another worker has already written part of the batch.
        """
        if stored == self._stale.get(place):
            stored = None
        if stored is not None and (stored.next > covered.start or not self._is_current(place, stored)):
            raise RetriableError(f"another worker has written offset {covered.start} of {place}")
        return SinkOffset(covered.stop, self.tag_of(place.topic))

    def _is_current(self, partition: TopicPartition, stored: SinkOffset) -> bool:
        tag = self.tag_of(partition.topic)
        return not tag or stored.topic_tag in (0, tag)
