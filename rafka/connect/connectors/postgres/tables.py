"""The captured tables as the catalogue has them: their checks, their publication, and their rows by key."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import attrs
import psycopg

from rafka.connect.connectors.postgres.connection import quoted
from rafka.connect.connectors.postgres.values import ValueReaders
from rafka.connect.connectors.sql.changes import topic_of_table
from rafka.connect.errors import FatalError
from rafka.connect.settings import suggestion

TABLES = """
SELECT c.oid, n.nspname, c.relname, c.relkind = 'p', c.relpersistence = 'p',
       NOT EXISTS (SELECT FROM pg_class part WHERE part.relreplident NOT IN ('d', 'f')
                   AND (part.oid = c.oid OR part.oid IN (SELECT relid FROM pg_partition_tree(c.oid))))
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p')
  AND %s::text IN (n.nspname || '.' || c.relname, CASE n.nspname WHEN 'public' THEN c.relname::text END)
"""
ALL_TABLES = """
SELECT CASE schemaname WHEN 'public' THEN '' ELSE schemaname || '.' END || tablename FROM pg_tables
WHERE schemaname NOT IN ('pg_catalog', 'information_schema') LIMIT 10000
"""
KEY = """
SELECT a.attname FROM pg_constraint k JOIN pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = ANY (k.conkey)
WHERE k.conrelid = %s AND k.contype = 'p' AND NOT k.condeferrable ORDER BY array_position(k.conkey, a.attnum)
"""
COLUMNS = """
SELECT attname, atttypid FROM pg_attribute
WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum
"""


@attrs.define
class CapturedTable:
    oid: int
    schema: str
    name: str
    is_partitioned: bool
    key: tuple[str, ...]
    columns: list[str] | None = None
    """Those that the publication is limited to."""
    row_filter: str | None = None

    @property
    def label(self) -> str:
        return self.name if self.schema == "public" else f"{self.schema}.{self.name}"

    @property
    def topic(self) -> str:
        return topic_of_table(self.label)

    @property
    def target(self) -> str:
        """The table in a statement, without those that merely inherit from it."""
        return f"{'' if self.is_partitioned else 'ONLY '}{quoted(self.schema)}.{quoted(self.name)}"


class RowChunk(NamedTuple):
    """last: the key of the last row, as text; None if the table has ended."""

    rows: list[dict[str, Any]]
    last: list[str] | None


class TableCatalogue:
    """The ordinary connection of a source."""

    def __init__(self, connection: psycopg.Connection[Any], *, decimals_are_numbers: bool) -> None:
        self.connection = connection
        self.readers = ValueReaders(connection, decimals_are_numbers=decimals_are_numbers)
        self.reread_bytes = 0
        """The size of all that `present` has returned."""

    def rows(self, statement: str, *parameters: object) -> list[Any]:
        return self.connection.execute(statement, parameters or None).fetchall()

    def key_of(self, oid: int) -> tuple[str, ...]:
        return tuple(name for (name,) in self.rows(KEY, oid))

    def check_server(self) -> None:
        """Raise FatalError unless the server can send its changes."""
        if self.connection.info.server_version < 140_000:
            raise FatalError("the source needs PostgreSQL 14 or later")
        if self.rows("SHOW wal_level") != [("logical",)]:
            raise FatalError("run ALTER SYSTEM SET wal_level = logical, and restart PostgreSQL")

    def find(self, name: str) -> CapturedTable:
        """Return a table. Raises FatalError if publishing it would make the application's own updates fail."""
        if not (found := self.rows(TABLES, name)):
            hint = suggestion(name, [one for (one,) in self.rows(ALL_TABLES)])
            raise FatalError(f"there is no table {name}; {hint[:500]}")
        oid, schema, relation, is_partitioned, is_logged, has_identity = found[0]
        if not is_logged:
            raise FatalError(f"the table {name} is unlogged, so its changes cannot be read")
        if not (key := self.key_of(oid)):
            raise FatalError(f"the table {name} needs a primary key that is not deferrable")
        if not has_identity:
            raise FatalError(f"the table {name} needs REPLICA IDENTITY DEFAULT or FULL")
        return CapturedTable(oid, schema, relation, is_partitioned, key)

    def unpublished(self, publication: str, tables: Sequence[CapturedTable]) -> list[CapturedTable]:
        """Return the tables that a publication lacks, and note its limits on the others."""
        rows = self.rows("SELECT to_jsonb(t) FROM pg_publication_tables t WHERE pubname = %s", publication)
        published = {(row["schemaname"], row["tablename"]): row for (row,) in rows}
        for table in tables:
            row = published.get((table.schema, table.name), {})
            table.columns, table.row_filter = row.get("attnames"), row.get("rowfilter")
        return [table for table in tables if (table.schema, table.name) not in published]

    def publish(self, publication: str, missing: Sequence[CapturedTable]) -> None:
        """Create a publication of these tables, or add them to it."""
        name, targets = quoted(publication), ", ".join(table.target for table in missing)
        if not self.rows("SELECT FROM pg_publication WHERE pubname = %s", publication):
            self.connection.execute(
                f"CREATE PUBLICATION {name} FOR TABLE {targets} WITH (publish_via_partition_root)"
            )
            return
        with self.connection.transaction():
            # A write that began earlier would be neither in the log nor in a snapshot.
            self.connection.execute(f"SET LOCAL lock_timeout = '2s'; LOCK TABLE {targets} IN SHARE MODE")
            self.connection.execute(f"ALTER PUBLICATION {name} ADD TABLE {targets}")

    def chunk(self, table: CapturedTable, after: Sequence[str], count: int) -> RowChunk:
        """Return the rows that follow a key, or the first."""
        key = ", ".join(map(quoted, table.key))
        condition = f"({key}) > ({_places(after)})" if after else "true"
        columns = [
            one for one in self.rows(COLUMNS, table.oid) if table.columns is None or one[0] in table.columns
        ]
        ending = f"{condition} AND ({table.row_filter or 'true'}) ORDER BY {key} LIMIT {count:d}"
        texts = self._texts(table, [name for name, _ in columns], ending, after)
        readers = [(name, self.readers[oid]) for name, oid in columns]
        rows = [
            {name: None if row[name] is None else read(row[name]) for name, read in readers} for row in texts
        ]
        return RowChunk(rows, [texts[-1][name] for name in table.key] if len(texts) == count else None)

    def present(self, table: CapturedTable, key: dict[str, str], columns: list[str]) -> dict[str, Any]:
        """Return some columns of a row as they are now, as text; nothing of a row or a column that is gone."""
        condition = f"({', '.join(map(quoted, key))}) = ({_places(list(key))})"
        existing = {name for name, _ in self.rows(COLUMNS, table.oid)}
        if not existing >= key.keys():
            return {}
        found = self._texts(
            table, [name for name in columns if name in existing], condition, list(key.values())
        )
        self.reread_bytes += sum(len(text or "") for row in found for text in row.values())
        return found[0] if found else {}

    def _texts(
        self, table: CapturedTable, columns: list[str], ending: str, values: Sequence[str]
    ) -> list[dict[str, Any]]:
        cursor = psycopg.RawCursor(self.connection)
        result = cursor.execute(
            f"SELECT {', '.join(map(quoted, columns))} FROM {table.target} WHERE {ending}", values
        ).pgresult
        assert result is not None
        return [
            {
                name: None if (data := result.get_value(row, at)) is None else data.decode()
                for at, name in enumerate(columns)
            }
            for row in range(result.ntuples)
        ]


def _places(values: Sequence[object]) -> str:
    return ", ".join(f"${number}" for number in range(1, len(values) + 1))
