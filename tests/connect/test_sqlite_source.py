"""The SQLite source, when its table does not stay the same."""

import pytest

from rafka.connect.connectors.sqlite.source import SqliteSource
from rafka.connect.testing import SourceHarness, check_source_replaced
from tests.connect.sqlite_file import Sqlite
from tests.connect.support import values

CREATE = "CREATE TABLE t (id INTEGER PRIMARY KEY, name, version)"


def fill(database, names):
    for name in names:
        database.run(f"INSERT INTO t SELECT NULL, '{name}', count(*) FROM t")


@pytest.fixture
def database(tmp_path):
    made = Sqlite(tmp_path / "a.db")
    made.run(CREATE)
    fill(made, "abc")
    made.reading = made.settings | {"table": "t", "follow": False}
    return made


def names(records):
    return "".join(one["name"] for one in values(records))


@pytest.mark.parametrize("cursor", [{}, {"cursor": "version"}])
@pytest.mark.parametrize("new", ["x", "wxyz"])
def test_a_table_that_is_made_anew_is_read_from_its_beginning(database, cursor, new):
    def replace():
        database.run("DROP TABLE t")
        database.run(CREATE)
        fill(database, new)
        return len(new)

    assert names(check_source_replaced(SqliteSource, database.reading | cursor, 3, replace)) == new


def test_a_file_that_is_replaced_under_a_running_source_is_followed(database, tmp_path):
    other = Sqlite(tmp_path / "b.db")
    other.run(CREATE)
    fill(other, "wxyz")
    harness = SourceHarness(SqliteSource, database.reading | {"follow": True, "every": "1ms"})

    def has_all():
        if harness.records and (tmp_path / "b.db").exists():
            (tmp_path / "b.db").replace(tmp_path / "a.db")
        return len(harness.records) >= 7

    assert names(harness.read(has_all)) == "abcwxyz"


@pytest.mark.parametrize(
    ("statements", "expected", "is_reported"),
    [
        (["ALTER TABLE t ADD COLUMN note", "CREATE TABLE other (a)", "VACUUM"], "", False),
        (["UPDATE t SET name = 'C' WHERE id = 3"], "C", False),
        (["DELETE FROM t WHERE id = 3", "INSERT INTO t (name) VALUES ('d'), ('e')"], "de", False),
        (["INSERT INTO t (name) VALUES ('d')", "DELETE FROM t WHERE id IN (2, 3)"], "d", False),
        (["DELETE FROM t WHERE id = 3"], "", False),
        (["DELETE FROM t"], "", False),
        (["DELETE FROM t", "INSERT INTO t (name) VALUES ('x')"], "x", False),
        (["DELETE FROM t WHERE id > 1", "INSERT INTO t (name) VALUES ('x')"], "x", False),
        (["DELETE FROM t", "INSERT INTO t (name) VALUES ('x'), ('y'), ('z')"], "xyz", False),
        (["DROP TABLE t", CREATE, "INSERT INTO t (name) VALUES ('x')"], "x", True),
    ],
)
def test_row_ids_that_are_used_again_are_followed_or_reported(database, statements, expected, is_reported):
    harness = SourceHarness(SqliteSource, database.reading)
    harness.read()
    for statement in statements:
        database.run(statement)
    harness.read()
    database.run("INSERT INTO t (name) VALUES ('!')")
    assert (names(harness.read()), bool(harness.log)) == (f"abc{expected}!", is_reported)


@pytest.mark.parametrize("deleted", [1, 15, 16, 30])
@pytest.mark.parametrize("counter", ["", "AUTOINCREMENT"])
def test_no_row_that_follows_the_deletion_of_the_last_ones_is_skipped(database, counter, deleted):
    database.run(f"CREATE TABLE long (id INTEGER PRIMARY KEY {counter}, name)")
    database.run("INSERT INTO long (name) VALUES " + ", ".join(["('a')"] * 40))
    harness = SourceHarness(SqliteSource, database.reading | {"table": "long"})
    harness.read()
    database.run(f"DELETE FROM long WHERE id > {40 - deleted}")
    database.run("INSERT INTO long (name) VALUES " + ", ".join(["('x')"] * 35))
    read = names(harness.read())
    may_repeat = not counter and deleted >= 16
    assert (read.count("x"), read.count("a") > 40, bool(harness.log)) == (35, may_repeat, may_repeat)


def test_an_update_is_not_repeated_if_rowids_are_never_reused(database):
    database.run("CREATE TABLE outbox (id INTEGER PRIMARY KEY AUTOINCREMENT, name)")
    database.run("INSERT INTO outbox (name) VALUES ('a'), ('b')")
    harness = SourceHarness(SqliteSource, database.reading | {"table": "outbox"})
    harness.read()
    database.run("UPDATE outbox SET name = 'B' WHERE id = 2")
    assert names(harness.read()) == "ab"


def test_a_position_without_an_identity_still_opens(database):
    harness = SourceHarness(SqliteSource, database.reading)
    harness.output.positions["t by rowid"] = [2]
    assert names(harness.read()) == "c"
