"""Rows that go without a deletion in the log get tombstones, and snapshots do not hold up the application."""

import re
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from rafka.connect import FatalError
from tests.clients.support import until
from tests.connect.postgres.capture import PARTED, again, ids
from tests.connect.postgres.server import pairs, started
from tests.connect.services import MARKS
from tests.connect.support import latest, said, unique, values

pytestmark = MARKS
GAP = "ALTER PUBLICATION rafka_{t} DROP TABLE {t}; DELETE FROM {t} WHERE id = 1"


def test_a_truncation_deletes_the_rows_at_its_place_in_the_log(database):
    harness = started(database.source(table := database.table(count=2)))
    database.run(f"BEGIN; TRUNCATE {table}; INSERT INTO {table} VALUES (2, 5); COMMIT")
    assert pairs(harness.read(5))[2:] == [(1, None), (2, None), (2, {"id": 2, "n": 5})]


def test_the_truncation_of_a_table_without_a_key_stops_the_source_unless_its_rows_may_stay(database):
    database.run(f"CREATE TABLE {(table := unique())} (id int); ALTER TABLE {table} REPLICA IDENTITY FULL")
    strict, lax = started(database.source(table)), started(database.source(table, truncate="skip"))
    database.run(f"INSERT INTO {table} VALUES (1); TRUNCATE {table}; INSERT INTO {table} VALUES (2)")
    assert values(lax.read(2)) == [{"id": 1}, {"id": 2}]
    with pytest.raises(FatalError, match=r'was truncated, and without a key .* truncate = "skip"'):
        strict.read(2)


def test_a_snapshot_after_a_gap_or_a_dropped_partition_deletes_what_it_does_not_find(database):
    second = "CREATE TABLE {t}_2 PARTITION OF {t} DEFAULT; INSERT INTO {t} VALUES (1, 0), (11, 0)"
    for statements in (GAP, "DROP TABLE {t}_1"):
        database.run((PARTED + second).format(t=(table := unique())))
        harness = started(database.source(table, pipeline=table, gaps="snapshot"))
        database.run(statements.format(t=table))
        assert pairs(harness.read(4))[2:] == [(11, {"id": 11, "n": 0}), (1, None)]


def test_a_lost_slot_is_replaced_if_a_snapshot_may_repair_the_gap(database):
    harness = started(database.source(table := database.table(count=2), gaps="snapshot"))
    database.drop_slots()
    database.run(f"DELETE FROM {table} WHERE id = 1")
    assert pairs(harness.read(4))[2:] == [(2, {"id": 2, "n": 0}), (1, None)]
    database.run(f"INSERT INTO {table} VALUES (3, 0)")
    assert ids(harness.read(5))[4:] == [3]


def test_one_gap_can_be_accepted(database):
    harness = started(database.source(table := database.table(count=1), pipeline=table))
    database.run(GAP.format(t=table))
    with pytest.raises(FatalError, match="accepted_gaps") as first:
        harness.read(2)
    accepted = re.findall(r'add "(\w+)"', str(first.value))
    accepting = again(database, harness, table, pipeline=table, accepted_gaps=accepted)
    accepting.read(lambda: True)
    database.run(GAP.format(t=table))
    with pytest.raises(FatalError, match="accepted_gaps"):
        accepting.read(2)


def test_after_a_change_of_the_key_only_the_new_keys_remain(database):
    """The update still has the old key, and is read after the source has found the new one in the catalogue."""
    for clauses, row in [
        ("RENAME id TO code", {"code": 1, "n": 1}),
        ("ALTER id TYPE text", {"id": "1", "n": 1}),
    ]:
        harness = started(database.source(table := database.table(count=1)))
        database.run(f"UPDATE {table} SET n = 1; ALTER TABLE {table} {clauses}")
        assert values(harness.read(4))[2:] == [None, row]
        assert latest(harness.records) == [row]


def test_a_first_snapshot_that_waits_for_the_broker_gives_way_to_a_migration(database):
    table = database.table(count=4)
    harness = database.source(table, chunk_rows=2)
    statements = [f"SET lock_timeout = '20s'; ALTER TABLE {table} ADD x int"]

    def migrate_after_the_first_chunk():  # the worker does not poll meanwhile
        if harness.records and statements:
            database.run(statements.pop())
        return len(harness.records) >= 4

    assert ids(harness.read(migrate_after_the_first_chunk)) == [1, 2, 3, 4]
    assert said(harness, "another statement waits for its table")


