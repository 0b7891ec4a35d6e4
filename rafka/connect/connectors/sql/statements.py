"""Writes a batch's changes with few statements, but with the same result as one statement for each record.

Changes of different rows may be reordered. So the batch is cut into "rounds" in which no row occurs twice, and a
round has one statement for each action (see RowAction). If the database refuses anything, the changes are rolled
back and their two halves are tried in order, until the record at fault is found.

An "action" is what the rows of one statement have in common: the table, the columns, and whether they are deleted.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from itertools import chain, compress
from typing import Any, TypeAlias

from rafka.connect.batches import SinkBatch
from rafka.connect.connectors.sql.database import (
    OFFSETS_TABLE,
    ColumnCells,
    RowAction,
    SqlDatabase,
    UpsertSettings,
)
from rafka.connect.connectors.sql.missing_fields import WrittenColumns
from rafka.connect.connectors.sql.rows import RowChange, RowRun, TableWriter, in_batch_order
from rafka.connect.connectors.sql.wide_keys import LOOKUP_ROWS
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.runs import Rejections

_Round: TypeAlias = dict[RowAction, list[Sequence[Any]]]


def plan_changes(
    database: SqlDatabase,
    settings: UpsertSettings,
    batch: SinkBatch,
    default_topic: str,
    before_creation: Callable[[str], None] = lambda _: None,
    written: WrittenColumns | None = None,
) -> list[RowChange]:
    """Create or extend the tables to fit the records, and return the changes to write.

    `default_topic` stands in for the topic of a record that has none. `before_creation` gets each new table's name.
    """
    writers: dict[str, TableWriter] = {}
    rows = defaultdict[str, list[RowRun]](list)
    rejected: Rejections = {}
    for run in batch.runs:
        name = settings.table.replace("{topic}", run.topic or default_topic)
        if not database.is_table_name(name) or name.casefold() == OFFSETS_TABLE:
            error = RejectedRecord(f"{name[:80]!r} cannot be the name of its table")
            rejected |= dict.fromkeys(run.numbers, error)
            continue
        if name not in writers:
            writers[name] = TableWriter(database, settings, name, written)
        rows[name] += writers[name].rows(run, rejected)
    batch.reject_numbers(rejected)
    for writer in writers.values():
        writer.check()
    for name, writer in writers.items():
        if writer.creates_table:
            before_creation(name)
        writer.evolve_table()
    rejected.clear()
    changes = in_batch_order(
        chain.from_iterable(writers[name].changes(rows[name], rejected) for name in writers)
    )
    batch.reject_numbers(rejected)
    return changes


def apply_changes(database: SqlDatabase, changes: Sequence[RowChange], batch: SinkBatch) -> None:
    """Write changes within a transaction, and reject the records that cannot be written."""
    if not changes:
        return
    refusal = _attempt(database, changes, updates_first=False)
    if not refusal:
        return
    if len(changes) > 1:
        middle = len(changes) // 2
        apply_changes(database, changes[:middle], batch)
        apply_changes(database, changes[middle:], batch)
        return
    action, _, _, number = changes[0]
    # A CHECK constraint judges the row that an upsert would insert, even if only some columns of an existing row
    # are to be updated. So a refused record that lacks columns is tried once more, as an UPDATE.
    if action.lacking:
        refusal = _attempt(database, changes, updates_first=True)
    if refusal:
        batch.reject_numbers({number: RejectedRecord(refusal)})


def _attempt(database: SqlDatabase, changes: Sequence[RowChange], *, updates_first: bool) -> str:
    """Write all the changes or none. Return "" on success, and otherwise the reason for the refusal."""
    database.execute("SAVEPOINT rafka")
    reason = ""
    try:
        for this_round in _rounds(changes):
            for action in _in_order(database, this_round):
                _write(database, action, this_round[action], updates_first=updates_first)
        database.check_deferred()
    except RejectedRecord as error:
        reason = str(error)
    except FatalError:
        raise
    except Exception as error:
        refusal = database.refusal(error)
        if not refusal:
            raise
        first_action, *_ = changes[0]
        reason = refusal_text(first_action.table, refusal, is_upsert=bool(first_action.key))
    if reason:
        database.execute("ROLLBACK TO SAVEPOINT rafka")
    database.execute("RELEASE SAVEPOINT rafka")
    return reason


def refusal_text(table: str, refusal: str, *, is_upsert: bool) -> str:
    """Return the reason why a row is rejected. `refusal` is the database's message."""
    text = f"the table {table} refuses it: {refusal}"
    if is_upsert and any(word in refusal.casefold() for word in ("unique", "duplicate")):
        text += (
            " (a unique value can reach its new row before it has left the old one: drop the table's second unique"
            " index, or use a topic with one partition)"
        )
    return text


