"""The source and what a database does besides crashing: nothing is skipped in silence."""

import random
import re
import threading
from contextlib import contextmanager
from uuid import uuid4

import pytest

from rafka.connect import FatalError, RetriableError
from rafka.connect.connectors.mysql.source import MysqlSource
from rafka.connect.testing import check_source
from tests.connect.mysql.server import PASSWORD, pairs
from tests.connect.services import MARKS, wait_until
from tests.connect.support import committed, example, running, said, unique, values

pytestmark = MARKS


@contextmanager
def changed(database, name, setting):
    ((old,),) = database.run(f"SELECT @@global.{name}")
    database.run(f"SET GLOBAL {name} = {setting}")
    try:
        yield
    finally:
        database.run(f"SET GLOBAL {name} = {old!r}")


@pytest.mark.long_cases("mariadb")
def test_the_manuals_pipeline(database, broker, tmp_path, monkeypatch):
    table = database.table(rows=1)
    monkeypatch.setenv("SHOP_PASSWORD", PASSWORD)
    changes = {"3306": str(database.service.port), '"orders"': f'"{table}"', '"rafka"': '"reader"'}
    with running(broker, example("mysql.md", 0, tmp_path, changes)):
        wait_until(lambda: committed(broker, f"shop.{table}"))
        database.run(f"UPDATE {table} SET n = 5; DELETE FROM {table}")
        wait_until(lambda: len(committed(broker, f"shop.{table}")) == 3)
    assert values(committed(broker, f"shop.{table}")) == [{"id": 1, "n": 0}, {"id": 1, "n": 5}, None]


def test_a_snapshot_survives_a_kill_at_each_step(database):
    key = "e ENUM('z', 'a'), s VARCHAR(9) CHARACTER SET latin1, f FLOAT, t TIME(1), b BIT(3), d DECIMAL(3,1)"
    keyed, keyless = (
        database.table(f"{key}, PRIMARY KEY (e, s, f, t, b, d)"),
        database.table("id INT, n INT, KEY (n, id)"),
    )
    rows = [
        "'z', 'é', 0.1, '-1:00', 1, 1",
        "'z', 'é', 0.1, '-1:00', 1, 1.5",
        "'z', 'F', 0, 0, 0, 0",
        "'a', 'a', 0, 0, 0, 0",
    ]
    database.run(
        f"INSERT INTO {keyed} VALUES ({'),('.join(rows)}); INSERT INTO {keyless} VALUES (2, 2), (2, 2), (1, 1)"
    )
    records = check_source(MysqlSource, database.reading(keyed, keyless, chunk_rows=1), 7)
    assert [one.get("d", one.get("id")) for one in values(records)] == ["1.0", "1.5", "0.0", "0.0", 2, 2, 1]


def test_changes_survive_a_kill_at_each_step(database, monkeypatch):
    """Each event is a batch of its own, so that kills strike inside transactions."""
    table, xid = database.table(), unique()
    first = database.started(table).output.positions
    database.run(
        f"BEGIN; INSERT INTO {table} VALUES (1, 0), (2, 0); UPDATE {table} SET id = 3 WHERE id = 1; COMMIT;"
        f" XA START '{xid}'; INSERT INTO {table} VALUES (4, 0); UPDATE {table} SET n = 1 WHERE id = 4;"
        f" XA END '{xid}'; XA PREPARE '{xid}'"
    )
    database.run(f"DELETE FROM {table} WHERE id = 2")
    wait_until(
        lambda: not database.run("SELECT 1 FROM information_schema.innodb_trx WHERE trx_mysql_thread_id")
    )
    database.run(f"XA COMMIT '{xid}'")
    monkeypatch.setattr("rafka.connect.connectors.mysql.decoding.BATCH_BYTES", 1)

    class Resumed(MysqlSource):
        def open(self, positions):
            super().open(first | dict(positions))

    records = check_source(Resumed, database.reading(table), 7)
    assert pairs(records) == [(1, 0), (2, 0), (1, None), (3, 0), (2, None), (4, 0), (4, 1)]


