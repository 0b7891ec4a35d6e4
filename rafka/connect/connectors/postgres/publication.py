"""Inspects, validates and maintains the publication from which the source `postgres` reads.

PostgreSQL lets any table be published, but afterwards refuses the application's updates if the publication cannot
identify the table's rows. `_check_harmless` follows the rules in the manual's "CREATE PUBLICATION" to find that out
beforehand.
"""

import re
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from rafka.connect.connectors.postgres.connection import quoted
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.tables import CapturedTable, CatalogueColumn, TableCatalogue
from rafka.connect.connectors.sql.changes import outbox_columns
from rafka.connect.errors import FatalError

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


class Publication:
    """A publication as it was when this object was created.

    If the publication does not exist yet, the object has the options that it would be created with.
    """

    def __init__(self, catalogue: TableCatalogue, settings: PostgresSourceSettings, name: str) -> None:
        self._catalogue, self._settings, self.name = catalogue, settings, name
        rows = catalogue.rows(OPTIONS, name)
        self.exists = bool(rows)
        planned = {"oid": 0, "is_own": True, "pubviaroot": True, "pubgencols": "s", "pubtruncate": True}
        self._options: dict[str, Any] = (
            rows[0][0] if rows else planned | {f"pub{operation}": True for operation in settings.wanted}
        )
        self._members: dict[int, dict[str, Any]] = dict(catalogue.rows(MEMBERS, self._options["oid"]))
        self._ways = defaultdict[int, list[str]](list)
        """By table oid, the catalogue entries that publish the table: directly, or through its schema."""
        for oid, member in self._members.items():
            self._ways[oid].append(member["oid"])
        for oid, way in catalogue.rows(SCHEMAS, self._options["oid"]) if catalogue.version >= 15 else ():
            self._ways[oid].append(way)
        self._published = {
            (row["schemaname"], row["tablename"]): row for (row,) in catalogue.rows(PUBLISHED, name)
        }

    def marks(self, table: CapturedTable) -> list[str]:
        """Return an id ("mark") for each way in which a table is published; none if it is not published.

        A mark changes when the publication is altered, or the table is added again. So if one mark is the same at
        two times, no change between them was left out.
        """
        ways = [way for oid in (table.oid, *table.ancestors) for way in self._ways[oid]]
        ways += ["all"] if self._options.get("puballtables") else []
        return [f"{self._options['oid']}.{self._options['xmin']}/{way}" for way in ways]

    def row_filter(self, table: CapturedTable) -> str:
        return self._published.get((table.schema, table.name), {}).get("rowfilter") or "true"

    def _column_list(self, table: CapturedTable) -> list[str] | None:
        if not self._members.get(table.oid, {}).get("prattrs"):
            return None
        return list(self._published.get((table.schema, table.name), {}).get("attnames", ())) or None

    def _carries(self, table: CapturedTable, column: CatalogueColumn) -> bool:
        """Return whether the publication sends a column. A generated one ("s" if stored) is sent only on request."""
        if (listed := self._column_list(table)) is not None:
            return column.name in listed
        has_stored = self._catalogue.version >= 18 and self._options["pubgencols"] == "s"
        return not column.generated or (column.generated == "s" and has_stored)

    def columns(self, table: CapturedTable) -> list[CatalogueColumn]:
        """Return the columns that a table's records have."""
        has_generated = self._settings.generated or self._column_list(table) is not None
        return [
            column
            for column in table.columns
            if self._carries(table, column)
            and (has_generated or not column.generated or column.name in table.key)
        ]

    def _alter(self, option: str) -> str:
        return f"run ALTER PUBLICATION {quoted(self.name)} SET ({option})"

    def omitted_operations(self) -> list[str]:
        """Return the operations that the source would read, but that are not published."""
        return [operation for operation in self._settings.wanted if not self._options.get(f"pub{operation}")]

    def check(self) -> None:
        """Raise FatalError unless it exists or can be created, and carries the operations that the settings name."""
        settings = self._settings
        needed = list(settings.wanted) if settings.operations or settings.format == "outbox" else []
        if settings.truncate == "stop":
            needed.append("truncate")
        if lacking := [operation for operation in needed if not self._options.get(f"pub{operation}")]:
            remedy = self._alter(f"publish = '{', '.join([*settings.wanted, 'truncate'])}'")
            setting = "truncate" if lacking[0] == "truncate" else "operations"
            raise FatalError(
                f"the publication {self.name} leaves out each {lacking[0]}: {remedy}, or change {setting}"
            )
        may_create = "SELECT has_database_privilege(current_database(), 'CREATE')"
        if not self.exists and not self._catalogue.rows(may_create)[0][0]:
            raise FatalError(
                f"permission denied to create the publication {self.name}: let the tables' owner create it"
                " WITH (publish_via_partition_root)"
            )

    def check_table(self, table: CapturedTable) -> None:
        """Raise FatalError unless a table's rows and changes can be read, and the application can go on changing it."""
        for leaf in table.leaves:
            name = (
                f"the table {leaf.label}" if leaf is table else f"the partition {leaf.label} of {table.label}"
            )
            if leaf.kind == "f" or not leaf.is_logged:
                raise FatalError(
                    f"{name} is {'foreign' if leaf.kind == 'f' else 'unlogged'}, so its changes cannot be read"
                )
            if self._options.get("pubupdate") or self._options.get("pubdelete"):
                self._check_harmless(table, leaf, name)
        self._check_carried(table)
        columns = self.columns(table)
        if not (table.is_reachable and all(column.is_readable for column in columns)):
            raise FatalError(
                f"permission denied to read {table.label}: grant SELECT on it, and USAGE on its schema"
            )
        if table.has_policy:
            raise FatalError(f"row security hides rows of {table.label}: give the user BYPASSRLS")
        if self._settings.format == "outbox":
            outbox_columns(table.label, [column.name for column in columns])

    def _check_harmless(self, table: CapturedTable, leaf: CapturedTable, name: str) -> None:
        """Raise FatalError if publishing a table would make PostgreSQL refuse the application's updates of it."""
        harm = "or PostgreSQL refuses its updates while it is published"
        identifying = set(leaf.identifying)
        # A partitioned table ("p") needs a key, or its next partition would have no identity.
        if not identifying or (table.kind == "p" and not table.key):
            remedy = "" if table.kind == "p" else ", REPLICA IDENTITY FULL"
            raise FatalError(
                f"{name} needs a primary key that is not deferrable{remedy} or an index as its REPLICA IDENTITY,"
                f' {harm}; operations = ["insert"] needs none'
            )
        if not identifying >= set(table.key):
            raise FatalError(f"the REPLICA IDENTITY of {name} lacks a column of the key")
        if (listed := self._column_list(table)) is not None and (
            leaf.identity == "f" or identifying - set(listed)
        ):
            raise FatalError(f"{name} needs a REPLICA IDENTITY within the publication's column list, {harm}")
        condition = self._members.get(table.oid, {}).get("prqual") or ""
        # The row filter is stored as an expression tree, in which `varattno` is the number of a column that it
        # uses.
        numbers = set(map(int, re.findall(r":varattno (\d+)", condition)))
        if offending := [
            column.name
            for column in table.columns
            if column.number in numbers and column.name not in identifying
        ]:
            raise FatalError(
                f"{name} needs {offending[0]}, which the row filter uses, in its REPLICA IDENTITY, {harm}"
            )
        for column in leaf.columns if self._catalogue.version >= 18 else ():
            if column.name in identifying and not self._carries(table, column):
                remedy = self._alter("publish_generated_columns = stored")
                raise FatalError(
                    f"{name} has the generated column {column.name} in its REPLICA IDENTITY:"
                    f" {remedy if column.generated == 's' else 'choose another identity'}, {harm}"
                )

    def _check_carried(self, table: CapturedTable) -> None:
        """Raise FatalError unless the publication can carry a table's changes, with its key and under its name."""
        if offending := [
            column.name
            for column in table.columns
            if column.name in table.key and not self._carries(table, column)
        ]:
            raise FatalError(
                f"the publication {self.name} cannot carry {offending[0]}, a key column of {table.label}"
            )
        if table.kind == "p" and not self._options["pubviaroot"]:
            raise FatalError(
                f"the publication {self.name} sends the partitions of {table.label} under their own names:"
                f" {self._alter('publish_via_partition_root')}"
            )
        is_covered = self._options.get("puballtables") or any(self._ways[oid] for oid in table.ancestors)
        if table.ancestors and is_covered and self._options["pubviaroot"]:
            raise FatalError(
                f"the publication {self.name} sends the changes of {table.label} as those of its parent:"
                " read that, or use another publication"
            )
        if not self.marks(table) and not (table.is_own and self._options["is_own"]):
            raise FatalError(
                f"permission denied to publish {table.label}: let its owner add it to the publication {self.name}"
            )

    def publish(self, tables: Sequence[CapturedTable], *, is_read: bool) -> None:
        """Add tables, after creating the publication if needed. `is_read` says whether the replication slot exists."""
        connection, name = self._catalogue.connection, quoted(self.name)
        targets = ", ".join(table.target for table in tables)
        options = f"publish_via_partition_root, publish = '{', '.join([*self._settings.wanted, 'truncate'])}'"
        if self._catalogue.version >= 18:  # so that no stored column that is added later stops the updates
            options += ", publish_generated_columns = stored"
        with connection.transaction():
            connection.execute("SET LOCAL lock_timeout = '2s'")
            if tables and is_read:  # a write that began earlier would be neither in the log nor in a snapshot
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
        if self._settings.publication is not None or not self._options["is_own"]:
            return []
        plain = [
            oid
            for oid in oids
            if (member := self._members.get(oid)) and not (member.get("prattrs") or member.get("prqual"))
        ]
        tables = list(self._catalogue.describe(plain).values()) if plain else []
        for table in tables:
            self._catalogue.connection.execute(
                f"SET LOCAL lock_timeout = '2s'; ALTER PUBLICATION {quoted(self.name)} DROP TABLE {table.target}"
            )
        return [table.label for table in tables]
