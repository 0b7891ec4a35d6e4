"""Statements that change rows without a word in the log, and settings of the server that would end the source."""

import pytest

from rafka.connect.typed.embedded import write_embedded
from tests.connect.postgres.capture import opened
from tests.connect.postgres.server import pairs, started
from tests.connect.services import MARKS, wait_until
from tests.connect.support import said, unique

pytestmark = MARKS


def table_with_enum(database):
    database.run(f"CREATE TYPE {(enum := unique())} AS ENUM ('a')")
    table = database.table(f"id int PRIMARY KEY, n int, s varchar(3), e {enum}[] DEFAULT '{{a}}'", 2)
    return table, enum


@pytest.mark.parametrize(
    "statements",
    [
        ["ALTER TABLE {t} ADD x int DEFAULT 7"],
        ["ALTER TABLE {t} ADD x serial"],
        ["ALTER TABLE {t} ALTER n TYPE int USING n + 100"],
        ["ALTER TABLE {t} RENAME n TO m"],
        ["ALTER TABLE {t} DROP n", "ALTER TABLE {t} ADD n int"],
        ["ALTER TYPE {e} RENAME VALUE 'a' TO 'b'"],
    ],
)
def test_the_last_records_equal_the_rows_after_an_alteration(database, statements):
    table, enum = table_with_enum(database)
    harness = started(database.source(table))
    for statement in statements:
        harness.read(lambda: True)
        database.run(f"UPDATE {table} SET s = 'new' WHERE id = 1")  # it is read after the ALTER is found
        database.run(statement.format(t=table, e=enum))
    expected = dict(database.run(f"SELECT id, to_jsonb(t) FROM {table} t"))
    harness.read(lambda: dict(pairs(harness.records)) == expected)
    assert said(harness, "so its rows are read again")


def test_what_changes_no_row_needs_no_snapshot(database):
    table, enum = table_with_enum(database)
    harness = started(database.source(table))
    for count, statement in enumerate(
        [
            f"ALTER TABLE {table} ADD x int, DROP n, ALTER s TYPE text, ALTER s SET DEFAULT 'a'",
            f"ALTER TYPE {enum} ADD VALUE 'first' BEFORE 'a'",
            f"VACUUM FULL {table}",
        ],
        3,
    ):
        database.run(statement)
        database.run(f"INSERT INTO {table} VALUES ({count})")
        harness.read(count)
    assert harness.log == []


def test_without_snapshots_an_alteration_is_reported(database):
    harness = started(database.source(table := database.table(count=1), snapshot=False))
    database.run(f"ALTER TABLE {table} ADD x int DEFAULT 7; INSERT INTO {table} VALUES (2)")
    assert pairs(harness.read(1)) == [(2, {"id": 2, "n": None, "x": 7})]
    assert said(harness, "was added with a default; its topic keeps the rows as they were")


def next_records(source):
    return wait_until(lambda: (batch := source.poll(0.05)) and batch.records)


def test_a_change_of_a_rewritten_table_is_delivered_as_part_of_a_snapshot(database):
    """Otherwise a view would take the new row, beside the old values of the others, for a state of the database."""
    table = database.table("id int PRIMARY KEY, n int", 2)
    with opened(database, table) as source:
        wait_until(lambda: source.poll(0.05) and not source.is_reading_tables())
        database.run(f"UPDATE {table} SET n = 1 WHERE id = 1")
        assert next_records(source)[0].value == {"id": 1, "n": 1}
        assert not source.is_reading_tables()
        database.run(f"ALTER TABLE {table} ALTER n TYPE int USING n + 100")
        database.run(f"UPDATE {table} SET n = n + 1 WHERE id = 1")
        assert next_records(source)[0].value == {"id": 1, "n": 102}
        assert source.is_reading_tables()


def test_a_key_keeps_its_bytes_when_its_column_is_widened(database):
    table = database.table("id varchar(3) PRIMARY KEY, n int", 1)
    with opened(database, table) as source:
        records = next_records(source)
        source.poll(0)  # ends the snapshot, which keeps an ALTER waiting
        database.run(f"ALTER TABLE {table} ALTER id TYPE text; DELETE FROM {table}")
        records += next_records(source)
    first, second = (write_embedded(one.key, one.key_schema) for one in records)
    assert first == second


def test_the_servers_time_limits_do_not_end_the_source(database):
    table = database.table(count=1)
    database.run(
        "ALTER ROLE rafka SET transaction_timeout = '1h'; ALTER ROLE rafka SET idle_session_timeout = '1h'"
    )
    try:
        with opened(database, table) as source:
            limits = [
                source._catalogue.setting(f"{name}_timeout") for name in ("transaction", "idle_session")
            ]
    finally:
        database.run("ALTER ROLE rafka RESET ALL")
    assert limits == ["0", "0"]
