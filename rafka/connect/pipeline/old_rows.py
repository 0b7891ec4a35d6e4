"""Applies the transforms of a pipeline that keeps a table, so that they leave no old row in the destination.

A filter drops the update by which a row stops matching, so it deletes the row instead, as WHERE would. A route or a new
key would send an update elsewhere, and the user's code can do either. They stop the pipeline before it writes such a
record. A transform with the setting `old_rows` does neither, and one without it is *undecided*.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Final

from attrs import evolve

from rafka.connect.connectors.sql.missing_fields import MissingField, meaning_of_missing
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import ABSENT, field_at
from rafka.connect.pipeline.topics import likeliest
from rafka.connect.pipeline.transforms import (
    ENVELOPE_PART,
    TRANSFORMS,
    FilterTransform,
    is_code,
    is_reshaping,
    keyed_by,
    undecided_fields,
)
from rafka.connect.records import ConnectRecord, fields_of, is_row_of_table, to_bytes
from rafka.connect.results.table_source import TableSource
from rafka.connect.typed.logical import is_placeholder
from rafka.connect.worker.task import (
    ConnectTask,
    KeepingTransform,
    LimitedTransform,
    PluginTransform,
    RecordTransform,
)

KEEP: Final = 'old_rows = "keep"'
MOVED_BY_CODE: Final = (
    "a transform's code has given a row another key or topic, so an update could leave the old row behind:"
    f" use a view instead, or give the transform {KEEP} if that cannot happen or is intended"
)
DROPPED_BY_CODE: Final = (
    "a transform's code has dropped a record, whose row would keep its old values: let the code return"
    f" a tombstone, or give the transform {KEEP} if the records are events or that is intended"
)
KEEPING_PLACE: Final = tuple(TRANSFORMS[name] for name in ("filter", "select", "set", "mask", "cast"))
"""The transforms that change neither a record's topic nor the names in its key."""


def _bare(transform: RecordTransform) -> RecordTransform:
    """Return a transform without the wrappers of the setting `only` and of a dry run."""
    while not isinstance(transform, KeepingTransform | PluginTransform) and hasattr(transform, "transform"):
        transform = transform.transform
    return transform


def filter_settings(transforms: Iterable[RecordTransform]) -> set[str | None]:
    """Return the values of `old_rows` that the filters among some transforms have."""
    return {bare.old_rows for bare in map(_bare, transforms) if isinstance(bare, FilterTransform)}


def _applies(transform: RecordTransform, record: ConnectRecord) -> bool:
    """Whether the setting `only` lets a transform see a record. A dry run has one more wrapper around it."""
    for layer in (transform, getattr(transform, "transform", None)):
        if isinstance(layer, LimitedTransform):
            return layer.applies_to(record.topic)
    return True


def reshaped(transforms: Iterable[RecordTransform], record: ConnectRecord) -> list[ConnectRecord]:
    """Return a record that is not written, with the key and the topic that it would have got.

    Filters are left out, and so is the user's code, which may have side effects.
    """
    records = [record]
    with suppress(RejectedRecord, FatalError):
        for transform in transforms:
            if is_reshaping(_bare(transform)):
                records = [result for current in records for result in transform(current)]
        return records
    return []


def _is_in_key(record: ConnectRecord, name: str) -> bool:
    """Whether a field is a part of a record's key, so that no update can change it."""
    return field_at(record.key, ENVELOPE_PART.sub("", name)) is not ABSENT


def _has_same_place(record: ConnectRecord, result: ConnectRecord) -> bool:
    if result.topic != record.topic:
        return False
    return result.key == record.key or is_same_key(to_bytes(result.key), to_bytes(record.key))


def is_same_key(one: bytes | None, other: bytes | None) -> bool:
    """Whether two keys are equal but for their spelling. A WebAssembly module returns a key as bytes."""
    return one == other or bool(likeliest(one or b"") == likeliest(other or b""))


