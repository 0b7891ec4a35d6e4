"""Writes the batches of a replay (`replay.py`) to *staged tables*, which are temporary copies of a sink's tables.

The sink's own code turns each record into a `RowChange` of the real table: a tuple of an action (the table, its
columns, and whether the row is deleted), the row's key, its cells, and the record's number. The change is then
redirected to the staged table. `replay_batch.py` explains a batch's origins and marks.
"""

from collections.abc import Iterable, Mapping
from operator import attrgetter

import attrs

from rafka.client.offsets import TopicPartition
from rafka.connect.batches import SinkBatch
from rafka.connect.connectors.sql.database import OFFSETS_TABLE, RowAction, SqlDatabase
from rafka.connect.connectors.sql.missing_fields import WrittenColumns
from rafka.connect.connectors.sql.rows import RowChange, RowRun, TableWriter, in_batch_order
from rafka.connect.connectors.sql.staging import KeyMark, StagedTable
from rafka.connect.connectors.sql.statements import apply_changes, plan_changes
from rafka.connect.records import ConnectRecord, RecordOrigin
from rafka.connect.results.replay_batch import ReplayBatch
from rafka.connect.runs import BatchRuns, Rejections, without
from rafka.connect.worker.task import ConnectTask


class ReplayWriter:
    """The staged tables of one sink. Its caller begins and commits the transactions."""

    def __init__(self, task: ConnectTask, database: SqlDatabase, *, is_rebuild: bool) -> None:
        self._task = task
        self._database = database
        self.is_rebuild = is_rebuild
        self._settings = attrs.evolve(task.settings, new_fields="ignore")
        """The sink's settings, but a field without a column is left out. Only `extend_real_tables` adds columns."""
        self._staged_tables: dict[str, StagedTable] = {}
        """By the real table's name as it is written in SQL."""
        self._written = WrittenColumns(database)
        self._created_tables: set[str] = set()
        """The real tables that this replay has created."""
        self.missing_tables: set[str] = set()
        """The real tables that do not exist, although there are rows for them."""
        self.is_repeatable = True
        """Whether a later replay would stage the same rows: no table has changed its columns or judged a row."""

    def tables(self, names: Iterable[str]) -> list[StagedTable]:
        """Return the staged tables, with an empty one for each existing table of `names` that no record has reached."""
        database = self._database
        for name in names:
            if database.table(name) not in self._staged_tables and (shape := database.describe(name)):
                self._staged_tables[database.table(name)] = StagedTable(database, name, shape, shape.key)
        return list(self._staged_tables.values())

    def discard_tables(self) -> None:
        """Let the next batches start with new, empty staged tables."""
        self._staged_tables.clear()

    def extend_real_tables(self, batch: ReplayBatch, written: Mapping[TopicPartition, int]) -> None:
        """Create the missing tables, and add the columns for the records from the offsets `written` on.

        The sink has written the records before these offsets. They must not bring back a column that was dropped.
        """
        offsets: dict[tuple[str, int], int] = dict(written.items())

        def is_unwritten(origin: RecordOrigin | None) -> bool:
            return origin is None or origin.offset >= offsets[origin.topic, origin.partition]

        for name, table in batch.runs_by_table.items():
            if self._database.is_table_name(name) and self._database.describe(name) is None:
                self._created_tables.add(name)
            is_created = name in self._created_tables
            if not (is_created or any(any(map(is_unwritten, run.origins)) for run in table.runs)):
                continue
            new_records: list[ConnectRecord] | BatchRuns = table
            if batch.marks or not is_created:
                new_records = [
                    record
                    for record in table.records
                    if (is_created or is_unwritten(record.origin)) and id(record) not in batch.marks
                ]
            sink_batch = SinkBatch(new_records, {}, batch.reject)
            # Planning alters the tables. The changes that it returns are not needed.
            plan_changes(self._database, self._task.settings, sink_batch, self._task.pipeline)

    def tries_real_tables(self, batch: ReplayBatch) -> bool:
        """Whether `write` tries rows of this batch on the real tables, and so needs the lock for writing."""
        return self.is_rebuild and bool(batch.dead_lettered)

    def write(self, batch: ReplayBatch) -> None:
        """Write a batch to the staged tables, and note its rejected records in it."""
        for name, table in batch.runs_by_table.items():
            if self._database.is_table_name(name) and name.casefold() != OFFSETS_TABLE:
                self._write_table(batch, name, table)
            else:
                for record in table.records:
                    batch.reject(record, f"{name[:80]!r} cannot be the name of its table")

    def _write_table(self, batch: ReplayBatch, name: str, table: BatchRuns) -> None:
        database = self._database
        writer = TableWriter(database, self._settings, name, self._written)
        changes = _changes(batch, writer, table)
        if not changes:
            has_rows = not all(run.has_tombstones for run in table.runs)
            if has_rows and not batch.is_pending and database.describe(name) is None:
                self.missing_tables.add(name)
            return
        first_action, _, _, _ = changes[0]
        staged = self._staged_table(name, first_action)
        sink_batch = SinkBatch(table, {}, batch.reject)
        mark_count = len(batch.marks)
        if self.tries_real_tables(batch):
            self._try_dead_lettered(_lettered(batch, table), changes, sink_batch)
        apply_changes(
            database, staged.redirected(changes, _marks(batch, table), _lettered(batch, table)), sink_batch
        )
        # For each row that the database refuses, `apply_changes` calls `batch.reject`, which adds a mark.
        has_refused_rows = len(batch.marks) > mark_count
        if has_refused_rows and staged.key:
            # Write the whole batch again, with the new marks, so that each key still ends with its last record.
            changes = _changes(batch, writer, table)
            apply_changes(
                database,
                staged.redirected(changes, _marks(batch, table), _lettered(batch, table)),
                sink_batch,
            )

    def _staged_table(self, name: str, action: RowAction) -> StagedTable:
        """Return a table's staged copy, created or extended to have the columns that the table has now."""
        sql_name = self._database.table(name)
        if sql_name not in self._staged_tables:
            self._staged_tables[sql_name] = StagedTable(self._database, name, action.shape, action.key)
        staged = self._staged_tables[sql_name]
        if staged.follow(action.shape):
            self.is_repeatable = False
        return staged

    def _try_dead_lettered(self, lettered: set[int], changes: list[RowChange], sink_batch: SinkBatch) -> None:
        """Reject the rows with dead letters that the real table still refuses. A staged table has no constraints."""
        self.is_repeatable = False
        upserts = [
            (action, key, cells, number)
            for action, key, cells, number in changes
            if number in lettered and not action.is_deletion
        ]
        self._database.execute("SAVEPOINT rafka_trial")
        apply_changes(self._database, upserts, sink_batch)
        self._database.execute("ROLLBACK TO SAVEPOINT rafka_trial")


