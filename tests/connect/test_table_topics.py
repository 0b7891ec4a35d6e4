"""The topics to which a pipeline writes the rows of tables keep those rows."""

import json
import sqlite3
from contextlib import closing

import pytest

import rafka.testing
from rafka.client import Admin, NotAuthorized
from rafka.connect import FatalError
from rafka.connect.pipeline.file import parse_pipeline
from tests.cli.command import in_process
from tests.connect.services import wait_until
from tests.connect.support import committed, drain

CAPTURE = 'source = { type = "sqlite", path = "shop.db", table = "orders", follow = false%s }\n'
UPDATES = CAPTURE % ', cursor = "version"'
TO_ROWS = 'sink = { type = "topic", topic = "rows"%s }\n'
COMPACTED, LASTING, EXPIRING = "compacted", "lasting", "expiring"
OPEN_ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}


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


@pytest.mark.parametrize(
    ("policy", "is_reported", "setting", "cleanup"),
    [
        ("compact", True, "", COMPACTED),
        ("delete", True, "", EXPIRING),
        ("compact,delete", True, "", LASTING),
        ("compact", False, "", LASTING),
        ("compact", False, ", compact = false", EXPIRING),
    ],
)
def test_a_copy_expires_only_if_its_input_with_hidden_settings_is_known_to_have_events(
    folder, monkeypatch, policy, is_reported, setting, cleanup
):
    if not is_reported:  # as by Kafka
        monkeypatch.setattr("rafka.core.metadata.topics.descriptions._add_protections", lambda *_: None)
    with rafka.testing.broker(settings=OPEN_ACLS) as broker:
        broker.create_topic("people", cleanup_policy=policy)
        broker.produce("people", ("1", "Ada"))
        acl = "acl", "add", "--for", "*", "read", "people"
        assert in_process(*acl, "-b", broker.bootstrap).returncode == 0
        with Admin(broker.bootstrap) as admin, pytest.raises(NotAuthorized):
            admin.describe_configs("people")
        run(broker, folder, 'source = { type = "topic", topic = "people" }\n' + TO_ROWS % setting)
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


def test_health_names_a_way_to_the_expired_rows_of_a_table_without_a_key(broker, folder):
    def command(*words):
        return in_process(*words, "-b", broker.bootstrap)

    with closing(sqlite3.connect(folder / "shop.db")) as database:
        database.executescript("CREATE TABLE visits (city text); INSERT INTO visits VALUES ('Oslo')")
    text = (CAPTURE % "").replace("orders", "visits") + TO_ROWS % ""
    (folder / "load.toml").write_text(text, "utf-8")
    assert command("connect", "run", str(folder / "load.toml")).returncode == 0
    assert command("topic", "config", "rows", "--set", "retention.ms=86400000").returncode == 0
    advice = (
        "`rafka rebuild load` if their table has a key, or else give the pipeline a new name and a new output"
    )
    assert advice in " ".join(command("health").stdout.split())
    (folder / "again.toml").write_text(text.replace('"rows"', '"all-rows"'), "utf-8")
    assert command("connect", "run", str(folder / "again.toml")).returncode == 0
    assert len(committed(broker, "all-rows")) == 1


def test_the_link_of_one_table_is_compacted_until_its_keys_stop_identifying_rows(broker, folder):
    text = UPDATES + 'sink = { type = "sqlite", path = "copy.db" }\n'
    run(broker, folder, text)
    for version in range(3, 6):
        with closing(sqlite3.connect(folder / "shop.db")) as database:
            database.executescript(f"UPDATE orders SET version = {version} WHERE id = 1")
        run(broker, folder, text)
    for _ in range(2):
        broker.advance(days=8)
    kept = [json.loads(record.value)["version"] for record in committed(broker, "connect-load-records")]
    assert kept == [2, 5]

    with closing(sqlite3.connect(folder / "shop.db")) as database:
        database.executescript("UPDATE orders SET version = 6 WHERE id = 1")
    run(broker, folder, text + 'transform = [{ type = "route", topic = "{city}", old_rows = "keep" }]')
    with Admin(broker.bootstrap) as admin:
        assert admin.describe_configs("connect-load-records")["cleanup.policy"].value == "delete"