def _rounds(changes: Sequence[RowChange]) -> Iterator[_Round]:
    """Cut changes into rounds. A new round starts where a row repeats, or where an action must keep its order.

    Rows without a key all have their table as their identity, so they keep their order too.
    """
    this_round: _Round = {}
    seen: dict[Hashable, RowAction] = {}
    admits_no_other_action = False
    for action, identity, cells, _ in changes:
        earlier_action = seen.get(identity)
        # One statement may insert many rows without a key, but may change a row with a key only once.
        is_repeated = earlier_action is not None and (earlier_action is not action or bool(action.key))
        is_further_action = action not in this_round and bool(this_round)
        breaks_order = is_further_action and (admits_no_other_action or action.is_ordered)
        if is_repeated or breaks_order:
            yield this_round
            this_round = {}
            seen = {}
        if action not in this_round:
            this_round[action] = []
            admits_no_other_action = action.is_ordered
        this_round[action].append(cells)
        seen[identity] = action
    yield this_round


def _in_order(database: SqlDatabase, this_round: _Round) -> list[RowAction]:
    """Deletions go first, since they free unique values; then parents go before their children."""
    ranks: dict[str, int] = {}
    parents = {}
    for action in this_round:
        table = database.table(action.table)
        parents[table] = action.shape.parents - {table}
    if len(parents) > 1:
        with suppress(CycleError):
            ranks = {table: rank for rank, table in enumerate(TopologicalSorter(parents).static_order())}
    return sorted(
        this_round, key=lambda action: (not action.is_deletion, ranks.get(database.table(action.table), 0))
    )


def _write(
    database: SqlDatabase, action: RowAction, rows: list[Sequence[Any]], *, updates_first: bool
) -> None:
    columns = []
    for name, convert, cells in zip(action.columns, action.converters, zip(*rows, strict=True), strict=True):
        try:
            columns.append(convert(cells))
        except (ValueError, ArithmeticError, RecursionError) as error:
            raise RejectedRecord(
                f"its field {name} does not fit the column of {action.table}: {error}"
            ) from error
    if action.must_be_null:
        _check_missing_fields(database, action, columns)
    # An upsert that leaves out a required column fails even for an existing row, so update first, and insert only
    # the rows that were not found.
    if updates_first or not all(column.is_optional for column in action.lacking):
        absent = database.update(action, columns)
        columns = [[cells[number] for number in absent] for cells in columns]
    if columns[0]:
        database.write(action, columns)


def _check_missing_fields(database: SqlDatabase, action: RowAction, columns: Sequence[ColumnCells]) -> None:
    """Raise FatalError if one of the rows has a value that its record may either keep or erase."""
    keys = list(zip(*(columns[action.columns.index(name)] for name in action.key), strict=True))
    has_values = ", ".join(f"{database.quoted(name)} IS NOT NULL" for name in action.must_be_null)
    for start in range(0, len(keys), LOOKUP_ROWS):
        chunk = keys[start : start + LOOKUP_ROWS]
        conditions = " OR ".join([f"({key_condition(database, action)})"] * len(chunk))
        rows = database.execute(
            f"SELECT {has_values} FROM {database.table(action.table)} WHERE ({conditions})"
            f" AND TRUE IN ({has_values}) LIMIT 1",
            [cell for key in chunk for cell in key],
        ).fetchall()
        if rows:
            column = next(compress(action.must_be_null, rows[0]))
            raise FatalError(
                f"a record lacks the field {column}, for which its row has a value: in the sink, set"
                ' missing_fields = "null" if each record is a whole row, or "keep" if it has only the changes'
            )


def update_each(database: SqlDatabase, action: RowAction, columns: Sequence[ColumnCells]) -> list[int]:
    """Update rows with one statement for each, and return the indices of the rows that the table lacks."""
    table = database.table(action.table)
    by_name = dict(zip(action.columns, columns, strict=True))
    updated = action.updated or action.key[:1]
    assignments = ", ".join(f"{database.quoted(name)} = %s" for name in updated)
    statement = f"UPDATE {table} SET {assignments} WHERE {key_condition(database, action)}"
    rows = zip(*(by_name[name] for name in (*updated, *action.key)), strict=True)
    absent = []
    for number, row in enumerate(rows):
        cursor = database.execute(statement, row)
        if not cursor.rowcount:
            absent.append(number)
    return absent


def key_condition(database: SqlDatabase, action: RowAction) -> str:
    """Return the condition for one row, with a parameter for each column of the key."""
    return " AND ".join(f"{database.quoted(name)} = %s" for name in action.key)


def insertion(database: SqlDatabase, action: RowAction) -> tuple[str, str]:
    """Return the parts of an INSERT statement that come before and after its rows."""
    head = f"INSERT INTO {database.table(action.table)} ({', '.join(map(database.quoted, action.columns))})"
    return head, database.on_conflict(action.key, action.updated) if action.key else ""


def update_from(database: SqlDatabase, table: str, other: str, values: Mapping[str, str]) -> str:
    """Return the `joined_update` of PostgreSQL and SQLite."""
    assignments = ", ".join(f"{name} = {value}" for name, value in values.items())
    return f"UPDATE {database.own_rows(table)} AS t SET {assignments} FROM {database.table(other)} AS s"
