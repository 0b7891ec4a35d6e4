"""Notices the transforms that can leave an old row in a destination that keeps a table.

A filter drops the update by which a row stops matching. A route or a new key sends that update elsewhere. The setting
`old_rows` says what the user wants then, and a transform without it is *undecided*.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from attrs import evolve

from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import ABSENT, field_at
from rafka.connect.pipeline.transforms import ENVELOPE_PART, FilterTransform, is_reshaping, undecided_fields
from rafka.connect.records import GENERATION_HEADER, ConnectRecord
from rafka.connect.worker.task import ConnectTask, LimitedTransform, RecordTransform
from rafka.formats.table_header import TABLE_HEADER

WATCHED_KEYS_MAX: Final = 100_000


def _unlimited(transform: RecordTransform) -> RecordTransform:
    return transform.transform if isinstance(transform, LimitedTransform) else transform


def filter_warnings(task: ConnectTask) -> list[str]:
    """Return a warning for each undecided filter of a task whose destination keeps a table."""
    return [
        f"warning: a row keeps its old values if its field {transform.field} stops matching the filter:"
        ' set old_rows = "delete" on the filter, or "keep" if that is intended'
        for transform in map(_unlimited, task.transforms)
        if task.keeps_table and isinstance(transform, FilterTransform) and transform.old_rows is None
    ]


def reshaped(transforms: Iterable[RecordTransform], record: ConnectRecord) -> list[ConnectRecord]:
    """Return a record that is not written, with the key and the topic that it would have got.

    Filters are left out, and so is the user's code, which may have side effects.
    """
    records = [record]
    with suppress(RejectedRecord, FatalError):
        for transform in transforms:
            if is_reshaping(_unlimited(transform)):
                records = [result for current in records for result in transform(current)]
        return records
    return []


class _WatchedTransform:
    """An undecided transform that calls `mark` when it gives a row another place than before, or none.

    `has_row` is asked about a dropped record whose key the transform has not seen, in the form that it would have got.
    """

    def __init__(
        self,
        transform: RecordTransform,
        later: Sequence[RecordTransform],
        mark: Callable[[str], object],
        dropped: list[ConnectRecord] | None,
        has_row: Callable[[ConnectRecord], bool] | None,
    ) -> None:
        self._transform = transform
        self._is_filter = isinstance(transform, FilterTransform)
        self._later = later
        self._mark = mark
        self._dropped = dropped if self._is_filter else None
        self._has_row = has_row if self._is_filter else None
        self._places: dict[int, tuple[int | None, int]] = {}
        """By the hash of a key: the hash of its row's place, or None without a row, and the record's offset."""

    def __call__(self, record: ConnectRecord) -> list[ConnectRecord]:
        results = list(self._transform(record))
        if self._dropped is not None:
            if not (results or record.is_new):
                self._dropped.extend(reshaped(self._later, record))
        elif (name := _changeable_field(self._transform, record)) and self._leaves_row(record, results):
            if self._is_filter:
                self._mark(
                    f"its output keeps rows that no longer match the filter on {name}:"
                    " set old_rows on the filter to delete or keep"
                )
            elif _is_row_of_table(record):
                self._mark(
                    f"a row whose field {name} changes stays under its old key or route too:"
                    " use a view instead of that transform, or set its old_rows to keep"
                )
        return results

    def _leaves_row(self, record: ConnectRecord, results: Sequence[ConnectRecord]) -> bool:
        """Note where a record goes, and return whether its key still has a row in another place."""
        key = hash((record.topic, repr(record.key)))
        offset = record.origin.offset if record.origin else -1
        earlier = self._places.get(key)
        if earlier and 0 <= offset <= earlier[1]:  # the record is read again, as after a rebalance
            return False
        if len(self._places) >= WATCHED_KEYS_MAX:
            self._places.clear()
            self._has_row = None  # its answers are only right for keys that have not been written since
        is_row = bool(results) and record.value is not None
        place = hash((results[0].topic, repr(results[0].key))) if is_row else None
        self._places[key] = place, offset
        if record.value is None or record.is_new:
            return False
        if earlier:
            return earlier[0] not in (None, place)
        return (
            not results
            and self._has_row is not None
            and any(map(self._has_row, reshaped(self._later, record)))
        )


def with_watched_transforms(
    task: ConnectTask,
    mark: Callable[[str], object],
    dropped: list[ConnectRecord] | None = None,
    has_row: Callable[[ConnectRecord], bool] | None = None,
) -> ConnectTask:
    """Return a task whose undecided transforms call `mark` with a cause when they have left an old row.

    A sink can look whether such a row exists. It passes the list `dropped`, which gets what the filters drop instead.
    A source passes `has_row`, which says whether an earlier run has written a record's row.
    """

    def wrapped(transform: RecordTransform, later: Sequence[RecordTransform]) -> RecordTransform:
        if isinstance(transform, LimitedTransform):
            return evolve(transform, transform=wrapped(transform.transform, later))
        if not undecided_fields(transform):
            return transform
        return _WatchedTransform(transform, later, mark, dropped, has_row)

    if not task.keeps_table:
        return task
    transforms = task.transforms
    return evolve(
        task,
        transforms=[
            wrapped(transform, transforms[index + 1 :]) for index, transform in enumerate(transforms)
        ],
    )


def _changeable_field(transform: RecordTransform, record: ConnectRecord) -> str | None:
    """Return a field that decides about a keyed record, and that is no part of its key."""
    if record.key is None:
        return None
    names = undecided_fields(transform)
    return next((name for name in names if field_at(record.key, ENVELOPE_PART.sub("", name)) is ABSENT), None)


def _is_row_of_table(record: ConnectRecord) -> bool:
    """Whether a record comes from a table or a view. Events are often given other keys and routes on purpose."""
    if record.origin is None:
        return isinstance(record.key, dict)
    return any(name in (GENERATION_HEADER, TABLE_HEADER) for name, _ in record.origin.headers)
