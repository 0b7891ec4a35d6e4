"""Manages the tables that the source `postgres` reads, and detects changes to them that the log does not report.

Logical replication says nothing about a table that was replaced or was temporarily out of its publication, about a
partition that was attached, detached or truncated, or about rows that an ALTER has changed. So the position holds a
description of each table, which is compared with the system catalogue at every start and every heartbeat. Positions
stored by earlier versions have only each table's oid.

A table's "label" is its name in positions and messages: "table" in the schema public, and otherwise "schema.table".
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.postgres.alterations import alteration, column_traces
from rafka.connect.connectors.postgres.publication import Publication
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.tables import CapturedTable, TableCatalogue, TableSurvey
from rafka.connect.connectors.postgres.values import ColumnReaders
from rafka.connect.connectors.sql.chunks import parents_first
from rafka.connect.connectors.sql.gaps import GONE_ROWS_ADVICE, gap_id, needs_snapshot
from rafka.connect.connectors.sql.keys import KeyForm, is_same_key, key_form
from rafka.connect.connectors.sql.selection import TableSelection, check_topics
from rafka.connect.connectors.sql.snapshots import GoneRows
from rafka.connect.errors import FatalError
from rafka.connect.older_releases import has_other_key_columns

KEYS_MAX = 4
"""How many keys are remembered for a table: its current one, and the latest earlier ones."""


class SnapshotOrder(NamedTuple):
    """A request to take a snapshot of a table."""

    table: CapturedTable
    partition: CapturedTable | None = None
    """The one partition to read; None for the whole table."""
    is_altered: bool = False
    """Whether the reason is an ALTER that has changed the rows."""
    gone_rows: GoneRows | None = None
    """How the snapshot deletes the rows that are gone, if the settings allow that."""


class TableCapture:
    """The selected tables and their publication. `known` is the tables' description as the position stores it."""

    def __init__(
        self,
        catalogue: TableCatalogue,
        settings: PostgresSourceSettings,
        publication: str,
        known: Mapping[str, Any],
        context: ConnectorContext,
    ) -> None:
        self.catalogue, self._settings, self.known, self._context = catalogue, settings, known, context
        self.publication = Publication(catalogue, settings, publication)
        self.readers = ColumnReaders(catalogue.connection, decimals_are_numbers=settings.decimals == "number")
        self.tables: dict[str, CapturedTable] = {}
        """The selected tables by label, each after the tables that it refers to."""
        self.keys = {
            description["oid"]: list(map(tuple, description.get("keys", ())))
            for description in self._known_tables.values()
        }
        """By oid, a table's key and those that it had before, by which the log may still name its rows."""
        self._logged_warnings: set[str] = set()
        """The warnings that have been logged, so that each appears only once."""

    @property
    def _known_tables(self) -> Mapping[str, Any]:
        return self.known.get("tables") or {}

    def _warn(self, line: str) -> None:
        if line not in self._logged_warnings:
            self._logged_warnings.add(line)
            self._context.log(line)

    def _reload(self) -> None:
        self.publication = Publication(self.catalogue, self._settings, self.publication.name)

    def check(self, survey: TableSurvey | None = None) -> None:
        """Find and validate the tables, without changing the database. Raises FatalError."""
        selection = self._settings.selection
        survey = survey or self.catalogue.survey(selection)
        for pattern in selection.unmatched(
            [(entry.schema, entry.name) for entry in survey.existing.values()]
        ):
            self._warn(f"no table matches {pattern} yet")
        for heir in survey.heirs:
            self._warn(
                f"{selection.label(heir.schema, heir.name)} inherits from a table that is read,"
                " but its rows are left out: add it to tables"
            )
        self.publication.check()
        if omitted := self.publication.omitted_operations():
            self._warn(
                f"the publication {self.publication.name} leaves out each {' and '.join(omitted)}:"
                " if that is intended, list the other kinds of change in operations"
            )
        tables = {table.oid: table for table in survey.tables if self._is_readable(table)}
        for warning in check_topics((table.label for table in tables.values()), self._known_tables):
            self._warn(warning)
        # For each table and each of its partitions, the oid of the selected table that it belongs to.
        roots = {part.oid: oid for oid, table in tables.items() for part in table.tree()}
        for table in tables.values():
            if parents := [tables[oid].label for oid in table.ancestors if oid in tables]:
                raise FatalError(
                    f"{table.label} is a partition of {parents[0]}: name only one of them in tables"
                )
            if not table.key and self._settings.format == "rows" and self._settings.wanted != ("insert",):
                self._warn(
                    f'{table.label} has no key: with format = "rows" its updates and deletions are rejected'
                )
        references = {
            oid: [
                roots.get(foreign_key.parent, 0) for part in table.tree() for foreign_key in part.references
            ]
            for oid, table in tables.items()
        }
        self.tables = {tables[oid].label: tables[oid] for oid in parents_first(references)}
        for oid, table in tables.items():
            self.keys[oid] = [*dict.fromkeys([table.key, *self.keys.get(oid, ())])][:KEYS_MAX]

    def _is_readable(self, table: CapturedTable) -> bool:
        """Return whether a table can be read. Raises FatalError if it cannot, unless it may be skipped.

        A table that a pattern first matches after the first start is skipped, so that it does not stop the others.
        """
        try:
            self.publication.check_table(table)
        except FatalError as error:
            if self._settings.selection.is_named(table.schema, table.name):
                raise
            if not self.known or table.label in self._known_tables:
                raise FatalError(f"{error}; or name the table in exclude") from None
            self._warn(f"{table.label} is left out until this is fixed: {error}")
            return False
        return True

    def follow(self, *, is_read: bool) -> list[SnapshotOrder]:
        """Update the publication to match the tables, and return the snapshots that are needed. Raises FatalError.

        `is_read` says whether the replication slot already exists.
        """
        with self.catalogue.connection.transaction():
            self.catalogue.connection.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            survey = self.catalogue.survey(self._settings.selection)
            self._reload()
        self._withdraw_renamed(survey)
        self.check(survey)
        orders = [order for table in self.tables.values() for order in self._compare(table)]
        earlier = self._known_tables
        for label in sorted(earlier.keys() - self.tables.keys()):
            if (entry := survey.existing.get(earlier[label]["oid"])) is None:
                self.lose_rows(f"{label} was dropped")
            elif self._settings.selection.label(entry.schema, entry.name) != label:
                self.lose_rows(f"{label} was renamed")
        missing = [table for table in self.tables.values() if not self.publication.marks(table)]
        if missing or not self.publication.exists:
            self.publication.publish(missing, is_read=is_read)
            self._reload()
        self._withdraw([description["oid"] for description in earlier.values()], survey)
        self.known = {
            "selection": [list(self._settings.tables), list(self._settings.exclude)],
            "tables": {label: self._description(table) for label, table in self.tables.items()},
        }
        return orders

    def _withdraw_renamed(self, survey: TableSurvey) -> None:
        """Remove renamed tables from the publication.

        This comes before any check that may fail, so that the application is free to change a table that it has set
        aside.
        """
        label_of = self._settings.selection.label
        renamed = [
            entry.oid
            for label, description in self._known_tables.items()
            if (entry := survey.existing.get(description["oid"]))
            and label_of(entry.schema, entry.name) != label
        ]
        self._withdraw(renamed, survey)

    def _withdraw(self, oids: list[int], survey: TableSurvey) -> None:
        selected = {table.oid for table in survey.tables}
        if labels := self.publication.withdraw([oid for oid in oids if oid not in selected]):
            self._context.log(
                f"taken out of the publication, since they are no longer read: {', '.join(labels)}"
            )
            self._reload()

    def _description(self, table: CapturedTable) -> dict[str, Any]:
        earlier = self._known_tables.get(table.label, {}).get("columns", {})
        return {
            "oid": table.oid,
            "columns": column_traces(table, self.publication.columns(table), earlier),
            "keys": list(map(list, self.keys[table.oid])),
            "key_form": self._key_form(table),
            "published": self.publication.marks(table),
            "partitions": {
                str(partition.oid): [partition.attachment, partition.file]
                for partition in table.tree()
                if partition is not table
            },
        }

    def _key_form(self, table: CapturedTable) -> KeyForm:
        types = {
            column.name: self.readers[column.type_oid, column.modifier].type
            for column in table.columns
            if column.name in table.key
        }
        return key_form(types, table.key)

    def _has_other_key(self, table: CapturedTable, earlier: Mapping[str, Any]) -> bool:
        """Return whether the bytes of a table's keys have changed."""
        if "key_form" not in earlier:
            return has_other_key_columns(earlier, table.key)
        return not is_same_key(
            earlier["key_form"], self._key_form(table), has_schema=self._context.keys_have_schema
        )

    def _can_read_again(self, table: CapturedTable) -> bool:
        """Return whether a snapshot may repair a topic. Otherwise consumers would take its rows for new ones."""
        return self._settings.snapshot and bool(table.key) and "update" in self._settings.wanted

    def _can_delete(self, table: CapturedTable) -> bool:
        return self._settings.deletes_gone_rows and self._can_read_again(table)

    def _compare(self, table: CapturedTable) -> Iterator[SnapshotOrder]:
        """Compare a table with its stored description, report what was lost, and yield the snapshots that it needs."""
        earlier, settings = self._known_tables.get(table.label), self._settings
        if earlier is None:
            tables, exclude = self.known.get("selection", ((), ()))
            is_created = TableSelection(tables, exclude, "public").rank(table.schema, table.name) is not None
            if settings.snapshot or is_created:  # its first rows are changes that no publication has carried
                yield SnapshotOrder(table)
            return
        gone_rows = GoneRows.DELETE_FIRST if self._has_other_key(table, earlier) else GoneRows.DELETE_LAST
        repair = SnapshotOrder(table, gone_rows=gone_rows)
        if earlier["oid"] != table.oid:
            self.lose_rows(f"{table.label} was replaced by another table", is_deleted=self._can_delete(table))
            if settings.snapshot or self._has_gap(table, earlier):
                yield repair
            return
        marks = self.publication.marks(table)
        # A mark identifies one way in which the table is published. If none has lasted, changes may be missing.
        if set(marks).isdisjoint(earlier.get("published", marks)) and self._has_gap(table, earlier):
            yield repair
        if "partitions" in earlier:
            yield from self._compare_partitions(table, earlier["partitions"])
        if "columns" in earlier and self._is_altered(table, earlier):
            yield repair._replace(is_altered=True)

    def _is_altered(self, table: CapturedTable, earlier: Mapping[str, Any]) -> bool:
        """Report an ALTER that has changed rows, and return whether a snapshot should repair the topic.

        No snapshot is taken where consumers would mistake its rows for new events.
        """
        settings = self._settings
        if settings.format == "outbox":
            return False
        event = alteration(table, self.publication.columns(table), earlier["columns"])
        if self._has_other_key(table, earlier):
            event, key = f"the key of {table.label} was changed", tuple(earlier["keys"][0])
            change = (
                "to another type"
                if key == table.key
                else f"from ({', '.join(key)}) to ({', '.join(table.key)})"
            )
            self.lose_rows(f"{event} {change}", is_deleted=self._can_delete(table))
        if not event:
            return False
        if self._can_read_again(table):
            self._context.log(f"{event}, so its rows are read again")
            return True
        self._context.report_gap(f"{event}; its topic keeps the rows as they were")
        return False

    def _has_gap(self, table: CapturedTable, earlier: Mapping[str, Any]) -> bool:
        """Report that changes of a table may be missing, and return whether a snapshot should repair the topic."""
        problem = (
            f"changes of {table.label} may be missing, since it was out of the publication"
            f" {self.publication.name}, or that was altered"
        )
        gap = gap_id(earlier.get("published"), table.oid)
        return needs_snapshot(problem, gap, self._settings, self._context)

    def _compare_partitions(
        self, table: CapturedTable, earlier: Mapping[str, Any]
    ) -> Iterator[SnapshotOrder]:
        parts = {str(partition.oid): partition for partition in table.tree() if partition is not table}
        kept = {
            oid
            for oid, (attachment, _) in earlier.items()
            if oid in parts and parts[oid].attachment == attachment
        }
        losses = [f"a partition of {table.label} was detached or dropped"] if earlier.keys() - kept else []
        if emptied := [parts[oid].label for oid in sorted(kept) if parts[oid].file != earlier[oid][1]]:
            losses.append(f"the partition {emptied[0]} of {table.label} was truncated or rewritten")
        for event in losses:
            self.lose_rows(event, is_deleted=self._can_delete(table))
        if losses and self._can_delete(table):
            yield SnapshotOrder(table, gone_rows=GoneRows.DELETE_LAST)
            return
        attached = [
            partition for oid, partition in parts.items() if oid not in kept and not partition.is_untouched
        ]
        for leaf in {leaf.oid: leaf for partition in attached for leaf in partition.leaves}.values():
            if self._settings.snapshot:
                yield SnapshotOrder(table, leaf)
            else:
                self._context.log(
                    f"{leaf.label} was attached to {table.label}; without snapshots its rows are left out"
                )

    def lose_rows(self, event: str, *, is_deleted: bool = False) -> None:
        """Report that rows were removed without a deletion in the log. Raises FatalError if `truncate` is "stop".

        `is_deleted` says that the caller goes on to delete them from the topic.
        """
        if self._settings.truncate == "stop":
            raise FatalError(f"{event}: {GONE_ROWS_ADVICE}")
        if is_deleted:
            self._context.log(f"{event}; the rows that are gone are deleted from its topic")
        else:
            self._context.report_gap(f"{event}; its topic keeps the rows")
