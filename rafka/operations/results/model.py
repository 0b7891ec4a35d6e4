"""The interface of a derived result, and what a comparison reports."""

from collections import Counter
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext
from enum import StrEnum
from typing import NamedTuple, Protocol

import attrs

from rafka.client.reports.lineage.graph import LineageGraph, LineageNode
from rafka.core.errors import RafkaError
from rafka.operations.progress import OperationProgress, ProgressFactory
from rafka.operations.session import WaitLimit


class UnsupportedResult(RafkaError):
    """A program whose result cannot be compared or rebuilt. The message says what to do instead."""


class MissingInput(RafkaError):
    """A rebuild is refused, because the input no longer has all that the result was made from."""

    def __init__(self, losses: Collection[str]) -> None:
        super().__init__(
            f"{'; '.join(losses)}. Nothing was changed: to rebuild all the same, add --allow-loss"
        )


class DifferenceKind(StrEnum):
    """How a result's row differs from the row that the input gives."""

    MISSING = "missing"
    EXTRA = "extra"
    CHANGED = "changed"
    UNSETTLED = "unsettled"
    """The row changed during the comparison, so that it cannot be judged."""


class RowDifference(NamedTuple):
    """A key under which a result differs from its input."""

    kind: DifferenceKind
    table: str
    """The topic, view or table that should have the row."""
    key: str
    """The key as JSON. A row without a key is identified by all its values."""
    columns: tuple[str, ...] = ()
    """For a changed row, the columns that differ."""


@attrs.define
class ComparisonOutcome:
    """The totals of a comparison. Each difference is passed to `on_difference`, since there may be millions."""

    on_difference: Callable[[RowDifference], None]
    title: str
    rows: int = 0
    """The number of rows that the input gives."""
    counts: Counter[DifferenceKind] = attrs.Factory(Counter)
    warnings: list[str] = attrs.Factory(list)
    is_conclusive: bool = True
    """False if the differences may have a harmless reason, which a warning names."""

    @property
    def differing(self) -> int:
        return self.counts.total() - self.counts[DifferenceKind.UNSETTLED]

    def add(self, difference: RowDifference) -> None:
        self.counts[difference.kind] += 1
        if difference.kind is not DifferenceKind.UNSETTLED:
            self.on_difference(difference)

    def doubt(self, reason: str) -> None:
        """Note a reason for which a correct result may differ from its input."""
        self.is_conclusive = False
        self.warn(reason)

    def warn(self, warning: str) -> None:
        if warning not in self.warnings:
            self.warnings.append(warning)


class DerivedResult(Protocol):
    """The result of one program. The methods raise RafkaError."""

    is_rebuilt_by_command: bool
    """Whether the rebuild needs no running program."""
    rewrites_all_rows: bool
    """Whether a rebuild writes every row to the result's topics again, and not only the differences."""

    def compare(self, outcome: ComparisonOutcome, limit: WaitLimit, progress: ProgressFactory) -> None:
        """Add the differences between the result and its input to `outcome`."""

    def plan(self) -> str:
        """Check that the user may rebuild the result, and return what a rebuild would do."""

    def losses(self, rebuilt_topics: Collection[str], rewritten_topics: Collection[str]) -> list[str]:
        """Return the reasons why a rebuild could lose correct rows, or leave wrong ones.

        `rebuilt_topics` are rebuilt earlier, and so will have every current row. `rewritten_topics` are those among
        them that get each row once more.
        """

    def begin_rebuild(self, limit: WaitLimit, progress: ProgressFactory) -> bool:
        """Request the rebuild, and return whether it has begun within the limit."""

    def finish_rebuild(
        self, limit: WaitLimit, progress: ProgressFactory, *, allows_loss: bool = False
    ) -> str | None:
        """Return what the rebuild has done, or None if it has not ended within the limit.

        A loss that only the rebuild itself reveals raises MissingInput, unless it is allowed.
        """


ResultOpener = Callable[[LineageGraph, LineageNode], DerivedResult]
"""Returns a program's result. Raises UnsupportedResult."""


class _HiddenProgress:
    """A display that shows nothing."""

    def advance(self, records: int) -> None:
        pass

    def tell(self, what: str) -> None:
        pass


def without_progress(_verb: str) -> AbstractContextManager[OperationProgress]:
    """The ProgressFactory of a caller that shows no progress."""
    return nullcontext(_HiddenProgress())
