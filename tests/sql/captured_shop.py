"""A shop in PostgreSQL or MySQL, its captured changes, and views over them that are compared with the database."""

import json
import re
import time
from collections import Counter
from contextlib import contextmanager
from datetime import datetime
from decimal import Context, Decimal
from random import Random

from rafka.client.partitioner import partition_of
from rafka.client.views import ViewDefinition
from rafka.sql.session import THREAD_BYTES, TableChoices, sql_session
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams import TestDriver
from tests.connect.mysql.server import mysql_process
from tests.connect.postgres.server import postgres_server
from tests.sql.planned_views import deliver_batch

ROWS = {"orders": 120, "customers": 30}
BATCH_RECORDS = 50
WORDS = [
    "Oslo",
    "oslo",
    "Oslo ",
    "bob",
    "Cleo",
    "Émile",
    "emile",
    "Straße",
    "a_b",
    "gold",
    "silver",
    "ab",
    "",
]
CENTS = [*["-4.35", "0", "1.01", "2.50"] * 5, *(f"{130.02 + 0.33 * step:.2f}" for step in range(200))]
MOMENTS = ["2026-01-31 10:00:00.25", "2026-01-31 23:30:00", "2026-02-01 00:00:00", "2025-12-31 16:00:07.5"]
NUMBERS = {
    "stock": ("bigint", [-7, 0, 1, 5, 32, 1000]),
    "total": ("decimal(10,2)", CENTS),
    "weight": ("double precision", [0.5, 1, 2.5, -3.5, 0.125, 0]),
    "due": ("date", ["2026-01-31", "2026-02-01", "2024-02-29"]),
}
KEYS = {"id": ("int PRIMARY KEY", None), "quantity": ("int NOT NULL", [1, 2, 3, 7, 20])}
REFERENCE = {"customer": ("int", range(1, 40))}
CUSTOMERS = {"id": KEYS["id"], "credit": ("decimal(8,2)", CENTS), "score": ("int NOT NULL", [0, 3, 4])}
_FLOAT_DIGITS = Context(prec=12)
"""Floats are compared with this precision, because the order of their additions is arbitrary."""


