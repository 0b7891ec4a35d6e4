"""Runs: the form in which records pass from a source through the transforms to a sink.

A *run* has those records of a batch that can be treated alike, as columns, so that what they share is worked out once.
They need not be neighbours, since the changes of tables alternate. Each record therefore has a *number*, which is its
place in the batch's order. An unusual record is a run of one.
"""

from collections import defaultdict
from collections.abc import Callable, Container, Hashable, Iterable, Sequence
from functools import cached_property
from itertools import chain, groupby, repeat
from operator import attrgetter
from typing import Any, Protocol, Self, TypeAlias, TypeVar

import attrs

from rafka.common.formats.datatypes import DataType
from rafka.connect.column_loops import classes_of, has_one_layout, origin_columns
from rafka.connect.errors import RejectedRecord
from rafka.connect.records import (
    ConnectRecord,
    EncodedColumns,
    EncodedRecord,
    RecordHeaders,
    RecordOrigin,
    fields_of,
    new_record,
)

Rejections: TypeAlias = dict[int, RejectedRecord]
"""Why records cannot be written, by their numbers."""
CONSTANT = (None,)
"""For `split`, a column whose cells are known to be equal."""


class Divisible(Protocol):
    """A run, or something that has been made of one."""

    @property
    def numbers(self) -> list[int]: ...

    def select(self, indices: Sequence[int]) -> Self: ...


Item = TypeVar("Item")
Result = TypeVar("Result")
Run = TypeVar("Run", bound=Divisible)


@attrs.define(eq=False, kw_only=True)
class ConnectRun:
    """One or more records with the same topic and schemas, whose keys are of one class, and likewise their values.

    The fields are those of `ConnectRecord`. Runs share their columns, so nothing may modify one.
    """

    numbers: list[int]
    """In ascending order."""
    keys: list[Any]
    values: list[Any]
    headers: list[RecordHeaders]
    timestamps: list[int | None]
    origins: list[Any]
    topic: str = ""
    partition: int | None = None
    key_schema: DataType | None = None
    value_schema: DataType | None = None
    is_new: bool = False
    places: list[str] | None = None
    made_of: list[ConnectRecord] | None = None
    """The records, if the run was made of them and is unchanged. They have the rare fields that a run lacks."""

    def __len__(self) -> int:
        return len(self.numbers)

    @property
    def has_tombstones(self) -> bool:
        """Whether the records are tombstones."""
        return self.values[0] is None

    def replace(self, **fields: Any) -> "ConnectRun":
        """Return a run with other columns or other shared fields."""
        return attrs.evolve(self, made_of=None, **fields)

    def select(self, indices: Sequence[int]) -> "ConnectRun":
        """Return the records at some ascending indices."""
        return ConnectRun(
            numbers=picked(self.numbers, indices),
            keys=picked(self.keys, indices),
            values=picked(self.values, indices),
            headers=picked(self.headers, indices),
            timestamps=picked(self.timestamps, indices),
            origins=picked(self.origins, indices),
            topic=self.topic,
            partition=self.partition,
            key_schema=self.key_schema,
            value_schema=self.value_schema,
            is_new=self.is_new,
            places=self.places and picked(self.places, indices),
            made_of=self.made_of and picked(self.made_of, indices),
        )

    def by_class(self) -> list["ConnectRun"]:
        """Make runs of columns whose keys or values may be of several classes."""
        return split(self, class_column(self.keys), class_column(self.values))

    def rows(self) -> list[dict[str, Any]]:
        """Return each value as fields, like `fields_of`. Raises RejectedRecord."""
        return self.values if isinstance(self.values[0], dict) else list(map(fields_of, self.records()))

    def first(self) -> ConnectRecord:
        return self.made_of[0] if self.made_of else self._record(0)

    def records(self) -> list[ConnectRecord]:
        return self.made_of or list(map(self._record, range(len(self))))

    def _record(self, index: int) -> ConnectRecord:
        return new_record(
            self.values[index],
            self.keys[index],
            self.topic,
            self.headers[index],
            self.value_schema,
            self.key_schema,
            self.origins[index],
            self.timestamps[index],
            self.partition,
            is_new=self.is_new,
            place=self.places[index] if self.places else "",
        )


