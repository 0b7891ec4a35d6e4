"""Turns the row events of the binary log into records, by the TABLE_MAP events that describe their tables."""

from collections.abc import Mapping
from typing import Any, NamedTuple, TypeAlias

from rafka.connect.batches import SourceBatch
from rafka.connect.connectors.mysql import binlog
from rafka.connect.connectors.mysql.binlog import BinlogEvent
from rafka.connect.connectors.mysql.capture import MysqlCapture
from rafka.connect.connectors.mysql.envelopes import table_records
from rafka.connect.connectors.mysql.statements import TableName
from rafka.connect.connectors.mysql.table_maps import (
    TableMap,
)
from rafka.connect.connectors.mysql.values import RowFinisher
from rafka.connect.connectors.sql.changes import (
    ChangeOp,
    ChangeRecords,
    TableRow,
)
from rafka.connect.connectors.sql.keys import key_form

LAYOUTS_MAX = 1000
"""The most table layouts that are cached. The cache is cleared when it is full."""
RowPair: TypeAlias = tuple[TableRow | None, TableRow | None]
"""A row before and after a change."""


class MappedTable(NamedTuple):
    """A table as one TABLE_MAP event describes it, with everything needed to make records of its rows."""

    map: TableMap
    finisher: RowFinisher
    records: ChangeRecords

    def row_pairs(self, op: ChangeOp, images: list[list[Any]]) -> list[RowPair]:
        """Return an event's changes, given its raw rows. An update has two of those for each change."""
        rows = list(map(self.finisher.row, images))
        if op == "c":
            return [(None, row) for row in rows]
        if op == "d":
            return [(row, None) for row in rows]
        return list(zip(rows[::2], rows[1::2], strict=True))

    def add_change(
        self,
        op: ChangeOp,
        before: TableRow | None,
        after: TableRow | None,
        source: Mapping[str, Any],
        batch: SourceBatch,
    ) -> None:
        """Add a change's records. An update of the key is a deletion and an insert. Raises RejectedRecord."""
        records = self.records
        if before and after and records.key_of(before) != records.key_of(after):
            records.add_key_change(before, after, source, batch)
        else:
            records.add_change(op, before, after, source, batch)


class MappedTables:
    """A cache of parsed TABLE_MAP events, by their bodies. The log repeats the same event for every statement."""

    def __init__(self, capture: MysqlCapture) -> None:
        self._capture = capture
        self._layouts: dict[bytes, MappedTable] = {}
        self._logged_by: tuple[int, ...] = ()
        """The version of the server that wrote the current file. After an upgrade, that is not the running one."""

    def __contains__(self, body: bytes) -> bool:
        return body in self._layouts

    def clear(self) -> None:
        self._layouts.clear()

    def begin_file(self, format_event: BinlogEvent) -> None:
        self._logged_by = binlog.server_version_of(format_event)
        self.clear()

    def get(self, table: TableName, body: bytes) -> MappedTable:
        """Return the table that a TABLE_MAP event describes. Raises UnreadableRows."""
        if body not in self._layouts:
            if len(self._layouts) >= LAYOUTS_MAX:
                self._layouts.clear()
            server = self._capture.server
            settings = self._capture.settings
            mapped = TableMap(body, server.dialect, server.hints(table), self._logged_by)
            finisher = RowFinisher(
                mapped.columns, mapped.traits, server.dialect.charsets, settings, is_in_utc=server.is_in_utc
            )
            records = table_records(server, table, finisher, mapped.key, settings)
            self._capture.logged_keys[table] = key_form(finisher.types, mapped.key)
            self._layouts[body] = MappedTable(mapped, finisher, records)
        return self._layouts[body]
