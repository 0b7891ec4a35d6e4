"""Defines views on a real broker, feeds their input, and runs them in a thread or a process."""

import json
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager

from click.testing import CliRunner

from rafka.cli.main import rafka as command
from rafka.client import Producer
from rafka.connect import ConnectRecord, DataType, JsonText, struct_type
from rafka.connect.pipeline.topics import TopicEncoder, TopicSinkSettings
from rafka.sql.views.runner import ViewRunner

SHORT_SESSIONS = {
    "group.streams.min.session.timeout.ms": "6000",
    "group.streams.session.timeout.ms": "6000",
    "group.streams.min.heartbeat.interval.ms": "500",
    "group.streams.heartbeat.interval.ms": "500",
}


def sql(broker, query, *options, code=0):
    result = CliRunner().invoke(command, ["sql", query, *options, "--json", "-b", broker.bootstrap])
    assert result.exit_code == code, result.output
    return result.stderr if code else [list(json.loads(line).values()) for line in result.stdout.splitlines()]


def order(broker, count):
    with Producer(broker.bootstrap) as producer:
        for at in range(count):
            producer.enqueue(
                "orders", b'{"who": "%b", "amount": 0.10}' % (b"ann", b"bob")[at % 2], key=b"%d" % at
            )


@contextmanager
def running(broker, directory, *options):
    words = [sys.executable, "-X", "faulthandler", "-m", "rafka", "sql", "--run", "--state-dir", directory]
    with subprocess.Popen([*words, "-b", broker.bootstrap, *options]) as process:
        try:
            yield process
        except subprocess.TimeoutExpired:
            process.send_signal(signal.SIGABRT)  # it prints where its threads hang
            process.wait()
            raise
        finally:
            process.kill()


def warnings_of(broker, query, *options):
    result = CliRunner().invoke(command, ["sql", query, *options, "-b", broker.bootstrap])
    assert result.exit_code == 0, result.output
    return result.stderr


def marked_answer(broker, query):
    """Return the rows and the warnings of a query whose view may be marked as diverged, as its exit code must say."""
    result = CliRunner().invoke(command, ["sql", query, "--json", "-b", broker.bootstrap])
    assert result.exit_code == (3 if "may be wrong" in result.stderr else 0), result.output
    return [list(json.loads(line).values()) for line in result.stdout.splitlines()], result.stderr


def capture(broker, rows, scale=2, total_name="total"):
    """Write rows to the topic `sales` as a database source does with all defaults."""
    key_type = struct_type({"id": DataType("int32")})
    total, paid = DataType("decimal", precision=10, scale=scale), DataType("timestamp", has_zone=True)
    row_type = struct_type(
        {
            **key_type.by_name,
            total_name: total,
            "day": DataType("date"),
            "paid": paid,
            "doc": DataType("json"),
        }
    )
    encode = TopicEncoder(TopicSinkSettings(topic="sales"), "")
    with Producer(broker.bootstrap) as producer:
        for row_id, amount, document in rows:
            row = {
                "id": row_id,
                total_name: amount,
                "day": "2026-01-31",
                "paid": "2026-01-31T10:00:00Z",
                "doc": JsonText(document),
            }
            record = encode(ConnectRecord(row, {"id": row_id}, value_schema=row_type, key_schema=key_type))
            producer.send("sales", record.value, key=record.key, headers=record.headers)


@contextmanager
def runner(broker, catalog, directory, schemas=None, security=None):
    stopping = threading.Event()
    thread = threading.Thread(
        target=ViewRunner(catalog, broker.bootstrap, schemas, directory, security=security).run,
        args=[stopping],
    )
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
