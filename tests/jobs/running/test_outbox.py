"""A job that is enqueued in a transaction exists if and only if that commits. The judge is a table of the same database."""

import asyncio
import random
import signal
import sqlite3
import subprocess
import sys
import threading
from collections import Counter
from contextlib import closing

import psycopg
import pymysql
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from rafka import testing
from rafka.jobs import Jobs, outbox_table
from rafka.jobs.outbox import BATCH_ROWS, OutboxRelay
from tests.cli.process import ENVIRONMENT
from tests.connect.mysql.server import mysql_process
from tests.connect.postgres.server import postgres_server
from tests.connect.services import MARKS
from tests.jobs.running.support import PATIENCE_S, application, wait, worker

APP = """
from pathlib import Path
from rafka.jobs import Jobs

jobs = Jobs("shop", outbox={url!r})

@jobs.task
def ship(order: int) -> int:
    with Path(__file__).with_name("shipped").open("a") as file:
        print(order, file=file)
    return order
"""


@pytest.fixture
def broker():
    with testing.broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def postgres():
    with postgres_server() as server:
        yield server


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=MARKS)])
def url(request, tmp_path):
    """A new database with the tables `orders` and `rafka_outbox`, as SQLAlchemy names it."""
    url = f"sqlite:///{tmp_path / 'shop.db'}"
    if request.param == "postgresql":
        server = request.getfixturevalue("postgres")
        server.run("DROP TABLE IF EXISTS orders, rafka_outbox")
        url = f"postgresql+psycopg://rafka@/postgres?host={server.service.folder}&port={server.service.port}"
    with closing(connect(url)) as connection:
        connection.execute("CREATE TABLE orders (id INT)")
        connection.execute(outbox_table(request.param))
        connection.commit()
    return url


def connect(url):
    if url.startswith("sqlite"):
        return sqlite3.connect(url.removeprefix("sqlite:///"), timeout=PATIENCE_S)
    return psycopg.connect(url.replace("+psycopg", ""))


def column(url, query):
    with closing(connect(url)) as connection:
        return [cell for (cell,) in connection.execute(query).fetchall()]


def shipped(folder):
    return sorted(map(int, (folder / "shipped").read_text().split())) if (folder / "shipped").exists() else []


def drain(url, app, broker):
    """Wait until all that the outbox has held is done."""
    wait(lambda: not column(url, "SELECT id FROM rafka_outbox"))
    with closing(connect(url)) as connection:
        last = app.ship.using(connection=connection).enqueue(0)
        connection.commit()
    last.result(PATIENCE_S)
    broker.wait_for_jobs("shop-jobs", "shop-jobs", timeout_s=PATIENCE_S)


def test_only_the_committed_jobs_of_each_library_run(tmp_path, broker, url):
    engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)
    openers = [lambda: connect(url), engine.connect, lambda: Session(engine), engine.raw_connection]
    with application(tmp_path, APP.format(url=url), broker) as app:
        for order, open_connection in enumerate(openers, 1):
            with closing(open_connection()) as connection:
                app.ship.using(connection=connection).enqueue(-order)
                connection.rollback()
                app.ship.using(connection=connection).enqueue(order)
                connection.commit()
        with pytest.raises(TypeError, match="Engine cannot hold a job"):
            app.ship.using(connection=engine).enqueue(9)
        with broker.run_jobs(app.jobs):
            drain(url, app, broker)
    assert shipped(tmp_path) == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("url", [pytest.param("postgresql", marks=MARKS)], indirect=True)
def test_asynchronous_connections_and_a_transaction_that_commits_late(tmp_path, broker, url):
    async def enqueue():
        engine = create_async_engine(url, poolclass=sqlalchemy.NullPool)
        connections = [
            await psycopg.AsyncConnection.connect(url.replace("+psycopg", "")),
            AsyncSession(engine),
        ]
        for order, connection in enumerate(connections, 1):
            with pytest.raises(TypeError, match="enqueue_async"):
                app.ship.using(connection=connection).enqueue(9)
            await app.ship.using(connection=connection).enqueue_async(-order)
            await connection.rollback()
            await app.ship.using(connection=connection).enqueue_async(order)
            await connection.commit()
            await connection.close()

    with application(tmp_path, APP.format(url=url), broker) as app, broker.run_jobs(app.jobs):
        with connect(url) as slow:
            app.ship.using(connection=slow).enqueue(3)
            asyncio.run(enqueue())
            wait(lambda: shipped(tmp_path) == [1, 2])
        drain(url, app, broker)
    assert shipped(tmp_path) == [0, 1, 2, 3]


def test_a_relay_that_fails_after_sending_repeats_no_job(tmp_path, broker, url):
    with application(tmp_path, APP.format(url=url), broker) as app, closing(connect(url)) as connection:
        job = app.ship.using(connection=connection).enqueue(1)
        connection.commit()
        connection.execute(
            "CREATE TEMPORARY TABLE copy AS SELECT application, topic, job_id, job FROM rafka_outbox"
        )
        connection.commit()
        with broker.run_jobs(app.jobs):
            assert job.result(PATIENCE_S) == 1
            connection.execute(
                "INSERT INTO rafka_outbox (application, topic, job_id, job) SELECT * FROM copy"
            )
            connection.commit()
            drain(url, app, broker)
    assert shipped(tmp_path) == [0, 1]


