"""Makes records of a table's rows and changes, for the sources `postgres` and `mysql`.

There are three formats. With "rows", the value is the row, and a deletion is a tombstone. With "debezium", the
value is Debezium's envelope. With "outbox", each row inserted into an outbox table becomes an event.
"""

import re
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal, TypeAlias
from zlib import crc32

import attrs

from rafka.common.formats.datatypes import DataType, struct_type
from rafka.connect.batches import RecordKind, SourceBatch
from rafka.connect.connectors.sql.row_loops import picked
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import text_of_field
from rafka.connect.records import ConnectRecord, RecordHeaders, new_record, to_bytes

ChangeFormat = Literal["rows", "debezium", "outbox"]
ChangeOp = Literal["r", "c", "u", "d"]
"""Debezium's letter for a row that a snapshot has read, or one created, updated or deleted."""
TableRow: TypeAlias = dict[str, Any]
OUTBOX_PREFIX = "outbox.event."
OUTBOX_COLUMNS = ("aggregatetype", "aggregateid", "payload")
TEXT = DataType("string")
NUMBER = DataType("int64")
TIMES = {"ts_ms": NUMBER, "ts_us": NUMBER, "ts_ns": NUMBER}


def topic_of_table(name: str) -> str:
    """Return a name that a topic can have. A checksum keeps apart the names that are not ASCII."""
    topic = re.sub(r"[^\w.-]", "_", name, flags=re.ASCII)
    return topic if name.isascii() else f"{topic}_{crc32(name.encode(errors='surrogatepass')):08x}"


