"""The connectors for PostgreSQL, against a real server."""

import random
import signal
import threading
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path

import psycopg
import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka as command
from rafka.common.formats.table_header import PARTIAL_HEADER
from rafka.connect import FatalError
from rafka.connect.connectors.postgres.sink import PostgresSink
from rafka.connect.connectors.postgres.source import PostgresSource
from rafka.connect.testing import SinkHarness, check_source
from tests.connect.postgres.server import BIG, PASSWORD, pairs, postgres_server, started
from tests.connect.services import MARKS, wait_until
from tests.connect.support import Run, committed, documented, unique, values
from tests.connect.upserts import rows

pytestmark = MARKS


@pytest.fixture(scope="module")
def server():
    with postgres_server() as database:
        yield database


@pytest.fixture
def database(server):
    yield server
    server.drop_slots()


def test_values_are_the_same_in_a_snapshot_in_the_log_and_after_the_sink(database):
    database.run(f"CREATE DOMAIN {(domain := unique())} AS int")
    columns = (
        f'id int PRIMARY KEY, d {domain}, "b %s" bool, f float8, m numeric, t timestamptz, day date, raw bytea,'
        " j jsonb, a text[], grid int[], gone text, twice int GENERATED ALWAYS AS (2 * id) STORED"
    )
    table, copy = database.table(columns), database.table(columns)
    content = r"""7, true, 'NaN', 12345678901234567890.10, '2024-02-29 12:00:00.5+02', '2024-03-01', '\x00ff',
        '{"a": [1.5]}', ARRAY['a,"b\', NULL, 'NULL', '', '☃'], '[0:1][1:1]={{1},{2}}', NULL"""
    database.run(f"INSERT INTO {table} VALUES (1, {content})")
    harness = started(database.source(table))
    database.run(f"INSERT INTO {table} VALUES (2, {content})")
    first, second = values(harness.read(2))
    assert first == second | {"id": 1, "twice": 2}
    assert first == {
        "id": 1, "d": 7, "b %s": True, "f": "NaN", "m": "12345678901234567890.10", "t": "2024-02-29T10:00:00.5Z",
        "day": "2024-03-01", "raw": "AP8=", "j": {"a": [1.5]}, "a": ['a,"b\\', None, "NULL", "", "☃"],
        "grid": "[0:1][1:1]={{1},{2}}", "gone": None, "twice": 2,
    }  # fmt: skip
    SinkHarness(PostgresSink, database.settings | {"table": copy}).write([first, second])
    assert rows(database, copy, f"to_jsonb({copy})") == rows(database, table, f"to_jsonb({table})")


def test_a_snapshot_is_exactly_once_wherever_the_worker_dies(database):
    table = database.table(count=5)

    def settings():
        database.drop_slots()
        return database.settings | {"tables": [table], "chunk_rows": 2}

    assert [key for key, _ in pairs(check_source(PostgresSource, settings, 5))] == [1, 2, 3, 4, 5]


def test_the_first_snapshot_is_of_one_moment_and_the_changes_follow_it(database):
    table = database.table(count=4)
    harness, changes = (
        database.source(table, chunk_rows=2),
        [f"UPDATE {table} SET n = 1 WHERE id = 4; DELETE FROM {table} WHERE id = 3"],
    )

    def change():
        if changes:
            database.run(changes.pop())
        return len(harness.records) >= 6

    assert [(key, one and one["n"]) for key, one in pairs(harness.read(change))] == [
        (1, 0),
        (2, 0),
        (3, 0),
        (4, 0),
        (4, 1),
        (3, None),
    ]


def test_a_transaction_that_spans_batches_resumes_in_its_middle(database, monkeypatch):
    monkeypatch.setattr("rafka.connect.connectors.postgres.replication.BATCH_MESSAGES", 3)
    harness = started(database.source(table := database.table()))
    with database.connect() as connection, connection.transaction():
        connection.execute(f"INSERT INTO {table} SELECT n, 0 FROM generate_series(2, 8) n")
        database.run(f"INSERT INTO {table} VALUES (1, 0)")
    database.run(f"BEGIN; INSERT INTO {table} VALUES (99, 0); ROLLBACK; INSERT INTO {table} VALUES (9, 0)")
    for count in (2, 5, 9):
        harness.read(count)
    assert [key for key, _ in pairs(harness.records)] == list(range(1, 10))


