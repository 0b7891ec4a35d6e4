"""The interface of a derived result, and what a comparison reports."""

from collections import Counter
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext
from enum import StrEnum
from typing import Final, NamedTuple, Protocol, runtime_checkable

import attrs

from rafka.client.blocking.session import WaitLimit
from rafka.client.lineage.graph import LineageGraph, LineageNode
from rafka.common.formats.units import counted
from rafka.common.progress import OperationProgress, ProgressFactory
from rafka.core.errors import RafkaError

REJECTED: Final = "rejected, see its dead letter"
"""The explanation of a differing row."""


class UnsupportedResult(RafkaError):
    """A program whose result cannot be compared or rebuilt. The message says what to do instead."""


class MissingDefinition(UnsupportedResult):
    """A result that could be compared or rebuilt if the command had its pipeline's file, or its query."""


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
    reason: str = ""
    """Why the program has not written the row, if that is known. A rebuild alone may not correct such a row."""

    def __str__(self) -> str:
        columns = f" in {', '.join(self.columns)}" if self.columns else ""
        reason = f": {self.reason}" if self.reason else ""
        return f"{self.kind:8} {self.table} {self.key}{columns}{reason}"


@attrs.define
class ComparisonOutcome:
    """The totals of a comparison. Each difference is passed to `on_difference`, since there may be millions."""

    on_difference: Callable[[RowDifference], None]
    title: str
    started_ms: int = 0
    rows: int = 0
    """The number of rows that the input gives."""
    compared_rows: int = 0
    """The number of those rows that were not changing."""
    counts: Counter[DifferenceKind] = attrs.Factory(Counter)
    explained: int = 0
    """The number of differences that have a reason."""
    reasons: set[str] = attrs.Factory(set)
    rejected_keys: set[tuple[str, str]] = attrs.Factory(set)
    """The table and the key of each row that a source rejects, until its difference is added."""
    omissions: list[str] = attrs.Factory(list)
    """A phrase for each part of the input that was left out, apart from the keys that were changing."""
    warnings: list[str] = attrs.Factory(list)
    is_conclusive: bool = True
    """False if the differences may have a harmless reason, which a warning names."""
    is_stuck: bool = False
    """Whether the program is failing, so that it will not write what was left out."""
    runs_user_code: bool = False
    """Whether the rows have passed through code that may give another result each time."""

    @property
    def differing(self) -> int:
        return self.counts.total() - self.counts[DifferenceKind.UNSETTLED]

    @property
    def is_wrong(self) -> bool:
        """Whether there are differences, and no harmless reason for them."""
        return bool(self.differing) and self.is_conclusive

    @property
    def has_compared_nothing(self) -> bool:
        has_left_out = self.counts[DifferenceKind.UNSETTLED] or self.omissions
        return bool(has_left_out and not self.compared_rows and not self.differing)

    @property
    def is_equal(self) -> bool:
        """Whether nothing speaks against the result. A total that changes all the time can never be compared."""
        return not (self.differing or self.is_stuck or (self.has_compared_nothing and self.omissions))

    @property
    def has_passed(self) -> bool:
        """Whether the result equals its whole input, apart from changes during the comparison."""
        return self.is_equal and not (self.omissions or self.has_compared_nothing)

    def totals_text(self) -> str:
        """Return a phrase such as "20 rows, 1 extra"."""
        counts = {kind: self.counts[kind] for kind in DifferenceKind}
        unsettled = counts.pop(DifferenceKind.UNSETTLED)
        differences = ", ".join(f"{number:,} {kind}" for kind, number in counts.items() if number)
        text = f"{counted(self.rows, 'row')}, {differences or 'no differences'}"
        if self.has_compared_nothing:
            text = "nothing could be compared"
        elif self.is_stuck and not differences:
            text = "it is failing, and has not written all its input"
        changing = [f"{counted(unsettled, 'key')} with changes in progress"] if unsettled else []
        return "; ".join([text, *(f"{part} not compared" for part in (*changing, *self.omissions))])

    def add(self, difference: RowDifference) -> None:
        if (identity := (difference.table, difference.key)) in self.rejected_keys:
            self.rejected_keys.remove(identity)
            self.rows += 1
            has_old_row = difference.kind is DifferenceKind.EXTRA
            kind = DifferenceKind.CHANGED if has_old_row else difference.kind
            difference = difference._replace(kind=kind, reason=REJECTED)
        self.counts[difference.kind] += 1
        if difference.kind is not DifferenceKind.UNSETTLED:
            if difference.reason:
                self.explained += 1
                self.reasons.add(difference.reason)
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


@runtime_checkable
class RenewableResult(Protocol):
    """A result whose comparison can use the work of its own rebuild, so that it is not opened again for that."""

    def renewed(self, graph: LineageGraph, program: LineageNode) -> DerivedResult:
        """Return the result, with the lineage as it is after the rebuild."""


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
