"""The topics to which a pipeline writes the rows of tables keep those rows."""

import json
import sqlite3
from contextlib import closing

import pytest

import rafka.testing
from rafka.client import Admin
from rafka.connect import FatalError
from rafka.connect.pipeline.file import parse_pipeline
from tests.cli.command import in_process
from tests.connect.services import wait_until
from tests.connect.support import committed, drain

CAPTURE = 'source = { type = "sqlite", path = "shop.db", table = "orders", follow = false%s }\n'
UPDATES = CAPTURE % ', cursor = "version"'
TO_ROWS = 'sink = { type = "topic", topic = "rows"%s }\n'
COMPACTED, LASTING, EXPIRING = "compacted", "lasting", "expiring"


@pytest.fixture
def broker():
    with rafka.testing.broker() as running:
        yield running


@pytest.fixture
def folder(tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        database.executescript(
            "CREATE TABLE orders (id int PRIMARY KEY, version int, city text);"
            "INSERT INTO orders VALUES (1, 1, 'Oslo'), (2, 2, 'Oslo')"
        )
    return tmp_path


def run(broker, folder, text):
    for task in parse_pipeline(folder / "load.toml", text).tasks:
        drain(broker, task)


def cleanup_of(broker, topic):
    with Admin(broker.bootstrap) as admin:
        configs = admin.describe_configs(topic)
    if configs["cleanup.policy"].value == "compact":
        return COMPACTED
    return LASTING if configs["retention.ms"].value == "-1" else EXPIRING


@pytest.mark.parametrize(
    ("text", "topic", "cleanup"),
    [
        (UPDATES + TO_ROWS % "", "rows", COMPACTED),
        (UPDATES + TO_ROWS % ", compact = false", "rows", EXPIRING),
        (CAPTURE % "" + TO_ROWS % "", "rows", LASTING),
        (
            UPDATES + TO_ROWS % "" + 'transform = [{type = "key", field = "city", old_rows = "keep"}]',
            "rows",
            LASTING,
        ),
        (UPDATES + 'sink = { type = "sqlite", path = "copy.db" }', "connect-load-records", LASTING),
    ],
    ids=["updates", "consent", "inserts", "shared keys", "link"],
)
def test_a_captured_table_outlives_the_default_retention(broker, folder, text, topic, cleanup):
    run(broker, folder, text)
    assert cleanup_of(broker, topic) == cleanup
    broker.produce("events", "expires")
    broker.advance(days=8)
    wait_until(lambda: not committed(broker, "events"))
    if cleanup != EXPIRING:
        assert [json.loads(record.value)["id"] for record in committed(broker, topic)] == [1, 2]


@pytest.mark.parametrize(
    ("inputs", "cleanup"),
    [
        (["people"], COMPACTED),
        (["clicks"], EXPIRING),
        (["people", "pets"], LASTING),
        (["people", "clicks"], LASTING),
    ],
)
def test_a_copy_is_compacted_only_if_that_loses_nothing(broker, folder, inputs, cleanup):
    for topic in inputs:
        broker.create_topic(topic, cleanup_policy="delete" if topic == "clicks" else "compact")
        broker.produce(topic, ("1", topic))
    run(broker, folder, f'source = {{ type = "topic", topic = {json.dumps(inputs)} }}\n' + TO_ROWS % "")
    assert cleanup_of(broker, "rows") == cleanup


def test_a_new_capture_refuses_a_topic_that_expires(broker, folder):
    broker.create_topic("rows")
    for _ in range(2):
        with pytest.raises(FatalError, match=r"`rafka topic config rows --set retention\.ms=-1`"):
            run(broker, folder, UPDATES + TO_ROWS % "")
    assert not committed(broker, "rows")
    run(broker, folder, UPDATES + TO_ROWS % ", compact = false")
    assert len(committed(broker, "rows")) == 2


def test_a_running_capture_goes_on_and_health_fails_until_the_repair(broker, folder):
    def command(*words):
        return in_process(*words, "-b", broker.bootstrap)

    run(broker, folder, UPDATES + TO_ROWS % ", compact = false")
    with closing(sqlite3.connect(folder / "shop.db")) as database:
        database.executescript("INSERT INTO orders VALUES (3, 3, 'Bern')")
    (folder / "load.toml").write_text(UPDATES + TO_ROWS % "", "utf-8")
    assert command("connect", "run", str(folder / "load.toml")).returncode == 0
    wait_until(lambda: len(committed(broker, "rows")) == 3)
    health = command("health")
    assert health.returncode == 1
    assert command("health", "--no-strict").returncode == 0
    repair = health.stdout.split("`")[1].split()
    assert command(*repair[1:]).returncode == 0
    assert command("health").returncode == 0