@pytest.mark.long
def test_under_load_and_restarts_no_key_goes_back_and_none_is_lost(database):
    table, stop = database.table(rows=60), threading.Event()

    def write():
        draw = random.Random(1)
        with database.connect() as connection:
            while not stop.wait(0.005):
                connection.query(f"UPDATE {table} SET n = n + 1 WHERE id = {draw.randint(1, 60)}")

    (writer := threading.Thread(target=write)).start()
    try:
        steady, broken = database.started(table, chunk_rows=7), database.source(table, chunk_rows=7)
        while broken.output.positions.get("snapshots") != []:
            before = broken.output.positions.get("snapshots")
            broken.read(lambda before=before: broken.output.positions.get("snapshots") != before)
    finally:
        stop.set()
        writer.join()
    final = dict(database.run(f"SELECT id, n FROM {table}"))
    for harness, steps in ((steady, {1}), (broken, {0, 1})):
        last = {}
        for key, number in pairs(harness.read(lambda one=harness: dict(pairs(one.records)) == final)):
            assert key not in last or number - last[key] in steps
            last[key] = number


def test_envelopes_and_a_table_without_a_key(database):
    table = database.table("id INT, n INT", 1)
    wrapped, plain = database.started(table, format="debezium"), database.started(table)
    database.run(f"UPDATE {table} SET n = 1; DELETE FROM {table}; INSERT INTO {table} VALUES (2, 2)")
    old, new = {"id": 1, "n": 0}, {"id": 1, "n": 1}
    found = values(wrapped.read(4))
    assert [(one["op"], one["before"], one["after"]) for one in found[:3]] == [
        ("r", None, old),
        ("u", old, new),
        ("d", new, None),
    ]
    assert len({one["source"]["gtid"] for one in found}) == 4
    assert values(plain.read(2)) == [old, {"id": 2, "n": 2}]
    assert len(plain.dead_letters) == 2


def test_a_table_without_a_key_that_changes_during_an_interrupted_snapshot(database):
    begun, untouched = database.table("id INT, n INT", 3), database.table("id INT, n INT", 1)
    (harness := database.source(begun, untouched, chunk_rows=2)).read(2)
    database.run(f"DELETE FROM {begun} WHERE id = 1; INSERT INTO {untouched} VALUES (2, 0)")
    assert [one["id"] for one in values(harness.read(6))] == [1, 2, 2, 3, 1, 2]
    assert said(harness, "repeats rows")


def test_an_outbox(database):
    table = database.table("id INT PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, payload JSON")
    harness = database.started(table, format="outbox")
    database.run(f"BEGIN; INSERT INTO {table} VALUES (1, 'order', '7', '[1]'); DELETE FROM {table}; COMMIT")
    assert harness.read(1)[0][:4] == ("outbox.event.order", b"7", b"[1]", (("id", b"1"),))


def test_old_changes_keep_the_columns_that_they_had(database):
    harness = database.started(table := database.table())
    database.run(
        f"INSERT INTO {table} VALUES (1, -1); ALTER TABLE {table} DROP n, ADD m INT UNSIGNED FIRST;"
        f" INSERT INTO {table} VALUES (4294967295, 2); DROP TABLE {table}"
    )
    harness.read(lambda: said(harness, "has lost rows"))
    assert values(harness.records) == [{"id": 1, "n": -1}, {"m": 2**32 - 1, "id": 2}]


def test_tables_join_by_a_pattern_a_rename_and_the_settings(database):
    stem, other, later = unique(), database.table(rows=1), database.table(rows=2)
    harness = database.started(f"{stem}_*", exclude=[f"{stem}_c"])
    for name, key in (("c", 8), ("a", 9)):
        database.run(f"CREATE TABLE {stem}_{name} LIKE {other}; INSERT INTO {stem}_{name} VALUES ({key}, 0)")
    database.run(f"RENAME TABLE {other} TO {stem}_b")
    assert [one.topic for one in harness.read(2)] == [f"{stem}_a", f"{stem}_b"]
    assert pairs(database.again(harness, f"{stem}_*", later, exclude=[f"{stem}_c"]).read(4)) == [
        (9, 0),
        (1, 0),
        (1, 0),
        (2, 0),
    ]


