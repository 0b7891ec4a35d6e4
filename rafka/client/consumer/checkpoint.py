"""The consumer's side of exactly-once processing: the records that it has returned since the last transaction.

A transaction may commit their results only if the consumer has held their partitions ever since. Otherwise another
member, or this one after a rebalance, reads them again. If the transaction aborts, the consumer goes back to them.
Source: KIP-447.
"""

from rafka.client.consumer.partition import AssignedPartition
from rafka.client.offsets import Position, TopicPartition
from rafka.speedups import hot


@hot
class ConsumerCheckpoint:
    """Remembers, for each partition, the position of the first returned record that no transaction has committed."""

    def __init__(self) -> None:
        self._starts: dict[AssignedPartition, Position] = {}
        self._committing: dict[AssignedPartition, Position] = {}
        """The start positions of the records in the transaction that is being committed."""
        self.lost: TopicPartition | None = None
        """A partition that the consumer gave up while it had uncommitted records. The transaction must then abort."""

    @hot
    def note_reading(self, state: AssignedPartition) -> None:
        """Note that records of a partition are about to be returned."""
        if state not in self._starts:
            self._starts[state] = state.at(state.position)

    def note_removal(self, state: AssignedPartition) -> None:
        """Note that a partition is no longer assigned."""
        self._committing.pop(state, None)
        if self._starts.pop(state, None) is not None:
            self.lost = state.place

    def positions(self) -> dict[TopicPartition, Position]:
        """Begin a commit, and return the position after the last returned record of each partition."""
        self._committing, self._starts = self._starts | self._committing, {}
        return {state.place: state.at(state.position) for state in self._committing if state.has_position}

    def advance(self) -> None:
        """Note that the last `positions` are committed."""
        self._committing.clear()

    def rewind(self, *, is_in_doubt: bool) -> None:
        """Go back to the first uncommitted record of each partition.

        If `is_in_doubt`, the transaction may have committed after all. The positions are then fetched from the
        group's coordinator, which answers once the outcome is known.
        """
        for state, start in (self._starts | self._committing).items():
            if is_in_doubt:
                state.clear_position(None, ignores_committed=False)
                state.fallback = start
            else:
                state.seek(*start)
        self._starts, self._committing, self.lost = {}, {}, None
