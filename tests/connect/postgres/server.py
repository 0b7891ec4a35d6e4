"""A PostgreSQL server for tests, with settings that would change the text of values."""

import json
import signal
from contextlib import contextmanager, suppress

import psycopg

from rafka.connect.connectors.postgres.connection import quoted
from rafka.connect.connectors.postgres.sink import PostgresSink
from rafka.connect.connectors.postgres.source import PostgresSource
from rafka.connect.testing import SourceHarness
from tests.connect.services import Service, wait_until
from tests.connect.support import unique, values

PASSWORD = "it's a p@ss word"
BIG = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)"


class Postgres:
    sink, quoted = PostgresSink, staticmethod(quoted)

    def __init__(self, service):
        self.service = service
        self.settings = {"port": service.port, "database": "postgres", "user": "rafka", "password": PASSWORD}

    def connect(self):
        return psycopg.connect(
            host=str(self.service.folder),
            port=self.service.port,
            user="rafka",
            dbname="postgres",
            autocommit=True,
        )

    def run(self, statement):
        with self.connect() as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def is_up(self):
        with suppress(psycopg.OperationalError):
            return self.run("SELECT 1")
        return False

    def table(self, columns="id int PRIMARY KEY, n int", count=0):
        self.run(f"CREATE TABLE {(name := unique())} ({columns})")
        if count:
            self.run(f"INSERT INTO {name} SELECT n, 0 FROM generate_series(1, {count}) n")
        return name

    def source(self, *tables, pipeline="", **more):
        """Return a source without heartbeats, so that a test fails if a change has to wait for one."""
        settings = self.settings | {"tables": tables, "heartbeat": "1h"} | more
        return SourceHarness(PostgresSource, settings, pipeline)

    def drop_slots(self):
        def are_gone():
            with suppress(psycopg.errors.ObjectInUse):
                return not self.run("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")

        wait_until(are_gone)


ODD_SETTINGS = ("DateStyle=German", "TimeZone=Asia/Tokyo", "bytea_output=escape")


def serve(service, *settings):
    """Start the server of a service's folder `data`."""
    options = [word for one in ("wal_level=logical", "fsync=off", *settings) for word in ("-c", one)]
    address = ["-p", service.port, "-h", "127.0.0.1", "-k", service.folder]
    database = Postgres(service)
    service.start("postgres", "-D", "data", *address, *options, ready=database.is_up)
    return database


@contextmanager
def postgres_server(settings=ODD_SETTINGS, initdb_options=()):
    with Service("postgresql") as service:
        (service.folder / "password").write_text(PASSWORD)
        login = ["-U", "rafka", "--pwfile=password", "--auth-host=scram-sha-256", "--auth-local=trust"]
        service.run("initdb", "-D", "data", "-N", *login, *initdb_options)
        try:
            yield serve(service, *settings)
        finally:
            service.kill(signal.SIGQUIT)


def started(harness):
    harness.read(lambda: harness.output.positions and not harness.output.positions["wal"]["snapshot"])
    return harness


def pairs(records):
    return [(json.loads(one.key)["id"], value) for one, value in zip(records, values(records), strict=True)]
