"""A table's "layout": its columns and its key at one point of the log, which may differ from the current ones.

A layout also completes updates, which do not repeat the large (TOASTed) values that they have not changed.
"""

from collections.abc import Sequence
from typing import NamedTuple

import attrs

from rafka.connect.connectors.postgres.capture import TableCapture
from rafka.connect.connectors.postgres.pgoutput import Toasted, WalChange, WalRelation, WalTuple
from rafka.connect.connectors.postgres.reading import CopiedRows, copy_rows, listed, matching
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.tables import TableCatalogue
from rafka.connect.connectors.postgres.values import ColumnReaders, RowReader
from rafka.connect.connectors.sql.changes import NUMBER, TEXT, TIMES, TableRecords
from rafka.connect.errors import FatalError
from rafka.formats.datatypes import struct_type

SOURCE_TYPE = struct_type(
    {
        **dict.fromkeys(("connector", "name", "snapshot", "db", "sequence", "schema", "table"), TEXT),
        **TIMES,
        "txId": NUMBER,
        "lsn": NUMBER,
    }
)
"""The type of the field `source` in Debezium's envelope."""


class UpdatedRow(NamedTuple):
    """The new row of an update, completed as far as possible from its old row."""

    texts: WalTuple
    missing: tuple[int, ...]
    """The indices of the columns whose unchanged large values are still unknown."""
    is_moved: bool
    """Whether the update has changed the key."""


@attrs.frozen(eq=False)
class TableLayout:
    """Everything needed to make records of a table's changes, as of one Relation message."""

    relation: WalRelation
    schema: str
    name: str
    label: str
    reader: RowReader
    records: TableRecords
    key: tuple[int, ...]
    """The indices of the key's columns."""
    has_whole_old_rows: bool

    def updated(self, change: WalChange) -> UpdatedRow:
        """Return an update's new row, with its unchanged large values taken from the old row where possible.

        A large value is never null, so a null in the old row means that the replica identity lacks that column.
        """
        old, new = change.old, change.new
        assert new is not None
        missing: tuple[int, ...] = ()
        if Toasted.UNCHANGED in new:
            pairs = zip(new, old or new, strict=True)
            new = [
                earlier if value is Toasted.UNCHANGED and earlier is not None else value
                for value, earlier in pairs
            ]
            missing = tuple(
                index
                for index, value in enumerate(new)
                if value is Toasted.UNCHANGED and self.reader.names[index] in self.reader.types
            )
            new = [None if value is Toasted.UNCHANGED else value for value in new]
        return UpdatedRow(
            new, missing, old is not None and any(old[index] != new[index] for index in self.key)
        )

    def present(
        self, catalogue: TableCatalogue, places: Sequence[int], rows: Sequence[WalTuple], bytes_max: int
    ) -> CopiedRows:
        """Read the current values of some columns for these rows, in order, up to `bytes_max`.

        `places` has the indices of those columns. A value is None if its row or its column is gone, or if the
        column now has another type.
        """
        table = catalogue.describe([self.relation.oid]).get(self.relation.oid)
        types = {column.name: column.type_oid for column in table.columns} if table else {}
        same = {
            index
            for index, column in enumerate(self.relation.columns)
            if types.get(column.name) == column.type_oid
        }
        names = self.reader.names
        key = [names[index] for index in self.key]
        if table is None or not key or not types.keys() >= set(key):
            return CopiedRows([[None] * len(places)] * len(rows), 0, is_cut=False)
        values, condition = matching(
            catalogue, table, key, [[str(row[index]) for index in self.key] for row in rows]
        )
        columns = ", ".join(listed([names[index]], "t.") if index in same else "NULL" for index in places)
        row = f"SELECT {columns} FROM {table.target} t WHERE {condition} LIMIT 1"
        query = f"SELECT r.* FROM {values} LEFT JOIN LATERAL ({row}) r ON true ORDER BY v.column1"
        return copy_rows(catalogue, query, bytes_max)


def layout_of(
    relation: WalRelation, capture: TableCapture, readers: ColumnReaders, settings: PostgresSourceSettings
) -> TableLayout | None:
    """Return the layout for a Relation message, or None if its table is not read. Raises FatalError.

    A table that has been dropped since is recognised by its name.
    """
    table = next((candidate for candidate in capture.tables.values() if candidate.oid == relation.oid), None)
    if table is None and settings.selection.rank(relation.schema, relation.name) is None:
        return None
    schema, name = (table.schema, table.name) if table else (relation.schema, relation.name)
    label = settings.selection.label(schema, name)
    current = capture.catalogue.describe([relation.oid]).get(relation.oid)
    if table is None and current is not None and current.label == label:
        # The table is new or left out. The snapshot with which its reading begins will include this change.
        return None
    # With REPLICA IDENTITY FULL ("f") on the table and all its partitions, the log has each whole old row.
    is_whole = relation.identity == "f" and all(
        leaf.identity == "f" for leaf in (table.leaves if table else ())
    )
    key = _key(relation, [*([current.key] if current else []), *capture.keys.get(relation.oid, ())])
    if key is None:
        raise FatalError(f"changes of {label} in the log lack its key: rename the pipeline to begin anew")
    shown = {column.name for column in capture.publication.columns(current)} if current else set()
    hidden = [
        column.name
        for column in (current.columns if current else ())
        if column.generated and column.name not in {*shown, *key}
    ]
    columns = {column.name: readers[column.type_oid, column.modifier] for column in relation.columns}
    reader = RowReader(columns, [column_name for column_name in hidden if column_name in columns])
    records = TableRecords(label, reader.types, key, settings.format, SOURCE_TYPE)
    return TableLayout(
        relation, schema, name, label, reader, records, tuple(map(reader.names.index, key)), is_whole
    )


def _key(relation: WalRelation, keys: Sequence[tuple[str, ...]]) -> tuple[str, ...] | None:
    """Return the key that a table had at this point of the log. `keys` has its current key and its earlier ones.

    The result is empty if the table may have had no key, and None if it always had one but none fits the log.
    """
    names = {column.name for column in relation.columns}
    identity_columns = tuple(column.name for column in relation.columns if column.is_identity)
    if identity_columns and relation.identity != "f":
        # An identity index ("i") may have more columns than the key. The default identity is exactly the key.
        fits_identity = (
            set(identity_columns).issuperset if relation.identity == "i" else set(identity_columns).__eq__
        )
        return next((key for key in keys if key and fits_identity(set(key))), identity_columns)
    return next((key for key in keys if key and names.issuperset(key)), None if keys and all(keys) else ())