def test_tables_that_are_copied_partitioned_or_have_an_unusual_key(database):
    stem, kind = unique(), "UUID" if database.is_mariadb else "CHAR(36)"
    database.run(
        f"CREATE TABLE {stem}_a (id {kind} NOT NULL, n INT, UNIQUE (id));"
        f" CREATE TABLE {stem}_b (id TEXT, n INT, PRIMARY KEY (id(2)));"
        f" INSERT INTO {stem}_a VALUES (UUID(), 1), ('{uuid4()}', 1), ('{uuid4()}', 1);"
        f" INSERT INTO {stem}_b VALUES ('abc', 1), ('Bcd', 1), ('c', 1)"
    )
    harness = database.source(f"{stem}_*", chunk_rows=2)
    for count in (2, 5, 6):
        harness.read(count)
    database.run(
        f"CREATE SEQUENCE {stem}_s; DO NEXTVAL({stem}_s);"
        * database.is_mariadb
        + f" UPDATE {stem}_a SET n = 2; UPDATE {stem}_b SET n = 2;"
        f" CREATE TABLE {stem}_c (id INT PRIMARY KEY) SELECT 1 id, 3 n;"
        f" CREATE TABLE {stem}_d (id INT PRIMARY KEY, n INT) PARTITION BY HASH (id) PARTITIONS 2;"
        f" INSERT INTO {stem}_d VALUES (1, 4); UPDATE {stem}_d SET id = 2"
    )
    found = pairs(harness.read(16))
    assert sorted(found[6:12]) == sorted((key, 2) for key, _ in found[:6])
    assert found[12:] == [(1, 3), (1, 4), (1, None), (2, 4)]


def test_the_truncation_of_a_table_without_a_key_stops_the_source_unless_its_rows_may_stay(database):
    table = database.table("id INT, n INT")
    strict, lax = database.started(table), database.started(table, truncate="skip")
    database.run(f"INSERT INTO {table} VALUES (1, 0); TRUNCATE {table}; INSERT INTO {table} VALUES (2, 0)")
    assert len(lax.read(2)) == 2
    with pytest.raises(FatalError, match=r'has lost rows .* without a key .* truncate = "skip"'):
        strict.read(2)


def test_truncation_is_reported_or_stops_after_what_came_before(database):
    table = database.table()
    lax, strict = database.started(table, truncate="skip"), database.started(table, truncate="stop")
    database.run(
        f"INSERT INTO {table} VALUES (1, 0); /* a */ truncate `shop`.{table}; INSERT INTO {table} VALUES (2, 0)"
    )
    assert pairs(lax.read(2)) == [(1, 0), (2, 0)]
    assert said(lax, "the topic keeps them")
    for _ in range(2):
        with pytest.raises(FatalError, match="has lost rows"):
            strict.read(2)
    assert pairs(strict.records) == [(1, 0)]


def test_compressed_transactions_xa_and_tags(database):
    harness = database.started(table := database.table("id INT PRIMARY KEY, n INT, pad TEXT"))
    insert = f"INSERT INTO {table} VALUES ({{}}, 0, REPEAT('x', 1000))".format
    with changed(
        database, "log_bin_compress" if database.is_mariadb else "binlog_transaction_compression", 1
    ):
        database.run(
            f"{insert(1)}; UPDATE {table} SET n = 1; XA START 'a'; {insert(2)}; XA END 'a'; XA PREPARE 'a'; XA ROLLBACK 'a';"
            f" XA START 'a'; {insert(3)}; XA END 'a'; XA COMMIT 'a' ONE PHASE;"
            f" BEGIN; {insert(4)}; SAVEPOINT a; {insert(5)}; ROLLBACK TO a; COMMIT"
        )
    other = "SET gtid_domain_id = 7" if database.is_mariadb else "SET gtid_next = 'AUTOMATIC:mine'"
    database.run(f"{other}; {insert(6)}")
    harness.read(5)
    database.run(f"{other}; {insert(7)}")
    assert pairs(harness.read(6)) == [(1, 0), (1, 1), (3, 0), (4, 0), (6, 0), (7, 0)]