class BatchRuns:
    """The runs of one batch, in the order of their first records."""

    def __init__(self, runs: Iterable[ConnectRun]) -> None:
        self.runs = sorted(runs, key=lambda run: run.numbers[0])

    def __len__(self) -> int:
        return sum(map(len, self.runs))

    @cached_property
    def records(self) -> list[ConnectRecord]:
        """All records, in their order."""
        return in_order(self.runs, [run.records() for run in self.runs])

    @cached_property
    def by_number(self) -> dict[int, ConnectRecord]:
        return dict(zip(in_order(self.runs, [run.numbers for run in self.runs]), self.records, strict=True))


def column(items: Iterable[Any], field: str) -> list[Any]:
    """Return one attribute of each item."""
    return list(map(attrgetter(field), items))


def picked(cells: Sequence[Item], indices: Iterable[int]) -> list[Item]:
    """Return the cells at some indices."""
    return list(map(cells.__getitem__, indices))


def is_constant(cells: Sequence[object]) -> bool:
    """Whether all cells of a column that is not empty are equal."""
    return cells[0] == cells[-1] and cells.count(cells[0]) == len(cells)


def mapped(function: Callable[[Any], Result], cells: Sequence[Hashable]) -> list[Result]:
    """Return the result for each cell of a column, calling the function once for all cells that are equal."""
    if is_constant(cells):
        return [function(cells[0])] * len(cells)
    results = {cell: function(cell) for cell in dict.fromkeys(cells)}
    return list(map(results.__getitem__, cells))


def class_column(cells: list[Any]) -> Iterable[Hashable]:
    """Return the column by which `split` divides a run according to the classes of these cells."""
    return map(type, cells) if len(classes_of(cells)) > 1 else CONSTANT


def layout_column(rows: list[Any]) -> Iterable[Hashable]:
    """Like `class_column`, for the field names of cells of one class."""
    return map(tuple, rows) if isinstance(rows[0], dict) and not has_one_layout(rows) else CONSTANT


def _groups(count: int, columns: Iterable[Iterable[Hashable]]) -> Sequence[Sequence[int]]:
    """Return the indices of the records that agree in all columns, for each such group."""
    varying = [cells for cells in map(list, columns) if not is_constant(cells)]
    if not varying:
        return [range(count)]
    groups = defaultdict[Hashable, list[int]](list)
    for index, kind in enumerate(zip(*varying, strict=True) if len(varying) > 1 else varying[0]):
        groups[kind].append(index)
    return list(groups.values())


def split(run: Run, *columns: Iterable[Hashable]) -> list[Run]:
    """Divide a run into parts whose records agree in each of these columns."""
    groups = _groups(len(run.numbers), columns) if len(run.numbers) > 1 else ()
    return list(map(run.select, groups)) if len(groups) > 1 else [run]


def in_order(runs: Sequence[Divisible], columns: Sequence[Iterable[Item]]) -> list[Item]:
    """Merge a column of each run into one, in the order of the batch."""
    if len(runs) == 1:
        return list(columns[0])
    cells = list(chain.from_iterable(columns))
    numbers = list(chain.from_iterable(run.numbers for run in runs))
    return picked(cells, sorted(range(len(numbers)), key=numbers.__getitem__))


def without(runs: Iterable[ConnectRun], numbers: Container[int]) -> list[ConnectRun]:
    """Return runs without the records of these numbers."""
    kept = (
        (run, [index for index, number in enumerate(run.numbers) if number not in numbers]) for run in runs
    )
    return [run.select(indices) for run, indices in kept if indices]