def _marks(batch: ReplayBatch, table: BatchRuns) -> dict[int, KeyMark]:
    """Return the marks of a table's records, by their numbers."""
    records = table.by_number.items() if batch.marks else ()
    return {number: batch.marks[id(record)] for number, record in records if id(record) in batch.marks}


def _lettered(batch: ReplayBatch, table: BatchRuns) -> set[int]:
    """Return the numbers of a table's records whose origins have dead letters."""
    records = table.by_number.items() if batch.dead_lettered else ()
    return {number for number, record in records if id(record.origin) in batch.dead_lettered}


def _changes(batch: ReplayBatch, writer: TableWriter, table: BatchRuns) -> list[RowChange]:
    """Return the records' changes. That of a record with a mark has only the key, as a deletion does."""
    runs = table.runs
    rejected: Rejections = {}
    unmarked = without(runs, _marks(batch, table)) if batch.marks else runs
    changes = writer.changes([rows for run in unmarked for rows in writer.rows(run, rejected)], rejected)
    for number, error in sorted(rejected.items()):
        batch.reject(table.by_number[number], str(error))
    if marks := _marks(batch, table):  # also those of the records that were rejected just now
        marked_runs = without(runs, table.by_number.keys() - marks.keys())
        keys = [
            RowRun(run if run.has_tombstones else run.replace(values=[None] * len(run)), rows)
            for marked_run in marked_runs
            for run, rows in map(attrgetter("run", "rows"), writer.rows(marked_run, {}))
        ]
        for change in writer.changes(keys, {}):
            changes.append(change)
            batch.unmarked_rows.discard(id(table.by_number[change[3]].origin))
    return in_batch_order(changes)
