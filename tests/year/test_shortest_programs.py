"""The shortest program for each task of a newcomer is right for a year. None has an optional setting.

The judge reads the inputs, the outputs, the exit codes, and the error with which a program ends.
"""

import json
import sqlite3
from collections import Counter
from contextlib import closing, suppress

import pytest

import rafka.testing
from rafka.core.errors import RafkaError
from tests.connect.postgres.server import PASSWORD, postgres_server
from tests.year.inputs import Accounts, Events, changed_rows
from tests.year.year import Trouble, Year

pytestmark = pytest.mark.timeout(600)

CONSUMER = """
import os
from rafka.client import Consumer

with Consumer(os.environ["RAFKA_BOOTSTRAP"], "orders", group_id="billing") as consumer:
    for record in consumer:
        print(record.value.decode(), flush=True)
"""
WORKER = """
import json, os
from rafka.client import Worker

def send(job):
    if json.loads(job.value)["id"] % 7 == 0:
        raise ConnectionError("this job always fails")
    print(job.value.decode(), flush=True)

Worker(os.environ["RAFKA_BOOTSTRAP"], "emails", group_id="mailers", handler=send).run()
"""
WINDOWS = """
from rafka.streams import stream, tumbling

counts = stream("clicks").window(tumbling("1m", grace="10s")).count()
topology = counts.map_with_key(lambda window, count: [window.key, window.start, count]).to("counts")
"""
COPY = """
source = { type = "topic", topic = "orders" }
sink = { type = "topic", topic = "copies" }
"""
EVENT_SINK = """
source = { type = "topic", topic = "orders" }
sink = { type = "file", path = "orders.jsonl" }
"""
TABLE_SINK = """
source = { type = "topic", topic = "accounts" }
sink = { type = "sqlite", path = "report.db" }
"""
FILTER = 'transform = [{ type = "filter", field = "status", equals = "open" }]'
CAPTURE = """
source = {{ type = "postgres", port = {port}, database = "postgres", user = "rafka", password = {{ file = "password" }}, tables = ["accounts"] }}
sink = {{ type = "topic" }}
"""


@pytest.fixture(params=[1, *(pytest.param(seed, marks=pytest.mark.long) for seed in (2, 3))])
def year(request, tmp_path):
    with rafka.testing.broker() as broker:
        yield Year(broker, tmp_path, request.param)


def ids_in(values):
    return [json.loads(value)["id"] for value in values]


def records_of(year, topic):
    with suppress(RafkaError):  # the program has not created the topic
        return year.broker.records(topic, details=True)
    return []


class Downstream:
    """A reader of an output topic, which keeps what retention deletes later."""

    def __init__(self, year, topic):
        self.year, self.topic, self._values = year, topic, {}

    def values(self):
        for record in records_of(self.year, self.topic):
            self._values[record.partition, record.offset] = record.value
        return list(self._values.values())


def test_consuming(year):
    # The group's offsets expire with its input, as in Kafka, so it cannot know what a pause has cost.
    orders, expected = Events(year, "orders"), set()
    year.write("billing.py", CONSUMER)

    def billed():
        return set(ids_in(year.lines_of("billed")))

    for _ in year.rounds(orders.write):
        expected.update(event.id for event in orders.stored())
        year.run("python billing.py >> billed", until=lambda: billed() >= expected)
        assert billed() == expected


def test_working_on_jobs(year):
    emails, expected = Events(year, "emails"), set()
    year.write("mailer.py", WORKER)

    def sent_or_dead_letters():
        letters = [record.value for record in records_of(year, "dlq.mailers")]
        return set(ids_in(year.lines_of("sent") + letters))

    def is_done():
        year.broker.advance(seconds=1)  # shortens the pauses between retries
        return sent_or_dead_letters() >= expected

    for _ in year.rounds(emails.write):
        expected.update(event.id for event in emails.stored())
        year.run("python mailer.py >> sent", until=is_done)
        assert sent_or_dead_letters() == expected
    assert sent_or_dead_letters() == expected


def test_copying_a_topic(year):
    orders, copies = Events(year, "orders"), Downstream(year, "copies")
    year.write("copy.toml", COPY)
    for _ in year.rounds(orders.write):
        year.run("rafka connect run copy.toml --once")
        assert sorted(ids_in(copies.values())) == [event.id for event in orders.not_reported_as_lost()]
        assert set(ids_in(copies.values())) >= {event.id for event in orders.stored()}