class CapturedShop:
    """The tables `orders` and `customers` after random inserts, updates and deletions, and their captured records.

    A subclass has `tables`, which gives each column's type and the values to draw from.
    """

    def __init__(self, server, cursor, harness, seed):
        self.server, self.cursor = server, cursor
        random = Random(seed)
        for table, count in ROWS.items():
            for row_id in range(1, count + 1):
                self._insert(random, table, row_id)
        self.records = {table: [] for table in ROWS}
        harness.read(sum(ROWS.values()))
        changes = 0
        for table, count in ROWS.items():
            for row_id in random.sample(range(1, count + 1), count // 2):
                changes += self._change(random, table, row_id)
        for offset, record in enumerate(harness.read(sum(ROWS.values()) + changes)):
            self.records[record.topic].append((record.key, record.value, record.headers, offset, offset))

    @classmethod
    def create_tables(cls, cursor):
        for table, columns in cls.tables.items():
            declarations = ", ".join(f"{name} {kind}" for name, (kind, _) in columns.items())
            cursor.execute(f"CREATE TABLE {table} ({declarations})")

    def _cells(self, random, table):
        return {
            name: None if "NOT NULL" not in kind and random.random() < 0.15 else str(random.choice(values))
            for name, (kind, values) in self.tables[table].items()
            if values
        }

    def _insert(self, random, table, row_id):
        cells = self._cells(random, table)
        statement = f"INSERT INTO {table} (id, {', '.join(cells)}) VALUES ({row_id}{', %s' * len(cells)})"
        self.cursor.execute(statement, list(cells.values()))

    def _change(self, random, table, row_id):
        if random.random() < 0.3:
            self.cursor.execute(f"DELETE FROM {table} WHERE id = {row_id}")
        else:
            cells = self._cells(random, table)
            assignments = ", ".join(f"{name} = %s" for name in cells)
            self.cursor.execute(f"UPDATE {table} SET {assignments} WHERE id = {row_id}", list(cells.values()))
        return self.cursor.rowcount

    @contextmanager
    def _session(self, query):
        with sql_session(query, THREAD_BYTES) as session:
            session.choose_topics(list(self.records), TableChoices(), {})
            session.take_cleanup_policies(dict.fromkeys(self.records, "compact"))
            yield query, session

    def define(self, query):
        """Return the view that CREATE makes of a query in the database's spelling."""
        with self._session(query) as (query, session):
            for topic, spool in session.spools.items():
                spool.learn(self.records[topic])
            session.check_casts()
            return definition_of(
                "v", query, session.sources(), 2, {}, is_view=True, schemas=session.source_schemas({})
            )

    def view_rows(self, view):
        """Return the rows of a view that runs from its stored definition. It gets the changes in several batches."""
        view = ViewDefinition.decode(view.encode(), [view.details.header()])
        planner = ViewPlanner(view.query, view.sources, None, details=view.details)
        with TestDriver(planner.topology(view), partitions=2) as driver:
            driver.advance_wall_clock(f"{int(time.time())}s")
            for start in range(0, max(map(len, self.records.values())), BATCH_RECORDS):
                batch = [
                    (topic, partition_of(record[0], 2), record[:4])
                    for topic in view.source_topics
                    for record in self.records[topic][start : start + BATCH_RECORDS]
                ]
                deliver_batch(driver, batch)
            assert not driver.dropped, driver.read("v-failed")[:1]
            return [_cells_of(line) for line in dict(driver.read("v", "text")).values() if line]

    def one_time_rows(self, query, *, is_translated=True):
        """Return the rows of a one-time query. Without `is_translated`, they are DuckDB's own answer."""
        with self._session(query) as (_, session):
            for topic, spool in session.spools.items():
                spool.add(0, self.records[topic])
            if not is_translated:
                session._translated_statement = lambda _: session.statement
            return [_cells_of(line) for page in session.result().json_pages() for line in page]

    def mismatch(self, query, rows):
        """Return the rows that only the database has and those that only Rafka has, or None if there are none."""
        self.cursor.execute(query)
        types = [column[1] for column in self.cursor.description]
        expected, found = (
            Counter(tuple(map(self.comparable, row, types)) for row in side)
            for side in (self.cursor.fetchall(), rows)
        )
        return None if expected == found else (list(expected - found)[:3], list(found - expected)[:3])

    def comparable(self, cell, type_code):
        if cell is None:
            return None
        if type_code in self.number_types:
            return _FLOAT_DIGITS.create_decimal(str(int(cell) if isinstance(cell, bool) else cell))
        return self.parsed(cell, type_code)


def _cells_of(line):
    return list(json.loads(line, parse_float=Decimal).values())


class PostgresShop(CapturedShop):
    number_types = (20, 21, 23, 700, 701, 1700)
    tables = {  # noqa: RUF012
        "orders": KEYS | REFERENCE | NUMBERS | {
            "rate": ("numeric", ["0.19", "1.23456", "7", "0.0005"]),
            "ratio": ("real", [0.1, 0.5, 3.3]),
            "status": ("stage", ["new", "paid", "done"]),
            "tier": ("char(8)", ["gold", "silver", "Gold"]),
            "note": ('text COLLATE "en-x-icu"', WORDS),
            "code": ('text COLLATE "C"', WORDS),
            "email": ("citext", ["Ann@x.org", "ann@x.org", "bob@x.org"]),
            "placed": ("timestamp", MOMENTS),
            "paid": ("timestamptz", MOMENTS),
            "prep": ("interval", ["30 min", "9 h", "48 h", "2 days", "1 mon", "-1 day -0.5 s", "1 year 3 h"]),
            "is_gift": ("boolean", [True, False]),
            "address": ("inet", ["9.0.0.1", "10.0.0.1", "192.168.0.1"]),
            "token": ("uuid", [f"{digit * 8}-0000-0000-0000-000000000000" for digit in "19af"]),
            "doc": ("jsonb", ['{"size": 9, "kind": "box"}', '{"size": 10}', "{}"]),
        },
        "customers": CUSTOMERS | {"name": ('varchar(20) COLLATE "en-x-icu"', WORDS), "level": ("text", WORDS[-4:])},
    }  # fmt: skip

    def parsed(self, cell, type_code):
        """Have PostgreSQL read a value that JSON has as a string. The padding of char(n) is no part of a value."""
        if isinstance(cell, str) and type_code == 1042:
            return cell.rstrip(" ")
        if isinstance(cell, str) and type_code in (1082, 1114, 1184, 1186, 869, 2950):
            kind = self.cursor.adapters.types[type_code].name
            return self.cursor.connection.execute(f"SELECT %s::{kind}", [cell]).fetchone()[0]
        return json.dumps(cell, sort_keys=True, default=float) if isinstance(cell, dict | list) else cell


class CapturedDatabase(PostgresShop):
    """The tables that a script has made in PostgreSQL, and the records of their snapshot."""

    def __init__(self, server, cursor, script):
        self.server, self.cursor = server, cursor
        cursor.execute(script)
        tables = [
            name for (name,) in server.run("SELECT tablename FROM pg_tables WHERE schemaname = 'public'")
        ]
        count = sum(cursor.execute(f"SELECT count(*) FROM {table}").fetchone()[0] for table in tables)
        self.records = {table: [] for table in tables}
        for offset, record in enumerate(server.source(*tables).read(count)):
            self.records[record.topic].append((record.key, record.value, record.headers, offset, offset))


class MysqlShop(CapturedShop):
    number_types = (1, 2, 3, 4, 5, 8, 246)
    tables = {  # noqa: RUF012
        "orders": KEYS | REFERENCE | NUMBERS | {
            "status": ("enum('new', 'paid', 'done')", ["new", "paid", "done"]),
            "note": ("varchar(20) COLLATE utf8mb4_0900_ai_ci", WORDS),
            "code": ("varchar(20) COLLATE utf8mb4_0900_bin", WORDS),
            "label": ("varchar(20) COLLATE utf8mb4_bin", WORDS),
            "placed": ("datetime(2)", MOMENTS),
            "paid": ("timestamp(2) NULL", MOMENTS),
        },
        "customers": CUSTOMERS | {"name": ("varchar(20) COLLATE utf8mb4_0900_ai_ci", WORDS)},
    }  # fmt: skip

    def parsed(self, cell, type_code):
        """Compare times by their values, also where MySQL returns one as text, as `coalesce` does."""
        is_timestamp = re.match(r"\d{4}-\d\d-\d\d[ T]", str(cell))
        return datetime.fromisoformat(str(cell)) if is_timestamp else str(cell)


@contextmanager
def postgres_shop(seed=0):
    with postgres_server(["TimeZone=Asia/Tokyo"]) as server, server.connect() as connection:
        cursor = connection.cursor()
        cursor.execute("CREATE EXTENSION citext; CREATE TYPE stage AS ENUM ('new', 'paid', 'done')")
        PostgresShop.create_tables(cursor)
        yield PostgresShop(server, cursor, server.source(*ROWS), seed)


@contextmanager
def captured_database(script):
    """Yield a database that sorts texts in English, and whose time zone has summer time."""
    english = ["--locale-provider=icu", "--icu-locale=en-US"]
    with postgres_server(["TimeZone=Europe/Berlin"], english) as server, server.connect() as connection:
        yield CapturedDatabase(server, connection.cursor(), script)


def assert_same_answer(shop, query, original=None):
    """Assert that a query gives the database's answer, both as a view and run once."""
    view = shop.define(query)
    assert shop.mismatch(original or query, shop.view_rows(view)) is None, query
    assert shop.mismatch(original or query, shop.one_time_rows(query)) is None, query


@contextmanager
def mysql_shop(seed=0):
    with mysql_process("mysql") as server, server.connect() as connection:
        cursor = connection.cursor()
        cursor.execute("SET GLOBAL time_zone = '+00:00', SESSION time_zone = '+00:00'")
        MysqlShop.create_tables(cursor)
        yield MysqlShop(server, cursor, server.source(*ROWS), seed)
