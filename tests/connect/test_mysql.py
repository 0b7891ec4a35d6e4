"""The sink for MySQL, against a real server."""

import json

import pytest

from rafka.connect import ConnectRecord, FatalError
from tests.connect.mysql.server import PASSWORD, mysql_process
from tests.connect.services import MARKS, wait_until
from tests.connect.support import Run, documented, unique
from tests.connect.upserts import ServerSinkTests, harness_of, row, rows

pytestmark = MARKS


@pytest.fixture(scope="module")
def database():
    with mysql_process("mysql", "--sql-mode=", "--skip-log-bin") as found:
        yield found


class TestSink(ServerSinkTests):
    local_time = "DATETIME"

    def selected(self, name, declared):
        return {"float32": f"CAST({name} AS DOUBLE)", "time": f"CAST({name} AS CHAR)"}.get(
            declared.kind, name
        )


def test_the_server_does_not_get_to_reinterpret_a_value(database):
    columns = "id INT PRIMARY KEY, e ENUM('1', '3', 'it''s'), s SET('a', 'b'), b BIT(8), y YEAR"
    database.run(f"CREATE TABLE {(table := unique())} ({columns})")
    good = [row(1, e=3, s="a,b", b="00000101", y=2024), row(2, e="it's", s="", b=5, y="1999")]
    (harness := harness_of(database, table)).write(
        [*good, row(3, e=2), row(4, s=1), row(5, b="10"), row(6, y=24)]
    )
    assert rows(database, table) == [(1, "3", "a,b", b"\5", 2024), (2, "it's", "", b"\5", 1999)]
    assert len(harness.dead_letters) == 4


def test_a_new_table_fits_a_wide_key_and_long_numbers(database):
    key, numbers = dict.fromkeys("abcde", "x" * 150), {"long": 10**40, "longer": 10**70}
    harness_of(database, table := unique()).write([ConnectRecord(key | numbers, key)])
    assert list(map(int, rows(database, table, "`long`, longer")[0])) == [10**40, 10**70]


def test_a_row_beyond_the_servers_packets_is_rejected_by_that_name(database):
    database.run("SET GLOBAL max_allowed_packet = 1048576")
    try:
        (harness := harness_of(database, table := unique())).write([row(1, a="x" * (1 << 20)), row(2, a="y")])
    finally:
        database.run("SET GLOBAL max_allowed_packet = DEFAULT")
    assert rows(database, table) == [(2, "y")]
    assert (
        b"max_allowed_packet" in dict(harness.dead_letters[0].headers)["__connect.errors.exception.message"]
    )


def test_values_are_converted_and_never_cut_off(database):
    columns = (
        "id INT PRIMARY KEY, n INT, s VARCHAR(3), ok BOOLEAN, t DATETIME, raw BLOB, j JSON, m DECIMAL(22, 2)"
    )
    database.run(f"CREATE TABLE {(table := unique())} ({columns})")
    harness = harness_of(database, table, sslmode="require")
    fields = {
        "ok": True,
        "t": "2024-02-29T12:00:00+02:00",
        "raw": "AP8=",
        "j": "a",
        "m": "12345678901234567890.10",
    }
    harness.write(
        [row(1, **fields), row(2, n=1.5), row(3, s="long"), row(4, n=1 << 40), row(5, t="soon"), row("1x")]
    )
    assert [list(map(str, one)) for one in rows(database, table, "id, ok, t, hex(raw), j, m")] == [
        ["1", "1", "2024-02-29 10:00:00", "00FF", '"a"', "12345678901234567890.10"]
    ]
    assert len(harness.dead_letters) == 5


def test_keys_that_differ_in_case_or_spaces_are_different_rows(database):
    harness_of(database, table := unique()).write([row(key, n=1) for key in ("a", "A", "a ")])
    assert len(rows(database, table)) == 3


def test_a_key_needs_a_unique_index(database):
    database.run(f"CREATE TABLE {(table := unique())} (id INT, n INT, INDEX (id))")
    with pytest.raises(FatalError, match="no unique index on ID"):
        harness_of(database, table, key=["ID"]).write([{"id": 1, "n": 1}])
    database.run(f"CREATE UNIQUE INDEX one ON {table} (id)")
    harness_of(database, table, key=["ID"]).write([{"id": 1, "n": 1}, {"id": 1, "n": 2}])
    assert rows(database, table) == [(1, 2)]


@pytest.mark.parametrize(
    "columns", ["id INT PRIMARY KEY, email CHAR(9) UNIQUE", "id INT UNIQUE, email CHAR(9) PRIMARY KEY"]
)
def test_a_record_never_overwrites_another_row_that_has_its_unique_value(database, columns):
    database.run(f"CREATE TABLE {(table := unique())} ({columns}, n INT)")
    sent = [(1, "a", 1), (2, "b", 2), (3, "a", 3), (2, "a", 4), (2, "c", 5), (4, "b", 6)]
    harness = harness_of(database, table, key=["id"])
    harness.write([dict(zip(("id", "email", "n"), cells, strict=True)) for cells in sent])
    assert rows(database, table) == [(1, "a", 1), (2, "c", 5), (4, "b", 6)]
    assert len(harness.dead_letters) == 2


def test_what_waiting_cannot_cure_is_refused(database):
    database.run(f"CREATE TABLE {(table := unique())} (n INT) ENGINE = MyISAM")
    with pytest.raises(FatalError, match="has no transactions"):
        harness_of(database, table).write([{"n": 1}])
    with pytest.raises(FatalError, match="Access denied"):
        harness_of(database, table, password="wrong").write([{"n": 1}])


def test_every_record_is_one_row_although_the_worker_and_the_server_are_killed(database, broker, tmp_path):
    name, sent = "payments", []
    (path := tmp_path / "payments.toml").write_text(
        documented("mysql.md")[1].replace("3306", str(database.service.port))
    )
    database.run(f"CREATE TABLE {name} (n INT)")

    def send():
        sent.extend(numbers := range(len(sent), len(sent) + 3000))
        broker.produce(name, *(json.dumps({"n": n}) for n in numbers))
        wait_until(lambda: database.run(f"SELECT 1 FROM {name} WHERE n = {numbers[0]}"))

    with Run(broker, path, environment={"SHOP_PASSWORD": PASSWORD}) as run:
        send()
        run.kill_worker("sink")
        send()
        database.service.kill()
        database.service.start()
        send()
        wait_until(lambda: database.run(f"SELECT 1 FROM {name} WHERE n = {sent[-1]}"))
    assert rows(database, name) == [(n,) for n in sent]
    assert "trying again" in run.log
