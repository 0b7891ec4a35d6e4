"""Manages the tables that the source `mysql` reads: it finds and validates them, and schedules their snapshots.

It also handles what the log does not tell row by row: statements such as TRUNCATE and ALTER TABLE, and "gaps", which
are changes that the source cannot read at all.

A statement's `effects` list the tables that have lost some or all rows (`emptied`), are left without any earlier row
(`cleared`), have gained rows (`filled`), or have a new definition (`altered`). These are the usual cases:

    statement                    effects            reaction, as far as the settings allow
    TRUNCATE                     emptied, cleared   delete all rows from the topic
    DROP TABLE                   emptied            report a gap, and forget the definition
    RENAME TABLE, the old name   emptied            the same as for DROP TABLE
    RENAME TABLE, the new name   filled             take a snapshot
    CREATE TABLE                 altered, cleared   delete the rows of any earlier table of this name from the topic
    CREATE TABLE IF NOT EXISTS   altered            store the definition, unless the table is known
    ALTER TABLE, DROP PARTITION  altered, emptied   take a snapshot that deletes the missing rows from the topic
    ALTER TABLE, of columns      altered            take a snapshot if the key or the values may have changed

A table's "label" is the name that gives its topic.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import attrs

from rafka.connect.batches import SourceBatch
from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.mysql.alterations import (
    TableDefinition,
    alteration,
    definition_of,
    restored_definition,
)
from rafka.connect.connectors.mysql.server import SYSTEM_SCHEMAS, MysqlServer, MysqlTable
from rafka.connect.connectors.mysql.settings import MysqlSourceSettings
from rafka.connect.connectors.mysql.snapshots import MysqlSnapshots
from rafka.connect.connectors.mysql.statements import StatementEffects, TableName
from rafka.connect.connectors.mysql.values import READABLE
from rafka.connect.connectors.sql.changes import outbox_columns
from rafka.connect.connectors.sql.chunks import parents_first
from rafka.connect.connectors.sql.gaps import GONE_ROWS_ADVICE, KEYLESS_ADVICE, needs_snapshot
from rafka.connect.connectors.sql.keys import KeyForm, is_same_key
from rafka.connect.connectors.sql.selection import TableSelection, check_topics
from rafka.connect.connectors.sql.snapshots import GoneRows, delete_all_rows
from rafka.connect.errors import FatalError
from rafka.connect.records import SourcePositions

DEFINITION_PREFIX = "table/"
"""The start of the names under which the tables' definitions are stored among the source's positions."""


class MysqlCapture:
    """The selected tables, their definitions as of the source's position, and the reasons for their snapshots."""

    def __init__(
        self,
        server: MysqlServer,
        settings: MysqlSourceSettings,
        context: ConnectorContext,
        snapshots: MysqlSnapshots,
    ) -> None:
        self.server = server
        self.settings = settings
        self.context = context
        self.snapshots = snapshots
        self.selection = settings.selection
        self.logged_keys: dict[TableName, KeyForm] = {}
        """The key of each table's last change in the log, since the last ALTER TABLE."""
        self._definitions: dict[TableName, TableDefinition] = {}
        self._unsaved: set[TableName] = set()
        """The tables whose definitions have changed since `changed_definitions` was last called."""
        parts = {
            pattern.partition(".")[0] if "." in pattern else settings.database for pattern in settings.tables
        }
        self._databases = TableSelection([f"{database}.*" for database in parts], (), settings.database)
        self._schemas = {database for database in parts if "*" not in database}
        """The databases that the settings name, or in which a selected table was found."""

    def selects(self, table: TableName) -> bool:
        return table[0] not in SYSTEM_SCHEMAS and self.selection.rank(*table) is not None

    def label(self, table: TableName) -> str:
        return self.selection.label(*table)

    def find(
        self, earlier: TableSelection | None, among: Sequence[TableName] = ()
    ) -> dict[TableName, MysqlTable]:
        """Return the selected tables, each after those that it refers to. Raises FatalError if one cannot be read.

        `earlier` is the previous run's selection; a table that it names may have been dropped since. If `among` is
        not empty, only those tables are examined and returned.
        """
        existing = self.server.tables()
        new = [
            pattern for pattern in self.settings.tables if earlier is None or pattern not in earlier.tables
        ]
        for pattern in attrs.evolve(self.selection, tables=new).unmatched(list(existing)):
            self.context.log(f"no table fits {pattern} yet")
        names = [
            table_name
            for table_name, (kind, _) in sorted(existing.items())
            if self.selects(table_name) and (kind != "VIEW" or self.selection.is_named(*table_name))
        ]
        names.sort(key=lambda table_name: self.selection.rank(*table_name) or 0)
        check_topics(self.settings.selection, map(self.label, names))
        tables = {}
        for name in names:
            if among and name not in among:
                continue
            kind, engine = existing[name]
            if kind != "BASE TABLE" or engine != "InnoDB":
                what = f"uses {engine}" if kind == "BASE TABLE" else f"is of the type {kind}"
                raise FatalError(
                    f"{self.label(name)} {what}, and only plain InnoDB tables can be read: exclude it"
                )
            if table := self.server.describe(name):
                self._check(name, table)
                tables[name] = table
        self._schemas |= {schema for schema, _ in names}
        self.server.check_logged(self._schemas)
        ordered = parents_first({name: table.parents for name, table in tables.items()})
        return {name: tables[name] for name in ordered}

    def _check(self, name: TableName, table: MysqlTable) -> None:
        settings = self.settings
        label = self.label(name)
        for column in table.columns:
            if column.type not in READABLE:
                raise FatalError(
                    f"the column {column.name} of {label} has the type {column.type}, and cannot be read"
                )
        if settings.format == "outbox":
            outbox_columns(label, (column.name for column in table.columns))
        if settings.wanted == ("insert",):
            return
        if table.cascades and settings.cascades == "refuse" and not self.server.logs_cascades():
            constraint, event = table.cascades[0]
            raise FatalError(
                f"the foreign key {constraint} changes rows of {label} ON {event}, and the server does not log that:"
                ' let the application change them, or set cascades = "ignore"'
            )
        if not table.key and settings.format == "rows":
            self.context.log(
                f'{label} has no key, so its updates and deletions are rejected: see format = "debezium"'
            )

    def restore_definitions(self, positions: SourcePositions, tables: Mapping[TableName, MysqlTable]) -> None:
        """Load the stored definitions, and take the present one of each table that has none."""
        for stream, position in positions.items():
            if stream.startswith(DEFINITION_PREFIX):
                schema, name, definition = position
                self._definitions[schema, name] = restored_definition(definition)
        for name in [name for name in self._definitions if not self.selects(name)]:
            self._forget(name)
        for name in tables.keys() - self._definitions.keys():
            self._remember(name, tables[name])

    def changed_definitions(self) -> dict[str, Any]:
        """Return the definitions that have to be committed, as positions."""
        positions = {}
        for name in sorted(self._unsaved):
            stream = DEFINITION_PREFIX + ".".join(name)
            definition = self._definitions.get(name)
            positions[stream] = None if definition is None else [*name, definition]
        self._unsaved.clear()
        return positions

    def _remember(self, name: TableName, table: MysqlTable) -> TableDefinition:
        definition = self._definitions[name] = definition_of(table, self._definitions.get(name))
        self.logged_keys.pop(name, None)
        self._unsaved.add(name)
        return definition

    def _forget(self, name: TableName) -> None:
        self.logged_keys.pop(name, None)
        if self._definitions.pop(name, None) is not None:
            self._unsaved.add(name)

    def _has_other_key(self, name: TableName, table: MysqlTable) -> bool:
        """Return whether a table's records had other key bytes than they get now.

        The log is asked too, because the stored definition may have been read ahead of it.
        """
        earlier = self._definitions.get(name)
        key = definition_of(table, None).key
        has_schema = self.context.keys_have_schema or self.settings.adds_key_schemas
        return any(
            form is not None and not is_same_key(form, key, has_schema=has_schema)
            for form in (earlier.key if earlier else None, self.logged_keys.get(name))
        )

    def _can_read_again(self, table: MysqlTable) -> bool:
        """Return whether a snapshot may repair a topic. Otherwise consumers would take its rows for new ones."""
        return self.settings.snapshot and bool(table.key) and "update" in self.settings.wanted

    def read_again(self, name: TableName, table: MysqlTable) -> None:
        """Request a snapshot that also deletes the rows that are gone, if the settings allow that."""
        gone_rows = None
        if self.settings.deletes_gone_rows and table.key:
            # A consumer may take an old and a new form of a key for the same key, so the old keys' tombstones must
            # precede the snapshot. With an unchanged key, only the rows that the snapshot did not find are deleted.
            may_have_new_key = name not in self._definitions or self._has_other_key(name, table)
            gone_rows = GoneRows.DELETE_FIRST if may_have_new_key else GoneRows.DELETE_LAST
        self.snapshots.request(name, gone_rows)

    def gap(self, what: str, gap: str, among: Sequence[TableName] | None = None) -> None:
        """Handle changes that cannot be read, as the settings say. Raises FatalError.

        `gap` is the gap's id, and `among` has the tables that it affects, or is None for all.
        """
        if needs_snapshot(what, gap, self.settings, self.context):
            for name, table in self.find(self.selection, among or ()).items():
                self.read_again(name, table)
                self._remember(name, table)

    def may_write_selected(self, effects: StatementEffects) -> bool:
        """Return whether a change that was logged as a statement may have changed a selected table."""
        return not self._schemas.isdisjoint(effects.written)

    def follow(self, effects: StatementEffects, statement: str, batch: SourceBatch) -> None:
        """React to a statement in the log that changed tables without logging their rows. Raises FatalError."""
        filled_or_altered = list(filter(self.selects, [*effects.filled, *effects.altered]))
        self._schemas |= {schema for schema, _ in filled_or_altered}
        tables = self.find(self.selection, filled_or_altered) if filled_or_altered else {}
        # This may stop the source, so it comes before anything that would be committed with the earlier position.
        self._report_losses(effects, statement, tables)
        for name in filter(self.selects, effects.cleared):
            if self.settings.deletes_gone_rows:
                delete_all_rows(batch, self.settings.selection.topic_of(self.label(name)))
        for name in filter(self.selects, effects.emptied):
            if name in self.snapshots.due:
                # Restart the unfinished snapshot, which may hold rows that it read before the statement removed them.
                self.snapshots.request(name)
            is_dropped_or_renamed = name not in filled_or_altered and name not in effects.cleared
            if is_dropped_or_renamed:
                self._forget(name)
        for name in [name for name in self._definitions if name[0] == effects.dropped_database]:
            self._forget(name)
        for name, table in tables.items():
            if name in effects.filled:
                self.context.log(
                    f"a snapshot of {self.label(name)} begins, since {statement} has given it rows"
                )
                self.read_again(name, table)
            elif not effects.is_creation:  # ALTER TABLE, CREATE INDEX or DROP INDEX
                self._follow_alteration(name, table, effects, statement)
            elif name in self._definitions and name not in effects.cleared:
                continue  # CREATE TABLE IF NOT EXISTS has done nothing
            self._remember(name, table)

    def _report_losses(
        self, effects: StatementEffects, statement: str, tables: Mapping[TableName, MysqlTable]
    ) -> None:
        """Log which rows a statement has removed without naming them. Raises FatalError if `truncate` is "stop"."""
        # For the description of each loss: whether the lost rows can be deleted from the topic too.
        losses: dict[str, bool] = {}
        for name in filter(self.selects, effects.emptied):
            if name in effects.cleared:
                # TRUNCATE or CREATE OR REPLACE: all rows are gone, and their tombstones only need a key.
                can_delete = name in self._definitions and bool(self._definitions[name].key)
            else:
                # Only a snapshot can tell which rows are left, and a dropped or renamed table is not in `tables`.
                can_delete = name in tables and self._can_read_again(tables[name])
            losses[f"{self.label(name)} has lost rows"] = can_delete
            still_exists = name in effects.cleared or name in tables
            is_keyless = name in self._definitions and not self._definitions[name].key
            if (
                still_exists
                and is_keyless
                and self.settings.deletes_gone_rows
                and self.settings.format == "rows"
            ):
                raise FatalError(f"{self.label(name)} has lost rows by {statement}, and {KEYLESS_ADVICE}")
        for name, table in tables.items():
            if name in effects.altered and not effects.is_creation and self._has_other_key(name, table):
                losses[f"{self.label(name)} has lost its former keys"] = self._can_read_again(table)
        if effects.dropped_database and self._databases.rank(effects.dropped_database, "") is not None:
            losses[f"the database {effects.dropped_database} is gone"] = False
        for loss, can_delete in losses.items():
            if self.settings.truncate == "stop":
                raise FatalError(f"{loss} by {statement}, and the log does not name them: {GONE_ROWS_ADVICE}")
            if can_delete and self.settings.deletes_gone_rows:
                self.context.log(f"{loss} by {statement}; the rows that are gone are deleted from the topic")
            else:
                self.context.report_gap(f"{loss} by {statement}; the topic keeps them")

    def _follow_alteration(
        self, name: TableName, table: MysqlTable, effects: StatementEffects, statement: str
    ) -> None:
        """Read a table again if an ALTER TABLE may have changed its rows. Where that is not safe, report a gap."""
        earlier = self._definitions.get(name)
        if self._has_other_key(name, table):
            reason = "its key has changed"
        elif name in effects.emptied:
            # For example DROP PARTITION. If the rows cannot be deleted, `_report_losses` has reported the gap.
            can_delete = self.settings.deletes_gone_rows and self._can_read_again(table)
            reason = "some are gone" if can_delete else ""
        else:
            reason = alteration(earlier, definition_of(table, earlier), effects.removed_columns)
        if not reason or self.settings.format == "outbox":
            return
        event = f"{statement} may have changed the rows of {self.label(name)} ({reason})"
        if self._can_read_again(table):
            self.context.log(f"{event}, so they are read again")
            self.read_again(name, table)
        else:
            self.context.report_gap(f"{event}; the topic keeps them as they were")
