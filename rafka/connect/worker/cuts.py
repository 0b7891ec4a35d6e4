"""Works out the cuts (`client/cuts.py`) that a capture stores with each commit."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol, runtime_checkable

from rafka.client.cuts import CaptureState, TopicCut


@runtime_checkable
class TransactionalSource(Protocol):
    """A source that follows the transactions of a database."""

    def is_between_transactions(self) -> bool:
        """Whether the batches so far end with a transaction."""

    def is_reading_tables(self) -> bool:
        """Whether a snapshot is unfinished."""


def state_of(source: TransactionalSource) -> CaptureState:
    """Return where the batches end that a source has returned so far."""
    if not source.is_between_transactions():
        return CaptureState.INSIDE
    return CaptureState.SNAPSHOT if source.is_reading_tables() else CaptureState.BETWEEN


class CutTracker:
    """The cuts of one capture. `stored` are those of its earlier lives, from the oldest to the newest."""

    def __init__(self, stored: Iterable[TopicCut] = ()) -> None:
        self._whole_ends: dict[str, Sequence[int]] = {}
        self._unfinished: dict[str, Sequence[int]] = {}
        """The ends of the topics that have records beyond the newest cut."""
        self._state: CaptureState | None = None
        """That of the newest cut."""
        for cut in stored:
            self._whole_ends[cut.topic] = cut.whole_ends
            if cut.written_ends != cut.whole_ends:
                self._unfinished[cut.topic] = cut.written_ends
            if cut.state is not CaptureState.INSIDE:
                self._state = cut.state

    def is_outdated(self, state: CaptureState) -> bool:
        """Whether a source in this state has reached a cut that is not stored yet."""
        is_new_state = bool(self._whole_ends) and state is not self._state
        return state is not CaptureState.INSIDE and (bool(self._unfinished) or is_new_state)

    def advance(self, ends: Mapping[str, Sequence[int]], state: CaptureState) -> list[TopicCut]:
        """Return what to store with a commit that has moved some topics to these ends."""
        self._unfinished |= ends
        if state is CaptureState.INSIDE:
            return [TopicCut(topic, self._whole_ends.get(topic, []), ends[topic]) for topic in ends]
        if not self.is_outdated(state):
            return []
        # A new state needs a record to carry it, even if no topic has moved.
        moved = self._unfinished or dict([min(self._whole_ends.items())])
        self._whole_ends |= moved
        self._unfinished = {}
        self._state = state
        *others, last = (TopicCut(topic, whole, whole) for topic, whole in moved.items())
        return [*others, last._replace(state=state)]