UNREADABLE = {
    "binlog_format": "SET binlog_format = STATEMENT; UPDATE {t} SET n = 1",
    "binlog_row_image": "SET binlog_row_image = MINIMAL; UPDATE {t} SET n = 1",
    "binlog_row_metadata": "SET GLOBAL binlog_row_metadata = MINIMAL; UPDATE {t} SET n = 1; SET GLOBAL binlog_row_metadata = FULL",
    "XA transaction": "XA START 'b'; UPDATE {t} SET n = 1, j = JSON_ARRAY(REPEAT('x', 300000)); XA END 'b'; XA PREPARE 'b'; XA COMMIT 'b'",
    "purged": "UPDATE {t} SET n = 1; FLUSH BINARY LOGS",
}  # fmt: skip
ONLY_MYSQL = {
    "PARTIAL_JSON": "SET binlog_row_value_options = PARTIAL_JSON; UPDATE {t} SET n = 1, j = JSON_SET(j, '$[0]', 2)"
}


def test_what_cannot_be_read_stops_the_source_by_name_until_a_snapshot_is_allowed(database):
    for case, statements in (UNREADABLE | ({} if database.is_mariadb else ONLY_MYSQL)).items():
        stop_and_mend(database, case, statements)


def stop_and_mend(database, case, statements):
    table = database.table("id INT PRIMARY KEY, n INT, j JSON")
    database.run(f"INSERT INTO {table} VALUES (1, 0, JSON_ARRAY(1, REPEAT('x', 200)))")
    harness = database.started(table)
    database.run(statements.format(t=table))
    if case == "purged":
        newest = database.run("SHOW BINARY LOGS")[-1][0]
        wait_until(lambda: len(database.run(f"PURGE BINARY LOGS TO '{newest}'; SHOW BINARY LOGS")) == 1)
    with pytest.raises(FatalError, match=case):
        harness.read(2)
    assert pairs((mended := database.again(harness, table, gaps="snapshot")).read(2)) == [(1, 0), (1, 1)]
    assert said(mended, case)


def test_a_reset_is_noticed_even_when_the_same_gtids_are_used_again(database):
    table = database.table()
    database.reset()
    harness = database.started(table)
    database.run(f"INSERT INTO {table} VALUES (1, 0)")
    harness.read(1)
    database.reset()
    with pytest.raises(FatalError, match="lacks transactions"):
        harness.read(2)
    database.run(f"SET timestamp = 1e9; INSERT INTO {table} VALUES (2, 0); INSERT INTO {table} VALUES (3, 0)")
    with pytest.raises(FatalError, match="not the one that was read"):
        harness.read(2)


def test_cascades_arrive_or_are_refused(database):
    parent = database.table(rows=1)
    child = database.table(
        f"id INT PRIMARY KEY, n INT, FOREIGN KEY (id) REFERENCES {parent} (id) ON DELETE CASCADE", 1
    )
    if database.is_mariadb:
        with pytest.raises(FatalError, match="ON DELETE"):
            database.source(child).check()
    harness = database.started(child, parent, cascades="ignore" if database.is_mariadb else "refuse")
    database.run(f"DELETE FROM {parent}")
    records = harness.read(3 if database.is_mariadb else 4)
    assert [one.topic for one in records[:2]] == [parent, child]
    assert {one.topic for one in records[2:]} == ({parent} if database.is_mariadb else {parent, child})