@pytest.mark.parametrize(
    ("statement", "settings"),
    [
        ("CREATE INDEX CONCURRENTLY ON {other} (n)", {}),
        ("CREATE INDEX CONCURRENTLY ON {table} (n)", {}),
        ("ALTER TABLE {table} ADD x int", {"interrupt_snapshot": False}),
    ],
)
def test_a_first_snapshot_that_lets_a_statement_wait_repeats_no_row(database, statement, settings):
    table, other = database.table(count=4), database.table(count=1)
    harness = database.source(table, chunk_rows=2, **settings)
    statements = [statement.format(table=table, other=other)]

    def wait_after_the_first_chunk():
        if harness.records and statements:
            database.run(f"INSERT INTO {table} VALUES (5, 0)")
            with database.connect() as connection:
                connection.execute("SET lock_timeout = '1500ms'")
                with pytest.raises(psycopg.errors.LockNotAvailable):
                    connection.execute(statements.pop())
        return len(harness.records) >= 5

    assert ids(harness.read(wait_after_the_first_chunk)) == [1, 2, 3, 4, 5]
    assert not said(harness, "another statement waits for its table")


def test_a_first_snapshot_gives_way_to_a_migration_that_waits_behind_an_index_build(database):
    table, other = database.table(count=4), database.table(count=1)
    harness = database.source(table, chunk_rows=2)
    statements = [f"SET lock_timeout = '20s'; ALTER TABLE {other} ADD x int"]
    building = f"SELECT 1 FROM pg_stat_progress_create_index WHERE relid = '{other}'::regclass AND phase ~ 'old snapshots'"

    def migrate_after_the_first_chunk():
        if harness.records and statements:
            threads.submit(builder.execute, f"CREATE INDEX CONCURRENTLY ON {other} (n)")
            until(lambda: database.run(building), "the index build waits")
            database.run(statements.pop())
        return len(harness.records) >= 4

    with database.connect() as builder, ThreadPoolExecutor() as threads:
        assert ids(harness.read(migrate_after_the_first_chunk)) == [1, 2, 3, 4]
    assert said(harness, "may be delivered twice")


@pytest.mark.parametrize(("stored", "kept"), [(None, "skip"), ("skip", "skip"), ("delete", "delete")])
def test_a_pipeline_keeps_its_default_for_truncate_and_without_one_deletes_nothing(database, stored, kept):
    table = database.table()
    harness = database.source(table, pipeline=table)
    database.run(f"INSERT INTO {table} VALUES (1, 0)")
    harness.read(1)
    assert harness.output.positions.pop("default_truncate") == "delete"
    if stored:
        harness.output.positions["default_truncate"] = stored
    database.run(f"TRUNCATE {table}")
    database.run(f"INSERT INTO {table} VALUES (2, 0)")
    records = harness.read(3 if kept == "delete" else 2)
    assert [record.value is None for record in records].count(True) == (kept == "delete")
    assert "rafka.table" in dict(records[-1].headers)
    assert harness.output.positions["default_truncate"] == kept


def test_a_pipeline_of_an_earlier_version_keeps_the_rows_of_a_dropped_partition(database):
    second = "CREATE TABLE {t}_2 PARTITION OF {t} DEFAULT"
    database.run((PARTED + second).format(t=(table := unique())))
    earlier = started(database.source(table, pipeline=table, truncate="skip"))
    del earlier.output.positions["default_truncate"]  # version 0.2.0 stores none
    harness = again(database, earlier, table, pipeline=table)
    database.run(f"INSERT INTO {table} VALUES (1, 0)")
    harness.read(1)
    database.run(f"DROP TABLE {table}_1; INSERT INTO {table} VALUES (11, 0); TRUNCATE {table}")
    database.run(f"INSERT INTO {table} VALUES (12, 0)")
    assert [row and row["id"] for row in values(harness.read(3))] == [1, 11, 12]
    assert said(harness, "was detached or dropped; its topic keeps the rows")