def times_of(time_ns: int) -> dict[str, int]:
    """Return the fields by which an envelope, and its `source`, name a moment."""
    return {"ts_ms": time_ns // 1_000_000, "ts_us": time_ns // 1000, "ts_ns": time_ns}


def outbox_columns(table: str, columns: Iterable[str]) -> dict[str, str]:
    """Return an outbox's columns by Debezium's names, which may be spelt with underscores. Raises FatalError."""
    by_standard_name = {name.replace("_", "").lower(): name for name in columns}
    if missing := [name for name in OUTBOX_COLUMNS if name not in by_standard_name]:
        raise FatalError(f"{table} is no outbox: it has no column {missing[0]}")
    return by_standard_name


def _key_type(column: DataType) -> DataType:
    """Return a key column's type without its length.

    A key's bytes include its schema id and choose its partition, so they must not change when a column is widened.
    """
    is_sized = column.kind in ("string", "bytes")
    return attrs.evolve(column, native=None, precision=None) if is_sized else column


class ChangeRecords(ABC):
    """The maker of one table's records. A new instance is needed when the table's columns change.

    The argument `source` of its methods is the field of that name in Debezium's envelope.
    """

    key: Sequence[str]
    """The key's columns; empty for a table without a key."""

    def key_of(self, row: TableRow) -> TableRow | None:
        return picked(row, tuple(self.key))

    @abstractmethod
    def add_snapshot(self, rows: Iterable[TableRow], source: Mapping[str, Any], batch: SourceBatch) -> None:
        """Add the rows that a snapshot has read to a batch."""

    @abstractmethod
    def add_change(
        self,
        op: ChangeOp,
        before: TableRow | None,
        after: TableRow | None,
        source: Mapping[str, Any],
        batch: SourceBatch,
        headers: RecordHeaders = (),
    ) -> None:
        """Add the records of a change that keeps the key. Raises RejectedRecord if the format cannot express it."""

    @abstractmethod
    def add_key_change(
        self, before: TableRow, after: TableRow, source: Mapping[str, Any], batch: SourceBatch
    ) -> None:
        """Add an update of the key as a deletion and a creation. Raises RejectedRecord, and then adds neither."""

    def blank_rows(self) -> list[ConnectRecord]:
        """Return the record for `SourceConnector.take_blank_rows`, if the records are the rows of a keyed table."""
        return []


class TableRecords(ChangeRecords):
    """The maker of records whose values have Rafka's own types.

    `source_type` is the type of the envelope's field `source`, which differs between databases. The constructor raises
    FatalError if the format is "outbox" and the table lacks its columns.
    """

    def __init__(
        self,
        table: str,
        columns: Mapping[str, DataType],
        key: Sequence[str],
        form: ChangeFormat,
        source_type: DataType,
    ) -> None:
        self._table = table
        self._topic = topic_of_table(table)
        self.key = self._key_names = tuple(key)
        self._form = form
        required = {name: attrs.evolve(columns[name], is_optional=False) for name in key}
        self._key_type = (
            struct_type({name: _key_type(column_type) for name, column_type in required.items()})
            if key
            else None
        )
        self._value_type = row = struct_type({**columns, **required})
        if form == "debezium":
            self._value_type = struct_type(
                {"before": row, "after": row, "source": source_type, "op": TEXT, **TIMES}
            )
        elif form == "outbox":
            self._outbox = outbox_columns(table, columns)
            self._value_type = columns[self._outbox["payload"]]
        self._new_rows = RecordKind(self._topic, self._key_type, self._value_type, is_new=True)
        self._changes: dict[RecordHeaders, RecordKind] = {
            (): RecordKind(self._topic, self._key_type, self._value_type)
        }
        """The kind of all other records, by their headers."""

    def add_snapshot(self, rows: Iterable[TableRow], source: Mapping[str, Any], batch: SourceBatch) -> None:
        if self._form == "outbox":
            batch.records.extend(map(self._event, rows))
            return
        rest = {"source": source, "op": "r", **times_of(time.time_ns())}
        is_wrapped = self._form == "debezium"
        for row in rows:
            value = {"before": None, "after": row, **rest} if is_wrapped else row
            batch.add(self._new_rows, picked(row, self._key_names), value)

    def add_change(
        self,
        op: ChangeOp,
        before: TableRow | None,
        after: TableRow | None,
        source: Mapping[str, Any],
        batch: SourceBatch,
        headers: RecordHeaders = (),
    ) -> None:
        row = before if after is None else after
        assert row is not None
        if headers and headers not in self._changes:
            self._changes[headers] = attrs.evolve(self._changes[()], headers=headers)
        kind = self._new_rows if op == "c" else self._changes[headers]
        key = picked(row, self._key_names)
        if self._form == "rows":
            if key is None and op != "c":
                raise RejectedRecord(
                    f"{self._table} has no key, so no record can say which row has changed or is gone:"
                    ' give it one, or set format = "debezium"'
                )
            batch.add(kind, key, after)
        elif self._form == "debezium":
            now_ns = time.time_ns()
            envelope = {
                "before": before, "after": after, "source": source, "op": op,
                "ts_ms": now_ns // 1_000_000, "ts_us": now_ns // 1000, "ts_ns": now_ns,
            }  # fmt: skip
            batch.add(kind, key, envelope)
            if op == "d" and key is not None:
                batch.add(kind, key, None)
        elif op == "c":
            batch.records.append(self._event(row))

    def add_key_change(
        self, before: TableRow, after: TableRow, source: Mapping[str, Any], batch: SourceBatch
    ) -> None:
        self.add_change("d", before, None, source, batch)
        self.add_change("c", None, after, source, batch)

    def blank_rows(self) -> list[ConnectRecord]:
        # A table without a key may get one before its first row, and then needs a compacted topic.
        if self._form != "rows" or not self.key:
            return []
        row = dict.fromkeys(self._value_type.by_name)
        return [new_record(row, self.key_of(row), self._topic, (), self._value_type, self._key_type)]

    def _event(self, row: TableRow) -> ConnectRecord:
        """Route as Debezium's outbox event router does by default."""
        columns = self._outbox
        aggregate_type, key, payload = (row[columns[name]] for name in OUTBOX_COLUMNS)
        headers = tuple(
            (name, to_bytes(text_of_field(row[columns[name]]))) for name in ("id", "type") if name in columns
        )
        topic = OUTBOX_PREFIX + topic_of_table(text_of_field(aggregate_type))
        key = None if key is None else text_of_field(key)
        return ConnectRecord(payload, key, topic, headers, value_schema=self._value_type, key_schema=TEXT)
