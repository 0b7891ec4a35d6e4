"""SQLite as a sink and as a source."""

import pytest

from rafka.connect import FatalError
from rafka.connect.connectors.sqlite.source import SqliteSource
from rafka.connect.testing import SourceHarness, check_source
from tests.connect.sqlite_file import Sqlite
from tests.connect.support import values
from tests.connect.upserts import UpsertSinkTests, harness_of, row, rows


@pytest.fixture
def database(tmp_path):
    return Sqlite(tmp_path / "a ?#%.db")


class TestSink(UpsertSinkTests):
    pass


@pytest.mark.parametrize("declared", ["DECIMAL(30, 2)", "NUMERIC", "BIGINT"])
def test_a_number_that_sqlite_would_round_is_rejected(database, declared):
    database.run(f"CREATE TABLE t (id INTEGER PRIMARY KEY, n {declared})")
    long = [row(1, n="12345678901234567890123.00"), row(2, n=2**64 + 1)]
    (harness := harness_of(database, "t")).write([*long, row(3, n="12.00"), row(4, n=str(2**63 - 1))])
    assert (rows(database, "t"), len(harness.dead_letters)) == ([(3, 12), (4, 2**63 - 1)], 2)
    harness_of(database, "t", rounding="allow").write(long)
    assert rows(database, "t")[1] == (2, float(2**64))


@pytest.mark.parametrize("declared", ["", "TEXT", "REAL", "BLOB", "BOOLEAN"])
def test_a_null_is_stored_as_null_in_a_column_of_any_type(database, declared):
    database.run(f"CREATE TABLE t (id INTEGER PRIMARY KEY, n {declared}, paid BOOLEAN)")
    harness_of(database, "t").write([row(1, n=None, paid=True), row(2, n=None, paid=False)])
    assert database.run("SELECT typeof(n), paid FROM t ORDER BY id") == [("null", 1), ("null", 0)]


def test_more_rows_than_one_statement_takes_are_each_written_or_rejected(database):
    database.run("CREATE TABLE t (id BIGINT PRIMARY KEY, n BIGINT CHECK (n >= 0), note TEXT)")
    harness = harness_of(database, "t")
    harness.write([row(number, n=number, note="old") for number in range(700)])
    harness.write(
        [row(number, n=-1 if number == 400 else 0, note=f"?{number}") for number in range(300, 1000)]
    )
    old = {*range(300), 400}
    assert rows(database, "t") == [(n, n, "old") if n in old else (n, 0, f"?{n}") for n in range(1000)]
    assert len(harness.dead_letters) == 1


def test_new_rows_are_read_exactly_once(database):
    database.run('CREATE TABLE "my %s" (a, b)')
    database.run("""INSERT INTO "my %s" VALUES (1, x'00ff'), (2, 1e999), (3, NULL)""")
    records = check_source(
        SqliteSource, database.settings | {"table": "my %s", "follow": False, "batch_rows": 2}
    )
    assert values(records) == [{"a": 1, "b": "AP8="}, {"a": 2, "b": "inf"}, {"a": 3, "b": None}]
    assert {one.topic for one in records} == {"my__s"}


def test_a_cursor_shows_updates_and_new_columns_and_its_ties_are_kept(database):
    database.run("CREATE TABLE t (id BLOB PRIMARY KEY, version) WITHOUT ROWID")
    database.run("INSERT INTO t VALUES (x'01', 1), (x'02', 1), (x'03', 1)")
    settings = database.settings | {"table": "t", "batch_rows": 2}
    for wrong, message in [
        ({}, "set cursor"),
        ({"cursor": "verison"}, "did you mean version"),
        ({"table": "tt"}, "did you mean t"),
    ]:
        with pytest.raises(FatalError, match=message):
            SourceHarness(SqliteSource, settings | wrong).read()
    harness = SourceHarness(SqliteSource, settings | {"cursor": "version"})
    assert len(harness.read(2)) == 2
    database.run("ALTER TABLE t ADD COLUMN note")
    database.run("UPDATE t SET version = 2, note = 'n' WHERE id = x'01'")
    assert values(harness.read(4))[2:] == [
        {"id": "Aw==", "version": 1, "note": None},
        {"id": "AQ==", "version": 2, "note": "n"},
    ]
    assert harness.records[-1].key == b'{"id":"AQ=="}'