def test_the_envelope_has_before_and_after_and_a_new_key_deletes_the_old(database):
    table = database.table(count=1)
    database.run(f"ALTER TABLE {table} REPLICA IDENTITY FULL")
    harness = started(database.source(table, format="debezium"))
    database.run(
        f"UPDATE {table} SET n = 5; ALTER TABLE {table} ADD note text DEFAULT 'x'; UPDATE {table} SET id = 2"
    )
    found = [(key, one and (one["op"], one["before"], one["after"])) for key, one in pairs(harness.read(5))]
    assert found == [
        (1, ("r", None, {"id": 1, "n": 0})),
        (1, ("u", {"id": 1, "n": 0}, {"id": 1, "n": 5})),
        (1, ("d", {"id": 1, "n": 5, "note": "x"}, None)),
        (1, None),
        (2, ("c", None, {"id": 2, "n": 5, "note": "x"})),
    ]
    assert values(harness.records)[1]["source"].items() >= {"table": table, "snapshot": "false"}.items()


def test_an_unchanged_large_value_is_read_left_out_or_marked(database):
    table = database.table("id int PRIMARY KEY, n int, big text")
    database.run(
        f"ALTER TABLE {table} ALTER big SET STORAGE EXTERNAL; INSERT INTO {table} VALUES (1, 0, {BIG})"
    )
    harnesses = [started(database.source(table, toast=one)) for one in ("read", "omit", "placeholder")]
    database.run(f"UPDATE {table} SET n = 1")
    ((big,),) = rows(database, table, "big")
    assert [values(one.read(2))[1].get("big") for one in harnesses] == [
        big,
        None,
        "__debezium_unavailable_value",
    ]
    assert [PARTIAL_HEADER in one.records[1].headers for one in harnesses] == [False, True, False]
    database.run(f"UPDATE {table} SET id = 2")
    assert values(harnesses[1].read(4))[2:] == [None, {"id": 2, "n": 1, "big": big}]


def test_an_outbox_gives_events_even_if_they_are_deleted_at_once(database):
    table = database.table(
        "id int PRIMARY KEY, aggregate_type text, aggregate_id text, type text, payload jsonb"
    )
    harness = started(database.source(table, format="outbox"))
    for number in (1, 2):
        database.run(
            f"""INSERT INTO {table} VALUES ({number}, 'order', 'o7', 'paid', '{{"sum": 3}}'); DELETE FROM {table}"""
        )
    assert [one[:4] for one in harness.read(2)] == [
        ("outbox.event.order", b"o7", b'{"sum":3}', (("id", number), ("type", b"paid")))
        for number in (b"1", b"2")
    ]


@contextmanager
def writing(database, statement):
    """Run statements in a thread during the block, through outages too."""
    done = threading.Event()

    def write():
        while not done.wait(0.05):
            with suppress(psycopg.OperationalError), database.connect() as connection:
                while not done.wait(0.003):
                    connection.execute(statement())

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def histories(records):
    found = {}
    for key, one in pairs(records):
        found.setdefault(key, []).append(one["n"])
    return found


def test_an_added_table_and_a_requested_snapshot_never_take_a_key_back_in_time(database):
    name, first, added = unique(), database.table(), database.table(count=100)
    before = started(database.source(first, pipeline=name))
    harness = database.source(first, added, pipeline=name, chunk_rows=20)
    harness.output = before.output
    with writing(
        database, lambda: f"UPDATE {added} SET n = n + 1 WHERE id < 90 AND id % 10 = {random.randrange(10)}"
    ):
        harness.read(lambda: 100 in histories(harness.records))
        database.run(f"SELECT pg_logical_emit_message(true, 'rafka.{name}', 'snapshot {added}')")
        harness.read(lambda: len(histories(harness.records)[100]) == 2)
    now = dict(rows(database, added))
    harness.read(lambda: {key: seen[-1] for key, seen in histories(harness.records).items()} == now)
    assert all(
        later - one in (0, 1) for seen in histories(harness.records).values() for one, later in pairwise(seen)
    )


