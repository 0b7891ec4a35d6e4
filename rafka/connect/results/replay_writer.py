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
from rafka.connect.connectors.sql.staging import StagedTable
from rafka.connect.connectors.sql.statements import apply_changes, plan_changes
from rafka.connect.records import ConnectRecord, RecordOrigin
from rafka.connect.results.replay_batch import ReplayBatch
from rafka.connect.runs import Rejections, runs_of, without
from rafka.connect.worker.task import ConnectTask


class ReplayWriter:
    """The staged tables of one sink. Its caller begins and commits the transactions."""

    def __init__(self, task: ConnectTask, database: SqlDatabase, *, is_rebuild: bool) -> None:
        self._task = task
        self._database = database
        self._is_rebuild = is_rebuild
        self._settings = attrs.evolve(task.settings, new_fields="ignore")
        """The sink's settings, but a field without a column is left out. Only `extend_real_tables` adds columns."""
        self._staged_tables: dict[str, StagedTable] = {}
        """By the real table's name as it is written in SQL."""
        self._written = WrittenColumns(database)
        self._created_tables: set[str] = set()
        """The real tables that this replay has created."""
        self.missing_tables: set[str] = set()
        """The real tables that do not exist, although there are rows for them."""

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

        def is_unwritten(origin: RecordOrigin | None) -> bool:
            return origin is None or origin.offset >= written[TopicPartition(origin.topic, origin.partition)]

        for name, records in batch.records_by_table.items():
            if self._database.is_table_name(name) and self._database.describe(name) is None:
                self._created_tables.add(name)
            new_records = [
                record
                for record in records
                if (name in self._created_tables or is_unwritten(record.origin))
                and id(record) not in batch.marks
            ]
            sink_batch = SinkBatch(new_records, {}, batch.reject)
            # Planning alters the tables. The changes that it returns are not needed.
            plan_changes(self._database, self._task.settings, sink_batch, self._task.pipeline)

    def tries_real_tables(self, batch: ReplayBatch) -> bool:
        """Whether `write` tries rows of this batch on the real tables, and so needs the lock for writing."""
        return self._is_rebuild and bool(batch.dead_lettered)

    def write(self, batch: ReplayBatch) -> None:
        """Write a batch to the staged tables, and note its rejected records in it."""
        for name, records in batch.records_by_table.items():
            if self._database.is_table_name(name) and name.casefold() != OFFSETS_TABLE:
                self._write_table(batch, name, records)
            else:
                for record in records:
                    batch.reject(record, f"{name[:80]!r} cannot be the name of its table")

    def _write_table(self, batch: ReplayBatch, name: str, records: list[ConnectRecord]) -> None:
        database = self._database
        writer = TableWriter(database, self._settings, name, self._written)
        changes = _changes(batch, writer, records)
        if not changes:
            has_rows = any(record.value is not None for record in records)
            if has_rows and not batch.is_pending and database.describe(name) is None:
                self.missing_tables.add(name)
            return
        first_action, _, _, _ = changes[0]
        staged = self._staged_table(name, first_action)
        sink_batch = SinkBatch(records, {}, batch.reject)
        mark_count = len(batch.marks)
        if self.tries_real_tables(batch):
            self._try_dead_lettered(batch, changes, sink_batch)
        apply_changes(
            database, staged.redirected(changes, records, batch.marks, batch.dead_lettered), sink_batch
        )
        # For each row that the database refuses, `apply_changes` calls `batch.reject`, which adds a mark.
        has_refused_rows = len(batch.marks) > mark_count
        if has_refused_rows and staged.key:
            # Write the whole batch again, with the new marks, so that each key still ends with its last record.
            changes = _changes(batch, writer, records)
            apply_changes(
                database, staged.redirected(changes, records, batch.marks, batch.dead_lettered), sink_batch
            )

    def _staged_table(self, name: str, action: RowAction) -> StagedTable:
        """Return a table's staged copy, created or extended to have the columns that the table has now."""
        sql_name = self._database.table(name)
        if sql_name not in self._staged_tables:
            self._staged_tables[sql_name] = StagedTable(self._database, name, action.shape, action.key)
        staged = self._staged_tables[sql_name]
        staged.follow(action.shape)
        return staged

    def _try_dead_lettered(self, batch: ReplayBatch, changes: list[RowChange], sink_batch: SinkBatch) -> None:
        """Reject the rows with dead letters that the real table still refuses. A staged table has no constraints."""
        upserts = [
            (action, key, cells, number)
            for action, key, cells, number in changes
            if id(sink_batch.records[number].origin) in batch.dead_lettered and not action.is_deletion
        ]
        self._database.execute("SAVEPOINT rafka_trial")
        apply_changes(self._database, upserts, sink_batch)
        self._database.execute("ROLLBACK TO SAVEPOINT rafka_trial")


def _changes(batch: ReplayBatch, writer: TableWriter, records: list[ConnectRecord]) -> list[RowChange]:
    """Return the records' changes. That of a record with a mark has only the key, as a deletion does."""
    runs = runs_of(records)

    def marked() -> set[int]:
        return (
            {number for number, record in enumerate(records) if id(record) in batch.marks}
            if batch.marks
            else set()
        )

    rejected: Rejections = {}
    unmarked = without(runs, marked()) if batch.marks else runs
    changes = writer.changes([rows for run in unmarked for rows in writer.rows(run, rejected)], rejected)
    for number, error in sorted(rejected.items()):
        batch.reject(records[number], str(error))
    if numbers := marked():  # also those of the records that were rejected just now
        marked_runs = without(runs, set(range(len(records))) - numbers)
        keys = [
            RowRun(run if run.has_tombstones else run.replace(values=[None] * len(run)), rows)
            for marked_run in marked_runs
            for run, rows in map(attrgetter("run", "rows"), writer.rows(marked_run, {}))
        ]
        for change in writer.changes(keys, {}):
            changes.append(change)
            batch.unmarked_rows.discard(id(records[change[3]].origin))
    return in_batch_order(changes)
