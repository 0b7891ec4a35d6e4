"""Finds the tables that the source `postgres` reads, and keeps their publication in step with them.

`follow` runs at every start and every heartbeat, and has `comparison.py` look for changes that the log does not report.

A table's "label" is its name in positions and messages: "table" in the schema public, and otherwise "schema.table".
"""

from collections.abc import Collection, Mapping
from typing import Any

from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.postgres.comparison import SnapshotOrder, TableComparison
from rafka.connect.connectors.postgres.debezium_keys import key_difference
from rafka.connect.connectors.postgres.publication import Publication
from rafka.connect.connectors.postgres.publication_checks import PublicationCheck
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.tables import CapturedTable, TableCatalogue, TableSurvey
from rafka.connect.connectors.postgres.values import ColumnReaders, RowReader
from rafka.connect.connectors.sql.chunks import parents_first
from rafka.connect.connectors.sql.selection import TableSelection, check_topics
from rafka.connect.connectors.sql.snapshots import GoneRows
from rafka.connect.errors import FatalError

KEYS_MAX = 4
"""How many keys are remembered for a table: its current one, and the latest earlier ones."""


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
        self.catalogue = catalogue
        self._settings = settings
        self.known = known
        self._context = context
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

    @property
    def comparison(self) -> TableComparison:
        """The comparison of tables under the current publication."""
        return TableComparison(self.publication, self.readers, self._settings, self._context)

    def row_reader(self, table: CapturedTable) -> RowReader:
        """Return the reader of the columns that a table's records have now."""
        return RowReader(
            {
                column.name: self.readers[column.type_oid, column.modifier].with_traits(
                    column.traits(self.catalogue.zone)
                )
                for column in self.publication.columns(table)
            }
        )

    def _warn(self, line: str) -> None:
        if line not in self._logged_warnings:
            self._logged_warnings.add(line)
            self._context.log(line)

    def _reload_publication(self) -> None:
        self.publication = Publication(self.catalogue, self._settings, self.publication.name)

    def check(self, survey: TableSurvey | None = None) -> None:
        """Find and validate the tables, without changing the database. Raises FatalError."""
        survey = survey or self.catalogue.survey(self._settings.selection)
        self._check_selection(survey)
        PublicationCheck(self.publication).check()
        for table in survey.tables:
            self._check_readable(table)
        tables = {table.oid: table for table in survey.tables}
        labels = [table.label for table in tables.values()]
        for warning in check_topics(self._settings.selection, labels, self._known_tables):
            self._warn(warning)
        for table in tables.values():
            if parents := [tables[oid].label for oid in table.ancestors if oid in tables]:
                raise FatalError(
                    f"{table.label} is a partition of {parents[0]}: name only one of them in tables"
                )
            if self._settings.debezium and (difference := key_difference(table)):
                self._warn(difference)
            if not table.key and self._settings.format == "rows" and self._settings.wanted != ("insert",):
                self._warn(
                    f'{table.label} has no key: with format = "rows" its updates and deletions are rejected'
                )
        self.tables = {table.label: table for table in _in_reference_order(tables)}
        for oid, table in tables.items():
            earlier_keys = [key for key in self.keys.get(oid, ()) if key != table.key]
            self.keys[oid] = [table.key, *earlier_keys][:KEYS_MAX]

    def _check_selection(self, survey: TableSurvey) -> None:
        selection = self._settings.selection
        for pattern in selection.unmatched(
            [(entry.schema, entry.name) for entry in survey.existing.values()]
        ):
            self._warn(f"no table matches {pattern} yet")
        for heir in survey.heirs:
            if not selection.is_excluded(heir.schema, heir.name):
                raise FatalError(
                    f"{selection.label(heir.schema, heir.name)} inherits from a table that is read, but its rows"
                    " would be missing: add it to tables, which gives it a topic of its own, or to exclude"
                )

    def _check_readable(self, table: CapturedTable) -> None:
        try:
            PublicationCheck(self.publication).check_table(table)
        except FatalError as error:
            if self._settings.selection.is_named(table.schema, table.name):
                raise
            raise FatalError(f"{error}; or name the table in exclude") from None

    def follow(self, *, has_slot: bool) -> list[SnapshotOrder]:
        """Update the publication to match the tables, and return the snapshots that are needed. Raises FatalError.

        `has_slot` says whether the replication slot already exists.
        """
        with self.catalogue.connection.transaction():
            self.catalogue.connection.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            survey = self.catalogue.survey(self._settings.selection)
            self._reload_publication()
        self._withdraw_renamed(survey)
        self.check(survey)
        orders = [order for table in self.tables.values() for order in self._needed_snapshots(table)]
        earlier = self._known_tables
        for label in sorted(earlier.keys() - self.tables.keys()):
            entry = survey.existing.get(earlier[label]["oid"])
            if entry is None:
                self.comparison.lose_rows(f"{label} was dropped")
            elif self._settings.selection.label(entry.schema, entry.name) != label:
                self.comparison.lose_rows(f"{label} was renamed")
        # A table has one mark for each way in which it is published.
        missing = [table for table in self.tables.values() if not self.publication.marks(table)]
        if missing or not self.publication.exists:
            self.publication.publish(missing, has_slot=has_slot)
            self._reload_publication()
        self._withdraw([description["oid"] for description in earlier.values()], survey)
        self.known = {
            "selection": [list(self._settings.tables), list(self._settings.exclude)],
            "tables": {label: self._description(table) for label, table in self.tables.items()},
        }
        return orders

    def has_rewritten(self, oids: Collection[int]) -> bool:
        """Return whether one of some tables has got a new file since the last `follow`."""
        files = {
            leaf.oid: leaf.file
            for table in self.tables.values()
            if table.oid in oids
            for leaf in table.leaves
        }
        current = self.catalogue.rows(
            "SELECT oid, relfilenode FROM pg_class WHERE oid = ANY(%s::oid[])", list(files)
        )
        return any(files[oid] != file for oid, file in current)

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
            self._reload_publication()

    def _description(self, table: CapturedTable) -> dict[str, Any]:
        earlier = self._known_tables.get(table.label, {})
        return self.comparison.describe(table, self.keys[table.oid], earlier)

    def _needed_snapshots(self, table: CapturedTable) -> list[SnapshotOrder]:
        if table.label in self._known_tables:
            return list(self.comparison.compare(table, self._known_tables[table.label]))
        # If the earlier settings select the table too, it was created since. Its first rows are then changes that no
        # publication has carried, so they are read even if snapshots are off.
        patterns, exclude = self.known.get("selection", ((), ()))
        is_created = TableSelection(patterns, exclude, "public").rank(table.schema, table.name) is not None
        if not (self._settings.snapshot or is_created):
            return []
        can_delete = self._settings.deletes_gone_rows and table.key
        has_old_rows = can_delete and self._context.on_first_snapshot(
            self._settings.selection.topic_of(table.label)
        )
        return [SnapshotOrder(table, gone_rows=GoneRows.DELETE_LAST if has_old_rows else None)]


def _in_reference_order(tables: Mapping[int, CapturedTable]) -> list[CapturedTable]:
    """Sort tables so that each comes after those to which it, or one of its partitions, has a foreign key."""
    root_of_partition = {part.oid: oid for oid, table in tables.items() for part in table.tree()}
    parents = {}
    for oid, table in tables.items():
        referred = [foreign_key.parent for part in table.tree() for foreign_key in part.references]
        parents[oid] = [root_of_partition[parent] for parent in referred if parent in root_of_partition]
    return [tables[oid] for oid in parents_first(parents)]
