"""What a source must offer so that its topics can be rebuilt, and compared with its tables."""

from collections.abc import Callable, Sequence
from typing import Protocol, runtime_checkable

from rafka.connect.records import SourcePositions


@runtime_checkable
class RereadableSource(Protocol):
    """A source that can read its system again from the beginning."""

    def open_for_rebuild(self, positions: SourcePositions) -> None:
        """Like `open`, but begin again. The first batch must have positions from which `open` continues that work."""


@runtime_checkable
class TableSource(RereadableSource, Protocol):
    """A source whose topics mirror tables. In a dry run, it reads each row once, and then polls None or ends."""

    def open_for_rebuild(self, positions: SourcePositions) -> None:
        """Like `open`, but skip any gap, and read each table again in a new generation that ends with a sweep.

        The positions of the first batch must record this work, so that `open` continues it after a restart.
        """

    def is_reading_tables(self) -> bool:
        """Whether a table is still being read."""

    def table_keys(self) -> dict[str, Sequence[str]]:
        """After `open`: return the columns of each table's key, if any, by the `topic` of its records."""

    def progress_check(self) -> Callable[[SourcePositions], bool]:
        """After a dry run: return a test of whether a pipeline's positions include all that the dry run has seen."""