def test_a_change_between_a_chunk_and_its_watermark_wins(database, monkeypatch):
    from rafka.connect.connectors.postgres.scans import PostgresScan

    table, name, chunk = database.table(count=3), unique(), PostgresScan.chunk
    harness = started(database.source(table, pipeline=name, snapshot=False))

    def overtaken(*arguments):
        found = chunk(*arguments)
        database.run(f"UPDATE {table} SET n = 1 WHERE id = 1; DELETE FROM {table} WHERE id = 2")
        return found

    monkeypatch.setattr(PostgresScan, "chunk", overtaken)
    database.run(f"SELECT pg_logical_emit_message(true, 'rafka.{name}', 'snapshot public.{table}')")
    assert pairs(harness.read(3)) == [(1, {"id": 1, "n": 1}), (2, None), (3, {"id": 3, "n": 0})]


def test_a_partitioned_table_is_one_topic_and_a_truncation_may_stop_the_source(database):
    database.run(f"CREATE TABLE {(table := unique())} (id int PRIMARY KEY) PARTITION BY RANGE (id)")
    database.run(f"CREATE TABLE {table}_all PARTITION OF {table} DEFAULT; INSERT INTO {table} VALUES (1)")
    harness = started(database.source(table, truncate="stop"))
    database.run(f"INSERT INTO {table} VALUES (2)")
    assert [one.topic for one in harness.read(2)] == [table, table]
    database.run(f"TRUNCATE {table}")
    with pytest.raises(FatalError, match="was truncated"):
        harness.read(3)


def test_heartbeats_let_the_log_go_while_only_other_tables_change(database):
    harness = started(database.source(database.table(), heartbeat="100ms"))
    database.table(count=1000)
    ((end,),) = database.run("SELECT pg_current_wal_lsn()::text")
    harness.read(
        lambda: database.run(f"SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn >= '{end}'")
    )
    assert harness.records == []


def test_what_would_lose_changes_or_hurt_the_application_is_refused(database):
    table = database.table(count=1)
    for harness, message in [
        (database.source(table[:-1]), f"did you mean {table}"),
        (database.source(database.table("n int")), "needs a primary key"),
        (database.source(table, password="wrong"), "password authentication failed"),
    ]:
        with pytest.raises(FatalError, match=message):
            harness.read(1)
    harness = started(database.source(table, slot="mine"))
    database.run(f"UPDATE {table} SET n = 1")
    wait_until(lambda: database.run("SELECT 1 FROM pg_replication_slots WHERE NOT active"))
    database.run("SELECT pg_replication_slot_advance('mine', pg_current_wal_lsn())")
    with pytest.raises(
        FatalError, match=r"something else has read .* a restore or a failover .* `rafka rebuild"
    ):
        harness.read(2)
    database.drop_slots()
    with pytest.raises(FatalError, match="is gone"):
        harness.read(2)


def pipeline(database, folder, source, sink):
    access = f'type = "postgres"\nport = {database.service.port}\ndatabase = "postgres"\nuser = "rafka"\npassword.file = "pw"'
    (folder / "pw").write_text(PASSWORD + "\n")
    path = folder / f"{unique()}.toml"
    path.write_text(f"[source]\n{access}\n{source}\n[sink]\n{access}\n{sink}")
    return path


def test_a_dry_run_leaves_no_slot_and_no_publication(database, tmp_path):
    path = pipeline(database, tmp_path, f'tables = "{database.table(count=30)}"', "")
    assert CliRunner().invoke(command, ["connect", "validate", "--connect", str(path)]).exit_code == 0
    assert len(CliRunner().invoke(command, ["connect", "test", str(path)]).stdout.splitlines()) == 10
    assert (
        database.run(
            f"SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication WHERE pubname ~ '{path.stem}'"
        )
        == []
    )


