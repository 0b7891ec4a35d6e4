"""Manages the tables that the source `mysql` reads: it finds and validates them, and schedules their snapshots.

It also handles a "gap": changes that the source cannot read from the log. The setting `gaps` says whether the
source then stops, skips them, or takes a new snapshot.
"""

from collections.abc import Iterable, Sequence
from typing import Any

import attrs

from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.mysql.server import SYSTEM_SCHEMAS, MysqlServer, MysqlTable
from rafka.connect.connectors.mysql.settings import MysqlSourceSettings
from rafka.connect.connectors.mysql.statements import StatementEffects, TableName
from rafka.connect.connectors.mysql.values import READABLE
from rafka.connect.connectors.sql.changes import outbox_columns
from rafka.connect.connectors.sql.chunks import parents_first
from rafka.connect.connectors.sql.selection import TableSelection, check_topics
from rafka.connect.errors import FatalError

GAPS = 'to go on, set gaps = "snapshot" or "skip"'
"""The advice that is added to the error for a gap."""


@attrs.frozen
class ScanPlace:
    """How far a table's snapshot has come."""

    rows: int = 0
    """The number of rows read so far."""
    key: Sequence[str] = ()
    """The names of the key's columns."""
    after: Sequence[str] = ()
    """The key values of the last row read, as SQL literals."""


class MysqlCapture:
    """The selected tables, and the state of their snapshots."""

    def __init__(self, server: MysqlServer, settings: MysqlSourceSettings, context: ConnectorContext) -> None:
        self.server, self.settings, self.context = server, settings, context
        self.selection = settings.selection
        self.due: dict[TableName, ScanPlace] = {}
        """The unfinished snapshots, in the order in which they are read."""
        self.requests = 0
        """Counts the snapshot requests, so that a caller can notice a new one."""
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

    def find(self, earlier: TableSelection | None, among: Sequence[TableName] = ()) -> list[TableName]:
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
        check_topics(map(self.label, names))
        parents = {}
        for name in [table_name for table_name in names if table_name in among] if among else names:
            if (kind_and_engine := existing[name]) != ("BASE TABLE", "InnoDB"):
                what = (
                    f"uses {kind_and_engine[1]}"
                    if kind_and_engine[0] == "BASE TABLE"
                    else f"is of the type {kind_and_engine[0]}"
                )
                raise FatalError(
                    f"{self.label(name)} {what}, and only plain InnoDB tables can be read: exclude it"
                )
            if table := self.server.describe(name):
                self._check(name, table)
                parents[name] = table.parents
        self._schemas |= {schema for schema, _ in names}
        self.server.check_logged(self._schemas)
        return parents_first(parents)

    def _check(self, name: TableName, table: MysqlTable) -> None:
        settings, label = self.settings, self.label(name)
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

    def request(self, tables: Iterable[TableName]) -> None:
        """Begin snapshots, or begin them again."""
        for table in tables:
            self.due[table] = ScanPlace()
            self.requests += 1

    def restart(self, table: TableName, reason: str) -> None:
        self.context.log(f"the snapshot of {self.label(table)} begins again and repeats rows, since {reason}")
        self.due[table] = ScanPlace()

    def gap(self, what: str, tables: Iterable[TableName] | None = None) -> None:
        """Handle changes that cannot be read, as the setting `gaps` says. `tables` are those affected; None is all."""
        if self.settings.gaps == "stop":
            raise FatalError(f"{what}: {GAPS}")
        if self.settings.gaps == "skip":
            self.context.report_gap(f"{what}; the source goes on without those changes")
            return
        self.request(self.find(self.selection) if tables is None else tables)
        self.context.report_gap(f"{what}; a snapshot follows, which shows no deletions")

    def follow(self, effects: StatementEffects, statement: str) -> None:
        """React to a statement in the log that changed tables without logging their rows. Raises FatalError."""
        if effects.written & self._schemas:
            self.gap(f"a session with another binlog_format than ROW has logged {statement} as a statement")
        lost = [f"{self.label(table)} has lost rows" for table in effects.emptied if self.selects(table)]
        altered = list(filter(self.selects, effects.altered))
        lost += [f"{self.label(table)} has lost its former keys" for table in altered if effects.changes_key]
        if effects.dropped_database and self._databases.rank(effects.dropped_database, "") is not None:
            lost.append(f"the database {effects.dropped_database} is gone")
        for what in dict.fromkeys(lost):
            if self.settings.truncate == "stop":
                raise FatalError(
                    f'{what} by {statement}, and the log does not name them: see truncate = "skip"'
                )
            self.context.report_gap(f"{what} by {statement}; the topic keeps them")
        filled = list(filter(self.selects, effects.filled))
        if changed := [*filled, *altered]:
            self._schemas |= {schema for schema, _ in changed}
            self.find(self.selection, changed)
        for table in filled:
            self.context.log(f"a snapshot of {self.label(table)} begins, since {statement} has given it rows")
        self.request([*filled, *(table for table in effects.emptied if table in self.due)])
        for table in altered if effects.changes_rows or effects.changes_key else ():
            self._read_again(table, f"{statement} may have changed the rows of {self.label(table)}")

    def _read_again(self, name: TableName, event: str) -> None:
        """Snapshot an altered table again if that is safe, and otherwise report a gap.

        Without a key, or if updates are not read, consumers would take the snapshot's rows for new ones.
        """
        settings = self.settings
        if settings.format == "outbox" or (table := self.server.describe(name)) is None:
            return
        if settings.snapshot and table.key and "update" in settings.wanted:
            self.context.log(f"{event}, so they are read again")
            self.request([name])
        else:
            self.context.report_gap(f"{event}; the topic keeps them as they were")

    def saved(self) -> list[Any]:
        """Return the unfinished snapshots in the form in which the position stores them."""
        return [
            [*table, progress.rows, list(progress.key), list(progress.after)]
            for table, progress in self.due.items()
        ]

    def restore(self, saved: Sequence[Any]) -> None:
        due = {(schema, name): ScanPlace(*progress) for schema, name, *progress in saved}
        self.due = {table: progress for table, progress in due.items() if self.selects(table)}