def test_writing_events_to_a_file(year):
    orders = Events(year, "orders")
    year.write("export.toml", EVENT_SINK)
    for _ in year.rounds(orders.write):
        year.run("rafka connect run export.toml --once")
        written = sorted(ids_in(year.lines_of("orders.jsonl")))
        assert written == [event.id for event in orders.not_reported_as_lost()]
        assert set(written) >= {event.id for event in orders.stored()}


@pytest.mark.parametrize(
    ("transform", "statuses"), [("", {"open", "paid"}), (FILTER, {"open"})], ids=["all", "filter"]
)
def test_keeping_a_table_in_a_database(year, transform, statuses):
    accounts = Accounts(year)
    year.write("report.toml", TABLE_SINK + transform)
    for _ in year.rounds(accounts.write):
        year.run("rafka connect run report.toml --once")
        with closing(sqlite3.connect(year.folder / "report.db")) as database:
            rows = database.execute("SELECT id, status, amount FROM accounts").fetchall()
        assert sorted(rows) == sorted(
            tuple(row.values()) for row in accounts.rows.values() if row["status"] in statuses
        )


def test_summing_a_table(year):
    accounts = Accounts(year)
    for _ in year.rounds(accounts.write):
        year.run(
            "rafka sql --json 'SELECT count(*) AS accounts, sum(amount) AS total FROM accounts' > answer"
        )
        (answer,) = map(json.loads, year.lines_of("answer"))
        assert answer == {
            "accounts": len(accounts.rows),
            "total": sum(r["amount"] for r in accounts.rows.values()),
        }


def test_counting_in_windows(year):
    # With more partitions the users' counts would be in the wrong tasks, so the application refuses them.
    clicks = Events(year, "clicks", may_grow=False)
    counts, letters = Downstream(year, "counts"), Downstream(year, "minutes-dropped")
    year.broker.create_topic("counts")
    year.write("minutes.py", WINDOWS)

    def per_window(events):
        return Counter((event.user, event.time_ms // 60_000 * 60_000) for event in events)

    def counted_or_dead_letters():
        newest_counts = Counter(
            {(user, start): count for user, start, count in map(json.loads, counts.values())}
        )
        return newest_counts + per_window(clicks.committed[event_id] for event_id in ids_in(letters.values()))

    for _ in year.rounds(clicks.write):
        year.run(
            "rafka streams run minutes.py:topology",
            until=lambda: counted_or_dead_letters() >= per_window(clicks.stored()),
        )
        assert counted_or_dead_letters() == per_window(clicks.not_reported_as_lost())


def test_exporting_a_topic_and_restoring_it_later(year):
    orders, exported = Events(year, "orders", may_grow=False), None
    for number, _ in enumerate(year.rounds(orders.write)):
        if (
            exported is not None and year.trouble is not Trouble.CRASH
        ):  # a repeated command writes records twice
            year.run(f"rafka produce restored{number} --json-lines < orders.jsonl")
            year.broker.advance(days=1)
            assert (
                sorted(ids_in(record.value for record in records_of(year, f"restored{number}"))) == exported
            )
        exported = [event.id for event in orders.stored()]
        year.run("rafka consume orders --to-end --json > orders.jsonl")


@pytest.mark.services
def test_capturing_a_table(year):
    def write():
        for account_id, row in changed_rows(year.random):
            if row is None:
                database.run(f"DELETE FROM accounts WHERE id = {account_id}")
            else:
                database.run(
                    f"INSERT INTO accounts VALUES ({account_id}, {row['amount']})"
                    " ON CONFLICT (id) DO UPDATE SET amount = excluded.amount"
                )
        database.run("BEGIN; INSERT INTO accounts VALUES (-1, 1000); ROLLBACK")

    def table():
        return sorted(database.run("SELECT id, amount FROM accounts"))

    def rows_in_topic():
        newest_values = {record.key: record.value for record in records_of(year, "accounts")}
        return sorted(tuple(json.loads(value).values()) for value in newest_values.values() if value)

    with postgres_server() as database:
        database.run("CREATE TABLE accounts (id int PRIMARY KEY, amount int)")
        year.write("password", PASSWORD)
        year.write("capture.toml", CAPTURE.format(port=database.service.port))
        for _ in year.rounds(write):
            year.run("rafka connect run capture.toml", until=lambda: rows_in_topic() == table())
            assert rows_in_topic() == table()
        assert rows_in_topic() == table()