def convert_runs(
    convert: Callable[[Run], Iterable[Result]], runs: Iterable[Run], rejected: Rejections
) -> list[Result]:
    """Return all that `convert` makes of the runs.

    It raises RejectedRecord for a whole run. Its parts are then tried, until the records at fault are in `rejected`.
    """
    results: list[Result] = []
    for run in runs:
        try:
            results += list(convert(run))
            continue
        except RejectedRecord as error:
            if (count := len(run.numbers)) == 1:
                rejected.setdefault(run.numbers[0], error)
                continue
        # Few levels of large parts keep the cost bounded, whether one record is rejected or all.
        size = max(1, count // 32)
        parts = (run.select(range(start, min(count, start + size))) for start in range(0, count, size))
        results += convert_runs(convert, parts, rejected)
    return results


def changed_singly(
    change: Callable[[ConnectRecord], Iterable[ConnectRecord]], run: ConnectRun
) -> list[ConnectRun]:
    """Pass each record of a run to a function that makes at most one of it. The results keep their numbers."""
    results = {
        number: result
        for number, record in zip(run.numbers, run.records(), strict=True)
        for result in change(record)
    }
    numbers, parts = list(results), runs_of(list(results.values()))
    for part in parts:
        part.numbers = picked(numbers, part.numbers)
    return parts


def runs_of(records: Sequence[ConnectRecord]) -> list[ConnectRun]:
    """Make runs of records, which are numbered from 0."""
    if not records:
        return []
    keys, values = column(records, "key"), column(records, "value")
    whole = ConnectRun(
        numbers=list(range(len(records))),
        keys=keys,
        values=values,
        headers=list(map(tuple, column(records, "headers"))),
        timestamps=column(records, "timestamp"),
        origins=column(records, "origin"),
        made_of=list(records),
    )
    # Types are compared by identity, which is faster, and tells apart those that differ only in their traits.
    runs = split(
        whole,
        *(column(records, field) for field in ("topic", "partition", "is_new")),
        *(map(id, column(records, field)) for field in ("key_schema", "value_schema")),
        *map(class_column, (keys, values, column(records, "dropped_row"))),
    )
    for run in runs:
        first = run.first()
        run.topic, run.partition, run.is_new = first.topic, first.partition, first.is_new
        run.key_schema, run.value_schema = first.key_schema, first.value_schema
    return runs


def runs_of_encoded(records: Sequence[EncodedRecord], after: Iterable[ConnectRun] = ()) -> list[ConnectRun]:
    """Make encoded runs of records, numbered so that they follow the records of the runs `after`."""
    first_number = max((run.numbers[-1] + 1 for run in after), default=0)
    runs = runs_of(
        [
            new_record(value, key, topic, headers, timestamp=timestamp, partition=partition)
            for topic, key, value, headers, timestamp, partition in records
        ]
    )
    for run in runs:
        run.numbers = [first_number + number for number in run.numbers]
    return runs


def raw_runs(polled: Sequence[RecordOrigin]) -> list[ConnectRun]:
    """Make runs of the records that a consumer has read, with their bytes. They are numbered from 0."""
    if not polled:
        return []
    topics, keys, values, headers, timestamps = origin_columns(polled)
    whole = ConnectRun(
        numbers=list(range(len(polled))),
        keys=keys,
        values=values,
        headers=headers,
        timestamps=timestamps,
        origins=list(polled),
    )
    runs = split(whole, topics, class_column(keys), class_column(values))
    for run in runs:
        run.topic = run.origins[0].topic
    return runs


def encoded_records(runs: Sequence[ConnectRun]) -> list[EncodedRecord]:
    """Return the records of encoded runs, in their order."""
    fields = [
        zip(repeat(run.topic), run.keys, run.values, run.headers, run.timestamps, repeat(run.partition))
        for run in runs
    ]
    # `tuple.__new__` saves the cost of the constructor.
    return in_order(runs, [map(tuple.__new__, repeat(EncodedRecord), of_run) for of_run in fields])


def encoded_columns(
    records: Sequence[EncodedRecord], runs: Iterable[ConnectRun] = ()
) -> list[EncodedColumns]:
    """Return encoded runs and then further records as a producer takes them, in the order of each topic."""
    parts = []
    by_topic = attrgetter("topic")
    for topic, group in groupby(sorted(runs, key=by_topic), by_topic):
        of_topic = list(group)
        if is_constant(column(of_topic, "partition")):
            fields = ("keys", "values", "headers", "timestamps")
            keys, values, headers, times = (in_order(of_topic, column(of_topic, field)) for field in fields)
            parts.append(EncodedColumns(topic, keys, values, headers, times, of_topic[0].partition))
        else:
            parts += encoded_columns(encoded_records(of_topic))
    for (topic, partition), alike in groupby(sorted(records, key=by_topic), attrgetter("topic", "partition")):
        _, keys, values, headers, times, _ = map(list, zip(*alike, strict=True))
        parts.append(EncodedColumns(topic, keys, values, headers, times, partition))
    return parts
