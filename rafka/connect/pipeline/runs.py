"""Runs: the records of a batch that can be treated alike, so that what they share is worked out once.

A run's records need not be neighbours, since the changes of tables alternate. An unusual record is a run of one.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import TypeVar

from rafka.connect.errors import RejectedRecord

Item = TypeVar("Item")
Result = TypeVar("Result")


def in_runs(
    convert: Callable[[Sequence[Item]], Sequence[Result]], items: Sequence[Item], kinds: Iterable[Hashable]
) -> Sequence[Result | RejectedRecord]:
    """Convert the items of each kind together, and return one result for each item, in their order.

    `convert` raises RejectedRecord for a whole run. The result is then that error for the items that cause it.
    """
    kinds = list(kinds)
    if not kinds or kinds.count(kinds[0]) == len(kinds):
        return _results(convert, items)
    runs = defaultdict[Hashable, list[Item]](list)
    for kind, item in zip(kinds, items, strict=True):
        runs[kind].append(item)
    results: dict[Hashable, Iterator[Result | RejectedRecord]]
    results = {kind: iter(_results(convert, run)) for kind, run in runs.items()}
    return list(map(next, map(results.__getitem__, kinds)))


def _results(
    convert: Callable[[Sequence[Item]], Sequence[Result]], run: Sequence[Item]
) -> Sequence[Result | RejectedRecord]:
    try:
        return convert(run) if run else []
    except RejectedRecord as error:
        if len(run) == 1:
            return [error]
    # Few levels of large parts keep the cost bounded, whether one record is rejected or all.
    size = max(1, len(run) // 32)
    return [
        result
        for start in range(0, len(run), size)
        for result in _results(convert, run[start : start + size])
    ]