def test_a_mask_for_a_table_that_a_pattern_does_not_find_is_refused(database, broker, tmp_path):
    table = database.table(count=1)
    mask = '[[transform]]\ntype = "mask"\nfields = "n"\nonly = '
    right, wrong = (
        str(pipeline(database, tmp_path, f'tables = "{table}*"', f'{mask}"{name}"'))
        for name in (table, table + "s")
    )
    assert '"***"' in CliRunner().invoke(command, ["connect", "test", right]).stdout
    for words in (["validate", "--connect"], ["test"]):
        refusal = CliRunner().invoke(command, ["connect", *words, wrong])
        assert f"no record is named {table}s; did you mean {table}?" in refusal.output
    run = Run(broker, Path(wrong))
    assert run.process.wait(60) == 1
    assert f"no record is named {table}s" in run.log


def test_the_examples_of_the_manual_work(database, broker, tmp_path):
    text, request = documented("postgres.md")
    (path := tmp_path / "shop.toml").write_text(text.replace("5432", str(database.service.port)))
    database.run(
        "CREATE TABLE orders (id int PRIMARY KEY, total numeric); INSERT INTO orders VALUES (1, 12.50)"
    )
    with Run(broker, path, environment={"SHOP_PASSWORD": PASSWORD}):
        for count, statement in enumerate(
            ["SELECT 1", request.replace("NAME", "shop"), "DELETE FROM orders"], 1
        ):
            database.run(statement)
            wait_until(lambda count=count: len(committed(broker, "shop.orders")) == count)
    order = (b'{"id":1}', b'{"id":1,"total":"12.50"}')
    assert broker.records("shop.orders") == [order, order, (b'{"id":1}', None)]


def test_a_plain_user_reads_by_the_owners_publication_and_its_limits(database):
    table, user = database.table("id int PRIMARY KEY, n int, private text", count=2), unique()
    database.run(f"CREATE USER {user} REPLICATION PASSWORD 'p'; GRANT SELECT ON {table} TO {user}")
    with pytest.raises(FatalError, match="permission denied"):
        database.source(table, user=user, password="p").read(1)
    database.run(f"CREATE PUBLICATION {user} FOR TABLE {table} (id, n) WHERE (id % 2 = 0)")
    harness = database.source(table, user=user, password="p", publication=user, pipeline=user)
    harness.read(1)
    database.run(f"INSERT INTO {table} VALUES (3, 0), (4, 0)")
    database.run(f"SELECT pg_logical_emit_message(true, 'rafka.{user}', 'snapshot {table}')")
    assert values(harness.read(4)) == [{"id": key, "n": 0} for key in (2, 4, 2, 4)]


def test_every_change_arrives_once_although_workers_and_the_server_are_killed(database, broker, tmp_path):
    table, history = database.table(count=50), unique()
    path = pipeline(database, tmp_path, f'tables = "{table}"', f'table = "{history}"\nmode = "insert"')

    def copied():
        with suppress(psycopg.errors.UndefinedTable):
            return rows(database, history, "id, n")
        return []

    def progress():
        count = len(copied())
        wait_until(lambda: len(copied()) > count + 50, "more rows")

    with Run(broker, path) as run:
        snapshot = wait_until(copied)
        with writing(
            database, lambda: f"UPDATE {table} SET n = n + 1 WHERE id % 25 = {random.randrange(25)}"
        ):
            for role in ("source", "sink", "source"):
                progress()
                run.kill_worker(role)
            for how in (signal.SIGQUIT, signal.SIGINT):  # a crash, and a shutdown that waits for the source
                progress()
                database.service.kill(how)
                database.service.start()
            progress()
        wanted = sorted((key, n) for key, last in rows(database, table) for n in range(last + 1))
        wait_until(lambda: set(copied()) >= set(wanted))
    assert sorted(copied()) == wanted
    assert len(snapshot) == 50
    assert len(committed(broker, f"connect-{path.stem}-records")) == len(wanted)
    assert "trying again" in run.log
    assert PASSWORD not in run.log
