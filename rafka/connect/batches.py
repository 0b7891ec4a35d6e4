"""What a source returns from a poll, and what a sink gets to write.

Users' connectors see a list of records. Rafka's own work on runs, and the list is made only if somebody asks for it.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from typing import Any, Protocol, runtime_checkable

import attrs

from rafka.client.offsets import TopicPartition
from rafka.common.formats.datatypes import DataType
from rafka.connect.column_loops import AddedRecords
from rafka.connect.records import ConnectRecord, RecordHeaders
from rafka.connect.runs import BatchRuns, ConnectRun, Rejections, runs_of


@attrs.frozen(eq=False)
class RecordKind:
    """What many records of a source share. Those that are added with the same object become one run."""

    topic: str
    key_schema: DataType | None
    value_schema: DataType | None
    is_new: bool = False
    headers: RecordHeaders = ()


@attrs.define
class SourceBatch:
    """The result of a poll. Its records and positions are committed in one transaction, or not at all."""

    _records: list[ConnectRecord] = attrs.field(factory=list)
    positions: dict[str, Any] = attrs.field(factory=dict)
    """The streams that have moved, with their positions after these records. None forgets a stream."""
    receipts: list[Any] = attrs.field(factory=list)
    """Whatever the connector needs in `acknowledge`, such as delivery tags."""
    is_last: bool = False
    """Whether the source has ended."""
    written: int = attrs.field(default=0, kw_only=True)
    """The records that a source with `writes_topics` has written."""
    written_topics: frozenset[str] = attrs.field(default=frozenset(), kw_only=True)
    """The topics of those records."""
    renewed_tables: list[str] = attrs.field(factory=list, kw_only=True)
    """The tables, by their records' `topic`, that start a generation after this batch. See `marks_rows`."""
    swept_tables: list[str] = attrs.field(factory=list, kw_only=True)
    """The tables whose rows of earlier generations are deleted after this batch, before the next poll."""
    new_columns: dict[str, list[str]] = attrs.field(factory=dict, kw_only=True)
    """The present columns of those swept tables that lose all their rows because their key has changed."""
    rejected: list[tuple[ConnectRecord, str]] = attrs.field(factory=list)
    _added: AddedRecords = attrs.field(factory=AddedRecords, init=False, eq=False, repr=False)
    """The records from `add`, which come after `_records`."""
    add: Callable[..., None] = attrs.field(init=False, eq=False, repr=False)
    """`AddedRecords.add`, which appends a record without making an object of it."""

    def __attrs_post_init__(self) -> None:
        self.add = self._added.add

    @property
    def records(self) -> list[ConnectRecord]:
        if self._added.count:
            self.records = self.runs().records
        return self._records

    @records.setter
    def records(self, records: list[ConnectRecord]) -> None:
        self._records = records
        self._added.clear()

    @property
    def record_count(self) -> int:
        return len(self._records) + self._added.count

    def runs(self) -> BatchRuns:
        """Return all records as runs, numbered from 0."""
        runs = runs_of(self._records)
        for kind, fields in self._added.columns.items():
            keys, values, indices, places = fields
            numbers = [len(self._records) + index for index in indices] if self._records else indices
            nothing: list[Any] = [None] * len(numbers)
            runs += ConnectRun(
                numbers=numbers,
                keys=keys,
                values=values,
                headers=[kind.headers] * len(numbers),
                timestamps=nothing,
                origins=nothing,
                topic=kind.topic,
                key_schema=kind.key_schema,
                value_schema=kind.value_schema,
                is_new=kind.is_new,
                places=places,
            ).by_class()
        return BatchRuns(runs)

    def reject(self, record: ConnectRecord, reason: str) -> None:
        """Make a dead letter of unreadable input. A pipeline without dead letters stops instead."""
        self.rejected.append((record, reason))


@attrs.frozen(slots=False)
class SinkBatch:
    """The records for one `write` of a sink, in the order of each partition."""

    _records: list[ConnectRecord] | BatchRuns
    offsets: Mapping[TopicPartition, range]
    """The range of offsets that the batch covers in each partition; its `stop` is the next offset to read.

    Filters and dead letters leave gaps, so a range may include offsets that have no record.
    """
    reject: Callable[[ConnectRecord, str], None]
    """Call it with a record that can never be written, and the reason; then go on without that record.

    It returns once the dead letter is stored. In a pipeline without dead letters it raises FatalError.
    """

    @property
    def records(self) -> list[ConnectRecord]:
        return self._records.records if isinstance(self._records, BatchRuns) else self._records

    @property
    def runs(self) -> list[ConnectRun]:
        """The same records in the form that Rafka's own sinks read, which is described in `runs.py`."""
        return self._runs.runs

    @cached_property
    def _runs(self) -> BatchRuns:
        return self._records if isinstance(self._records, BatchRuns) else BatchRuns(runs_of(self._records))

    def reject_numbers(self, rejected: Rejections) -> None:
        """Call `reject` for records of the runs, in their order."""
        for number in sorted(rejected):
            self.reject(self._runs.by_number[number], str(rejected[number]))


class NeedsWholeBatch(Exception):
    """The parts of a batch cannot be written independently of each other."""


@runtime_checkable
class PartwiseSink(Protocol):
    """A sink with large batches, which can convert each part of one before the next is decoded.

    Decoded records take several times the memory of their bytes, and that memory costs more time than the decoding.
    """

    def write_parts(self, parts: Iterable[SinkBatch], offsets: Mapping[TopicPartition, range]) -> None:
        """Do what `write` would do with all parts as one batch, or write nothing and raise NeedsWholeBatch.

        The parts raise that too, in place of any rejection. The worker then calls `write`.
        """
