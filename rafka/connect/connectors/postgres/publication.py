"""Inspects and maintains the publication from which the source `postgres` reads."""

import re
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from rafka.connect.connectors.postgres.connection import quoted
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.tables import CapturedTable, CatalogueColumn, TableCatalogue

OPTIONS = """
SELECT to_jsonb(p) || jsonb_build_object('xmin', xmin::text, 'is_own', pg_has_role(pubowner, 'USAGE'))
FROM pg_publication p WHERE pubname = %s
"""
MEMBERS = "SELECT prrelid, to_jsonb(r) FROM pg_publication_rel r WHERE prpubid = %s::oid"
SCHEMAS = """
SELECT d.objid, n.oid || '.' || d.xmin FROM pg_publication_namespace n JOIN pg_depend d
ON (d.refclassid, d.refobjid, d.classid) = ('pg_namespace'::regclass, n.pnnspid, 'pg_class'::regclass)
WHERE n.pnpubid = %s::oid
"""
PUBLISHED = "SELECT to_jsonb(t) FROM pg_publication_tables t WHERE pubname = %s"


def _planned_options(settings: PostgresSourceSettings) -> dict[str, Any]:
    operations = {f"pub{operation}": True for operation in (*settings.wanted, "truncate")}
    return {"oid": 0, "is_own": True, "pubviaroot": True, "pubgencols": "s", **operations}


class Publication:
    """A publication as it was when this object was created.

    If the publication does not exist yet, the object has the options that it would be created with.
    """

    def __init__(self, catalogue: TableCatalogue, settings: PostgresSourceSettings, name: str) -> None:
        self.catalogue = catalogue
        self.settings = settings
        self.name = name
        rows = catalogue.rows(OPTIONS, name)
        self.exists = bool(rows)
        self._options: dict[str, Any] = rows[0][0] if rows else _planned_options(settings)
        """The publication's row in pg_publication."""
        self.is_own: bool = self._options["is_own"]
        """Whether the source's user may alter the publication."""
        self.is_via_root: bool = self._options["pubviaroot"]
        """Whether the changes of partitions are sent under the name of their partitioned table."""
        listed = catalogue.rows(MEMBERS, self._options["oid"])
        self._excluded = {oid for oid, row in listed if row.get("prexcept")}
        """The tables of FOR ALL TABLES EXCEPT, which PostgreSQL 19 lists in the same catalogue as the members."""
        self._members: dict[int, dict[str, Any]] = {
            oid: row for oid, row in listed if oid not in self._excluded
        }
        """By oid, each table's row in pg_publication_rel: "prattrs" is its column list, "prqual" its row filter."""
        self._entries = defaultdict[int, list[str]](list)
        """By table oid, the catalogue entries that publish the table: directly, or through its schema."""
        for oid, member in self._members.items():
            self._entries[oid].append(member["oid"])
        if catalogue.version >= 15:
            for oid, way in catalogue.rows(SCHEMAS, self._options["oid"]):
                self._entries[oid].append(way)
        self._published = {
            (row["schemaname"], row["tablename"]): row for (row,) in catalogue.rows(PUBLISHED, name)
        }

    def marks(self, table: CapturedTable) -> list[str]:
        """Return an id ("mark") for each way in which a table is published; none if it is not published.

        A mark changes when the publication is altered, or the table is added again. So if one mark is the same at
        two times, no change between them was left out.
        """
        ways = [way for oid in (table.oid, *table.ancestors) for way in self._entries[oid]]
        if self._options.get("puballtables") and not self.excludes(table):
            ways.append("all")
        return [f"{self._options['oid']}.{self._options['xmin']}/{way}" for way in ways]

    def excludes(self, table: CapturedTable) -> bool:
        return not self._excluded.isdisjoint((table.oid, *table.ancestors))

    def publishes(self, operation: str) -> bool:
        return bool(self._options.get(f"pub{operation}"))

    def has_ancestor_of(self, table: CapturedTable) -> bool:
        """Return whether a table is a partition of a published table."""
        has_all_tables = self._options.get("puballtables")
        return any(has_all_tables or self._entries[oid] for oid in table.ancestors)

    def filter_columns(self, table: CapturedTable) -> list[str]:
        """Return the columns that a table's row filter uses."""
        expression_tree = self._members.get(table.oid, {}).get("prqual") or ""
        column_numbers = set(map(int, re.findall(r":varattno (\d+)", expression_tree)))
        return [column.name for column in table.columns if column.number in column_numbers]

    def row_filter(self, table: CapturedTable) -> str:
        return self._published.get((table.schema, table.name), {}).get("rowfilter") or "true"

    def column_list(self, table: CapturedTable) -> list[str] | None:
        if not self._members.get(table.oid, {}).get("prattrs"):
            return None
        return list(self._published.get((table.schema, table.name), {}).get("attnames", ())) or None

    def carries(self, table: CapturedTable, column: CatalogueColumn) -> bool:
        """Return whether the publication sends a column. A generated one ("s" if stored) is sent only on request."""
        listed = self.column_list(table)
        if listed is not None:
            return column.name in listed
        has_stored = self.catalogue.version >= 18 and self._options["pubgencols"] == "s"
        return not column.generated or (column.generated == "s" and has_stored)

    def columns(self, table: CapturedTable) -> list[CatalogueColumn]:
        """Return the columns that a table's records have."""
        has_generated = self.settings.reads_generated or self.column_list(table) is not None
        return [
            column
            for column in table.columns
            if self.carries(table, column)
            and (has_generated or not column.generated or column.name in table.key)
        ]

    def publish(self, tables: Sequence[CapturedTable], *, has_slot: bool) -> None:
        """Add tables, and create the publication if needed. `has_slot` says whether the replication slot exists."""
        connection = self.catalogue.connection
        name = quoted(self.name)
        targets = ", ".join(table.target for table in tables)
        options = f"publish_via_partition_root, publish = '{', '.join([*self.settings.wanted, 'truncate'])}'"
        if self.catalogue.version >= 18:  # so that no stored column that is added later stops the updates
            options += ", publish_generated_columns = stored"
        with connection.transaction():
            connection.execute("SET LOCAL lock_timeout = '2s'")
            if tables and has_slot:
                # Without the lock, a write that began earlier would be neither in the log nor in a snapshot.
                connection.execute(f"LOCK TABLE {targets} IN SHARE MODE")
            if not self.exists:
                connection.execute(f"CREATE PUBLICATION {name} WITH ({options})")
            if tables:
                connection.execute(f"ALTER PUBLICATION {name} ADD TABLE {targets}")

    def withdraw(self, oids: Sequence[int]) -> list[str]:
        """Remove tables from the publication, and return their labels.

        A publication that the user has named or that another role owns is left alone, as is a table with a column
        list or a row filter.
        """
        if self.settings.publication is not None or not self.is_own:
            return []
        plain = [
            oid
            for oid in oids
            if (member := self._members.get(oid)) and not (member.get("prattrs") or member.get("prqual"))
        ]
        tables = list(self.catalogue.describe(plain).values()) if plain else []
        for table in tables:
            self.catalogue.connection.execute(
                f"SET LOCAL lock_timeout = '2s'; ALTER PUBLICATION {quoted(self.name)} DROP TABLE {table.target}"
            )
        return [table.label for table in tables]
