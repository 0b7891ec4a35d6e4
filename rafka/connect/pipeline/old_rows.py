"""Notices the transforms that can leave an old row in a destination that keeps a table.

A filter drops the update by which a row stops matching. A route or a new key sends that update elsewhere. The setting
`old_rows` says what the user wants then, and a transform without it is *undecided*.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from attrs import evolve

from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import ABSENT, field_at
from rafka.connect.pipeline.transforms import ENVELOPE_PART, FilterTransform, is_reshaping, undecided_fields
from rafka.connect.records import GENERATION_HEADER, ConnectRecord
from rafka.connect.worker.task import ConnectTask, LimitedTransform, RecordTransform
from rafka.formats.table_header import TABLE_HEADER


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


def with_watched_transforms(
    task: ConnectTask, mark: Callable[[str], object], dropped: list[ConnectRecord] | None = None
) -> ConnectTask:
    """Return a task whose undecided transforms call `mark` with a cause when they may have left an old row.

    A sink can look whether such a row exists. It passes the list `dropped`, which gets what the filters drop instead.
    """

    def watched(
        transform: RecordTransform, later: Sequence[RecordTransform], record: ConnectRecord
    ) -> list[ConnectRecord]:
        results = list(transform(record))
        is_filter = isinstance(transform, FilterTransform)
        if record.value is None or record.is_new or (is_filter and results):
            return results
        if is_filter and dropped is not None:
            dropped.extend(reshaped(later, record))
        elif name := _changeable_field(transform, record):
            if is_filter:
                mark(
                    f"its output may keep rows that no longer match the filter on {name}:"
                    " set old_rows on the filter to delete or keep"
                )
            elif _is_row_of_table(record):
                mark(
                    f"a row whose field {name} changes stays under its old key or route too:"
                    " use a view instead of that transform, or set its old_rows to keep"
                )
        return results

    def wrapped(transform: RecordTransform, later: Sequence[RecordTransform]) -> RecordTransform:
        if isinstance(transform, LimitedTransform):
            return evolve(transform, transform=wrapped(transform.transform, later))
        return partial(watched, transform, later) if undecided_fields(transform) else transform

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
