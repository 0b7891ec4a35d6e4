"""Reads the rows of a PostgreSQL table in chunks for a snapshot: by key, or by ctid if the table has no key."""

from collections.abc import Sequence
from typing import TypeAlias

from rafka.connect.connectors.postgres.capture import TableCapture
from rafka.connect.connectors.postgres.layouts import table_records
from rafka.connect.connectors.postgres.parent_rows import KeyTexts, ParentOrder
from rafka.connect.connectors.postgres.reading import (
    RowTexts,
    constants,
    copy_rows,
    listed,
)
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.tables import CapturedTable
from rafka.connect.connectors.sql.chunks import ChunkBounds
from rafka.connect.connectors.sql.snapshots import RowChunk
from rafka.connect.errors import RetriableError

PART = "\0"
"""Stands between a table's label and the oid of the partition to which a snapshot is limited."""
CHUNK_PAGES = 256
"""The most pages that one chunk of a table without a key covers. A ctid is a row's page and its number there."""
STORAGE = "SELECT pg_relation_filenode(%s)::text, pg_relation_size(%s) / current_setting('block_size')::int"
PostgresChunk: TypeAlias = RowChunk[list[str]]
"""A chunk after which the snapshot continues at a key, or at a file and a ctid."""


class PostgresScan:
    """Reads the chunks of one snapshot. `entry` is the table's label, with PART and an oid for a partition."""

    def __init__(self, capture: TableCapture, settings: PostgresSourceSettings, entry: str) -> None:
        self._capture = capture
        self._catalogue = capture.catalogue
        self._settings = settings
        self.entry = entry
        self._bounds = ChunkBounds(settings.chunk_rows)
        self._emitted_early: set[KeyTexts] = set()
        """The keys of rows that were read early, as parents of other rows."""

    def chunk(self, after: Sequence[str]) -> PostgresChunk:
        """Read the rows that follow `after`, which is empty at first, and then the `after` of the previous chunk."""
        label, _, part = self.entry.partition(PART)
        captured = self._capture.tables[label]
        table = self._catalogue.describe([captured.oid]).get(captured.oid)
        if table is None or (table.label, table.key) != (label, captured.key):
            raise RetriableError(f"the table {label} has changed during its snapshot")
        reader = self._capture.row_reader(table)
        condition = f"({self._capture.publication.row_filter(table)})"
        if part and int(part) != table.oid:
            ((bounds,),) = self._catalogue.rows("SELECT pg_get_partition_constraintdef(%s::oid)", part)
            condition += f" AND tableoid = {int(part)} AND {bounds or 'true'}"
        if table.key:
            rows, last = self._by_key(table, reader.names, condition, after)
        else:
            rows, last = self._by_ctid(table, int(part), reader.names, condition, after)
        records = table_records(self._catalogue, table.oid, label, reader, table.key, self._settings)
        return RowChunk(table.oid, (table.schema, table.name), records, list(map(reader.row, rows)), last)

    def _copy(self, query: str) -> tuple[list[RowTexts], bool]:
        """Return the next rows of a query, and whether more may follow."""
        count = self._bounds.rows
        copied = copy_rows(self._catalogue, f"{query} LIMIT {count}")
        self._bounds.note(len(copied.rows), copied.size_bytes)
        return copied.rows, copied.is_cut or len(copied.rows) == count

    def _by_key(
        self, table: CapturedTable, names: Sequence[str], condition: str, after: Sequence[str]
    ) -> tuple[list[RowTexts], list[str] | None]:
        """Read the next chunk in key order. Return its rows, and its last key unless the table ends here."""
        key = listed(table.key)
        is_unread = f"({key}) > ({constants(after)})" if len(after) == len(table.key) else "true"
        rows, has_more = self._copy(
            f"SELECT {listed(names)} FROM {table.target} WHERE {is_unread} AND {condition} ORDER BY {key}"
        )
        last_key = None
        later_condition = ""
        if has_more:
            last_key = [rows[-1][names.index(name)] or "" for name in table.key]
            later_condition = f"({key}) > ({constants(last_key)}) AND {condition}"
        order = ParentOrder(self._catalogue, table, names, self._emitted_early)
        return order.ordered(rows, later_condition), last_key

    def _by_ctid(
        self, table: CapturedTable, leaf: int, names: Sequence[str], condition: str, after: Sequence[str]
    ) -> tuple[list[RowTexts], list[str] | None]:
        """Read the next chunk of a table without a key, in ctid order.

        A ctid is valid only for one file of the table. VACUUM FULL moves the rows to a new file without logging
        them, and the scan then starts again.
        """
        ((file, pages),) = self._catalogue.rows(STORAGE, leaf, leaf)
        is_same_file = bool(after) and after[0] == file
        ctid = after[1] if is_same_file else "(0,0)"
        page, _ = ctid.strip("()").split(",")
        end_page = int(page) + CHUNK_PAGES
        rows, has_more = self._copy(
            f"SELECT {listed([*names, 'ctid'])} FROM {table.target}"
            f" WHERE ctid > '{ctid}' AND ctid < '({end_page},0)' AND {condition} ORDER BY ctid"
        )
        ctids = [row.pop() or "" for row in rows]
        ((file_afterwards, _),) = self._catalogue.rows(STORAGE, leaf, leaf)
        if file_afterwards != file:
            return [], []
        if has_more:
            return rows, [file, ctids[-1]]
        if end_page < (pages or 0):
            return rows, [file, f"({end_page},0)"]
        return rows, None