class TableTransforms:
    """The transforms of a task that keeps a table."""

    def __init__(self, task: ConnectTask) -> None:
        self._task = task
        self._transforms = task.transforms
        self._bare = list(map(_bare, task.transforms))
        self._placing_fields = list(map(undecided_fields, self._bare))
        self._is_code = list(map(is_code, self._bare))
        self._feeds_sql_sink = task.writes is None or task.is_linked

    def __call__(self, record: ConnectRecord, first: int = 0) -> list[ConnectRecord]:
        """Apply the transforms from the index `first` on. Raises RejectedRecord and FatalError."""
        for index in range(first, len(self._transforms)):
            transform = self._transforms[index]
            bare = self._bare[index]
            results = list(transform(record))
            if isinstance(bare, FilterTransform):
                if not results and bare.old_rows is None:
                    return self._deletions(record, index, bare.field)
            elif self._is_code[index] and not isinstance(bare, KeepingTransform):
                self._check_code(record, results)
            elif self._placing_fields[index] and _applies(transform, record):
                self._check_fields(record, self._placing_fields[index])
            if len(results) != 1:
                return [final for result in results for final in self(result, index + 1)]
            (record,) = results
        return [record]

    def check_tables(self, source: TableSource) -> None:
        """Refuse a route or a key before the first row, as far as the keys of an opened source's tables decide that."""
        if not any(self._placing_fields) or getattr(self._task.settings, "format", "rows") != "rows":
            return
        for table, key in source.table_keys().items():
            row = ConnectRecord({}, dict.fromkeys(key) or None, table)
            for transform, bare, names in zip(
                self._transforms, self._bare, self._placing_fields, strict=True
            ):
                if _applies(transform, row):
                    self._check_fields(row, names)
                    if not isinstance(bare, KEEPING_PLACE):
                        break  # only the records can show the key and the topic after this transform

    def _is_row(self, record: ConnectRecord) -> bool:
        return record.key is not None and (self._task.has_rows or is_row_of_table(record))

    def _check_fields(self, record: ConnectRecord, names: Sequence[str]) -> None:
        """Refuse a route or a key by a field that can change. Events get other keys and routes on purpose."""
        changeable = [name for name in names if not _is_in_key(record, name)]
        if changeable and record.value is not None and self._is_row(record):
            raise FatalError(
                f"a row whose field {changeable[0]} changes would stay under its old key or route too: use a view"
                f" instead of that transform, or give it {KEEP} if the field never changes or that is intended"
            )

    def _check_code(self, record: ConnectRecord, results: Sequence[ConnectRecord]) -> None:
        if self._is_row(record) and not all(_has_same_place(record, result) for result in results):
            raise FatalError(MOVED_BY_CODE)
        if not results and self._names_row(record):
            raise FatalError(DROPPED_BY_CODE)

    def _names_row(self, record: ConnectRecord) -> bool:
        """Whether the destination may have a row with a record's key."""
        if not self._feeds_sql_sink:
            return record.key is not None
        return isinstance(record.key, dict) or bool(self._task.sink_key) or self._is_row(record)

    def _deletions(self, record: ConnectRecord, index: int, field: str) -> list[ConnectRecord]:
        """Return the tombstones for the row of a record that the filter at `index` has dropped."""
        if record.is_new or _is_in_key(record, field):
            return []  # no earlier record of this row can have matched
        refusal = self._refusal(record, field)
        later = range(index + 1, len(self._transforms))
        code_index = next(
            (at for at in later if self._is_code[at] and _applies(self._transforms[at], record)), None
        )
        dropped = reshaped(self._transforms[index + 1 : code_index], record)
        if code_index is None:
            return [tombstone for row in dropped if (tombstone := self._tombstone(row, refusal))]
        if not any(map(self._names_row, dropped)):
            return []
        if refusal:
            raise FatalError(refusal)
        if not self._is_row(record):
            raise FatalError(
                f"the filter on {field} cannot tell which row to delete, since the code after it may choose the key:"
                f" put the filter last, or give it {KEEP} if the records are events"
            )
        # The code gets the same tombstone as for a row that its source has deleted.
        tombstones = (evolve(row, value=None, value_schema=None) for row in dropped)
        return [result for tombstone in tombstones for result in self(tombstone, code_index)]

    def _refusal(self, record: ConnectRecord, field: str) -> str:
        """Say why a dropped record does not show that its row has stopped matching, or return "" if it does."""
        task = self._task
        fields = fields_of(record)
        paths = accumulate(field.split("."), "{}.{}".format)
        contents = [content for path in paths if (content := field_at(fields, path)) is not ABSENT]
        is_left_out = any(map(is_placeholder, contents))
        if not is_left_out and field_at(fields, field) is not ABSENT:
            return ""
        problem = f"a record lacks the field {field}, so the filter cannot tell whether its row still matches"
        if is_left_out or meaning_of_missing(record, None) is MissingField.UNCHANGED:
            return (
                f'{problem}: capture the table with toast = "read" or REPLICA IDENTITY FULL, or give the filter {KEEP}'
                " to drop such records"
            )
        # A record replaces the whole row in a topic, and an object replaces the whole column in a table.
        if contents or not self._feeds_sql_sink:
            return ""
        setting = task.sink_missing_fields
        is_captured = task.reads is None and task.has_rows and setting is None
        if is_captured or meaning_of_missing(record, setting) is MissingField.NULL:
            return ""
        return (
            f'{problem}: set missing_fields = "null" in [sink] if each record is a whole row, or give the filter'
            f" {KEEP} to drop such records"
        )

    def _tombstone(self, record: ConnectRecord, refusal: str) -> ConnectRecord | None:
        """Return the tombstone of a dropped record that has its final key and topic, or None if it has no row."""
        task = self._task
        try:
            if task.writes is None and record.value is not None:
                # Only the sink knows its table's key, which may consist of any fields.
                return evolve(
                    record, value=None, value_schema=None, dropped_row=fields_of(record), refusal=refusal
                )
            if task.is_linked and not all(_is_in_key(record, name) for name in task.sink_key):
                record = keyed_by(task.sink_key, record)
        except RejectedRecord:
            return None
        if not self._names_row(record):
            return None
        if refusal:
            raise FatalError(refusal)
        return evolve(record, value=None, value_schema=None)
