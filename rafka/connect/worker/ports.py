"""The interfaces through which the worker's loops use the cluster.

The package `kafka` implements them for a real cluster, and `memory.py` for tests and dry runs.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Protocol, TypeAlias

from rafka.client.cuts import CaptureState
from rafka.client.offsets import TopicPartition
from rafka.common.formats.table_header import TableHeader
from rafka.connect.connector import ConnectorContext
from rafka.connect.positions import SinkOffset
from rafka.connect.records import EncodedRecord, RecordOrigin, SourcePositions
from rafka.connect.runs import ConnectRun

OffsetLookup: TypeAlias = Callable[
    [Sequence[TopicPartition]], Mapping[TopicPartition, SinkOffset | int] | None
]
"""Called with each new assignment. Returns a sink's own offsets, or None for the group's."""


class SourceOutput(Protocol):
    """Where a source's records and positions go."""

    def take_over(self) -> SourcePositions:
        """Fence every earlier worker of the pipeline, and then return the committed positions."""

    def commit(
        self, runs: Sequence[ConnectRun], positions: SourcePositions, state: CaptureState | None = None
    ) -> None:
        """Store encoded runs and positions in one transaction. Runs of dead letters come last.

        A capture passes the `state` after these records. Its later commits without one count as INSIDE.
        """

    def mark_cut(self, state: CaptureState) -> None:
        """Store the cut that a capture has reached without any further record, if it has."""

    def record_bytes_max(self, topic: str) -> float:
        """Return the size of the largest record that a topic takes; infinite if it is missing or does not say."""

    def declare_tables(self, tables: Mapping[str, TableHeader]) -> None:
        """Create the topics of tables, and store their columns, as far as the cluster allows."""

    def check_written(self) -> set[str]:
        """Check now and then that no output is lost, and return the topics that were written before `take_over`."""

    def read_back(self, topic: str) -> Iterator[Sequence[RecordOrigin]]:
        """Yield all committed records of a topic, in portions that may be empty."""

    def is_in_use(self, pipeline: str) -> bool:
        """Whether another pipeline runs or has finished its last run. Also true if the lineage hides it."""

    def is_retired(self, pipeline: str) -> bool:
        """Whether `rafka lineage --forget` has retired a pipeline. One that is merely not registered may be running."""

    def close(self) -> None: ...


class SinkInput(Protocol):
    """Where a sink's records come from."""

    def join(
        self, lookup: OffsetLookup, context: ConnectorContext, only_appends: Callable[[], bool] = bool
    ) -> None:
        """Join the pipeline's group, and tell `context.ledger` the ids of the topics.

        `only_appends` says whether a sink that could replace rows has only written tables without a key.
        """

    def poll(self, timeout_s: float, records_max: int, bytes_max: int) -> list[RecordOrigin]:
        """Return committed records, up to about these limits. With a limit of 0 it only stays in the group.

        A rebalance calls the look-up first, and goes back to the stored offsets.
        """

    def set_aside(self, letters: Sequence[EncodedRecord]) -> None:
        """Store dead letters."""

    def is_in_use(self, pipeline: str) -> bool:
        """Whether another pipeline runs or has finished its last run. Also true if the lineage hides it."""

    def store_marks(self) -> None:
        """Store the causes for which the pipeline has diverged."""

    def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit the group's offsets."""

    def forward(self, runs: Sequence[ConnectRun], letters: Sequence[EncodedRecord]) -> None:
        """Store encoded runs, dead letters, and the offsets of all that was polled, in one transaction."""

    def commit_skipped(self) -> None:
        """Move the group past transaction markers and aborted records. All that was polled must be written."""

    def lag(self) -> int | None:
        """Return the number of offsets that have yet to be polled; None before the first assignment."""

    def awaits_other_instances(self) -> bool:
        """Whether other instances have yet to read the records that their partitions had at the first call."""

    def close(self) -> None: ...