def test_validation_names_what_is_missing(database):
    table, user = database.table(), unique()
    database.source(table).check()
    for name, setting in {
        "binlog_format": "MIXED",
        "binlog_row_image": "NOBLOB",
        "binlog_row_metadata": "MINIMAL",
    }.items():
        with changed(database, name, setting), pytest.raises(FatalError, match=name):
            database.source(table).check()
    database.run(f"CREATE TABLE {table}_m (id INT) ENGINE MyISAM; CREATE VIEW {table}_v AS SELECT 1")
    for name, message in {"_m": "uses MyISAM", "_v": "VIEW", "_x": "there is no table"}.items():
        with pytest.raises(FatalError, match=message):
            database.source(table + name).check()
    database.run(f"CREATE USER {user} IDENTIFIED BY '{PASSWORD}'; GRANT SELECT ON {table} TO {user}")
    rights = {
        "REPLICATION CLIENT ON *.*": "REPLICATION CLIENT|BINLOG MONITOR",
        "REPLICATION SLAVE ON *.*": "REPLICATION SLAVE|denied",
    }
    for right, message in (
        rights | ({} if database.is_mariadb else {"LOCK TABLES ON shop.*": "LOCK TABLES"})
    ).items():
        with pytest.raises(FatalError, match=message):
            database.source(table, user=user).check()
        database.run(f"GRANT {right} TO {user}")
    database.source(table, user=user).check()
    database.started(table, user=user)


def test_three_connections_are_enough_for_the_first_and_for_a_later_snapshot(database):
    first, later, user = database.table(rows=2), database.table(rows=3), unique()
    database.run(
        f"CREATE USER {user} IDENTIFIED BY '{PASSWORD}' WITH MAX_USER_CONNECTIONS 3;"
        f" GRANT SELECT, LOCK TABLES, REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO {user}"
    )
    harness = database.again(database.started(first, user=user), first, later, user=user)
    assert pairs(harness.read(5)) == [(1, 0), (2, 0), (1, 0), (2, 0), (3, 0)]
    assert said(harness, "allow one more connection")


def test_changes_that_the_log_itself_undoes_are_left_out(database, monkeypatch):
    """A temporary table keeps MariaDB from removing them. Held events also go to a file here."""
    monkeypatch.setattr("rafka.connect.connectors.mysql.rollbacks.BATCH_BYTES", 200)
    harness = database.started(table := database.table())
    insert, temporary = f"INSERT INTO {table} VALUES ({{}}, 0);".format, "CREATE TEMPORARY TABLE x (a INT);"
    database.run(
        f"BEGIN; {insert(1)} SAVEPOINT a; {insert(2)} SAVEPOINT `b``c`; {''.join(map(insert, range(10, 30)))}"
        f" {temporary} ROLLBACK TO `B``c`; {insert(3)} COMMIT"
    )
    database.run(f"BEGIN; {insert(30)} {temporary} ROLLBACK")
    database.run(f"BEGIN; SAVEPOINT a; {insert(31)} {temporary} ROLLBACK TO a; {insert(4)} COMMIT")
    assert pairs(harness.read(4)) == [(1, 0), (2, 0), (3, 0), (4, 0)]
    assert harness.log == []


def test_one_gap_can_be_accepted(database):
    harness = database.started(table := database.table(rows=1))
    for number in (1, 2):
        database.run(f"SET binlog_format = STATEMENT; UPDATE {table} SET n = {number}")
        database.run(f"INSERT INTO {table} VALUES ({number + 1}, 0)")
    with pytest.raises(FatalError, match="accepted_gaps") as first:
        harness.read(2)
    accepted = re.findall(r'add "(\w+)"', str(first.value))
    with pytest.raises(FatalError, match="accepted_gaps") as second:
        database.again(harness, table, accepted_gaps=accepted).read(3)
    assert accepted[0] not in str(second.value)
    assert pairs(harness.records) == [(1, 0), (2, 0)]


def test_a_snapshot_beside_an_open_transaction(database):
    harness = database.source(table := database.table(rows=1))
    with database.connect() as writer:
        writer.begin()
        writer.query(f"INSERT INTO {table} VALUES (2, 0)")
        if database.is_mariadb:
            harness.read(1)
        else:
            with pytest.raises(RetriableError, match="waits for transactions"):
                harness.read(1, timeout_s=0)
        writer.commit()
    assert pairs(harness.read(2)) == [(1, 0), (2, 0)]