def test_rows_stay_until_the_cluster_has_them(url):
    sent, has_failed = [], threading.Event()

    def send(rows):
        if not has_failed.is_set():
            has_failed.set()
            raise ConnectionError
        sent.extend(rows)

    with closing(connect(url)) as connection:
        for name in ("shop", "other"):
            Jobs(name, outbox=url).task(name="ship")(lambda: None).using(connection=connection).enqueue()
        connection.commit()
    relay = OutboxRelay(lambda: connect(url), "shop", send)
    relay.start()
    try:
        wait(lambda: column(url, "SELECT application FROM rafka_outbox") == ["other"])
    finally:
        relay.stop()
    assert [topic for topic, _, _ in sent] == ["shop-jobs-events"]


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
def test_committed_jobs_do_not_wait_for_the_write_lock_of_sqlite(url):
    sent, ship = [], Jobs("shop", outbox=url).task(name="ship")(lambda: None)
    relay = OutboxRelay(
        lambda: connect(url), "shop", lambda rows: sent.extend(key.decode() for _, key, _ in rows)
    )
    with closing(connect(url)) as connection:
        ids = [ship.using(connection=connection).enqueue().id for _ in range(2 * BATCH_ROWS + 1)]
        connection.commit()
        late = ship.using(connection=connection).enqueue()
        relay.start()
        try:
            wait(lambda: len(sent) >= len(ids))
            connection.commit()
            wait(lambda: not column(url, "SELECT id FROM rafka_outbox"))
        finally:
            relay.stop()
    assert sent == [*ids, late.id]


def test_a_job_that_no_relay_would_find_is_refused(tmp_path):
    with closing(sqlite3.connect(":memory:")) as connection:
        with pytest.raises(ValueError, match="outbox="):
            Jobs("shop").task(name="ship")(lambda: None).using(connection=connection).enqueue()
        jobs = Jobs("shop", outbox=f"sqlite:///{tmp_path / 'other.db'}")
        with pytest.raises(sqlite3.OperationalError, match="A worker creates the table"):
            jobs.task(name="ship")(lambda: None).using(connection=connection).enqueue()
    with pytest.raises(ValueError, match="postgresql://"):
        Jobs("shop", outbox="sqlite:///:memory:")


@pytest.mark.long
@pytest.mark.services
def test_a_worker_creates_and_empties_the_outbox_in_mysql(broker):
    with mysql_process("mysql") as server:

        def connect_to_mysql():
            return pymysql.connect(
                unix_socket=str(server.service.folder / "socket"), user="root", database="shop"
            )

        jobs = Jobs("shop", outbox=connect_to_mysql)
        ran = []

        @jobs.task
        def ship(order: int) -> None:
            ran.append(order)

        with broker.run_jobs(jobs), connect_to_mysql() as connection:
            wait(lambda: server.run("SHOW TABLES LIKE 'rafka_outbox'"))
            ship.using(connection=connection).enqueue(-1)
            connection.rollback()
            job = ship.using(connection=connection).enqueue(1)
            connection.commit()
            job.result(PATIENCE_S)
            wait(lambda: not server.run("SELECT id FROM rafka_outbox"))
    assert ran == [1]


ORDERING = """
import itertools, sys, time, sqlalchemy
from app import ship

# On a busy machine, another process can keep SQLite's lock for longer than the default timeout.
engine = sqlalchemy.create_engine(sys.argv[1], connect_args={"timeout": 120} if "sqlite:" in sys.argv[1] else {})
for order in itertools.count(int(sys.argv[2])):
    with engine.connect() as connection:
        connection.execute(sqlalchemy.text(f"INSERT INTO orders VALUES ({order})"))
        ship.using(connection=connection).enqueue(order)
        time.sleep(0.003)
        if order % 3:
            connection.commit()
    time.sleep(0.003)
"""


@pytest.mark.long
def test_the_jobs_equal_the_orders_although_clients_workers_and_the_database_are_killed(
    tmp_path, broker, url, request
):
    chance = random.Random(1)
    with application(tmp_path, APP.format(url=url), broker) as app:
        for turn in range(1, 6):
            words = [sys.executable, "-c", ORDERING, url, str(turn * 1_000_000)]
            with (
                subprocess.Popen(words, cwd=tmp_path, env=ENVIRONMENT) as client,
                worker(tmp_path, broker, "--threads", "2"),
            ):
                try:
                    wanted = len(column(url, "SELECT id FROM orders")) + chance.randrange(300, 500)
                    wait(lambda wanted=wanted: len(column(url, "SELECT id FROM orders")) > wanted)
                    if turn == 3 and url.startswith("postgresql"):
                        service = request.getfixturevalue("postgres").service
                        service.kill(signal.SIGQUIT)
                        service.start()
                    wait(lambda: len(column(url, "SELECT id FROM rafka_outbox")) < 50)
                finally:
                    client.kill()
        orders = set(column(url, "SELECT id FROM orders"))
        with worker(tmp_path, broker, "--threads", "2"):
            wait(lambda: orders <= set(shipped(tmp_path)))
            drain(url, app, broker)
    runs = Counter(shipped(tmp_path))
    assert runs.keys() == {0, *orders}
    assert runs.total() - len(runs) <= 5 * 2 * 2, "only the unacknowledged jobs of a killed worker run again"
