"""A position says what it is a position in, so that a source that was made anew is never taken for the old one.

A source stores `position_in(identity, at)`, and resumes by `resumed`. A sink with offsets of its own stores what its
context's `ledger` gives it. A position without an identity is taken on trust, and gets one when it next moves.
"""

from collections.abc import Callable
from hashlib import sha256
from typing import Any, NamedTuple

from rafka.client.offsets import TopicPartition
from rafka.connect.errors import FatalError, RetriableError


def position_in(identity: Any, at: Any) -> dict[str, Any]:
    """Return a position to store. identity: what changes if the source is replaced. Both are values of JSON."""
    return {"identity": identity, "at": at}


def split_position(stored: Any) -> tuple[Any, Any]:
    """Return a stored position's identity, or None if it has none, and its place."""
    if isinstance(stored, dict) and stored.keys() == {"identity", "at"}:
        return stored["identity"], stored["at"]
    return None, stored


def resumed(
    stored: Any, is_same: Callable[[Any], bool], name: str, report_gap: Callable[[str], None] | None
) -> Any:
    """Return the place at which to go on; None for the beginning. is_same: judges the stored identity.

    A replaced source is reported, and read from its beginning. Without `report_gap` it raises FatalError instead.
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
    """The next offset to read, and a number of 63 bits for its topic's id; 0 if that is unknown."""

    next: int
    topic_tag: int = 0


class OffsetLedger:
    """Ties a sink's stored offsets to the topics that the worker reads."""

    def __init__(self) -> None:
        self._tags: dict[str, int] = {}
        self._stale: dict[TopicPartition, SinkOffset] = {}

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
        """Return what to store with a batch, in place of `stored`, which was read under the sink's lock.

        Raises RetriableError if another worker was faster.
        """
        if stored == self._stale.get(place):
            stored = None
        if stored is not None and (stored.next > covered.start or not self._is_current(place, stored)):
            raise RetriableError(f"another worker has written offset {covered.start} of {place}")
        return SinkOffset(covered.stop, self.tag_of(place.topic))

    def _is_current(self, place: TopicPartition, stored: SinkOffset) -> bool:
        tag = self.tag_of(place.topic)
        return not tag or stored.topic_tag in (0, tag)
