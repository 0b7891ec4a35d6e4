"""RAFKA_COMPATIBILITY=0.1.0 changes defaults, and never a setting that the user has given."""

from pathlib import Path

import pytest

from rafka.cli.settings.sources import read_settings
from rafka.cli.sql.command import schema_readers
from rafka.connect.pipeline.file import parse_pipeline
from rafka.sql.columns import ValueShape
from rafka.streams import Application, TestDriver, stream

TOPIC = 'type = "topic", topic = "t"'
S3 = 'type = "s3", bucket = "lake", endpoint = "http://127.0.0.1:1", access_key = "a", secret_key.env = "KEY"'
DATABASE = 'database = "shop", user = "rafka"'


@pytest.fixture
def by_release(monkeypatch):
    """Return a function that gives the results of its argument with the defaults of 0.1.0 and of 0.2.0."""

    def result(release, read):
        monkeypatch.setenv("RAFKA_COMPATIBILITY", release)
        return read()

    monkeypatch.setenv("KEY", "secret")
    return lambda read: [result("0.1.0", read), result("0.2.0", read)]


def task_of(source, sink, more=""):
    return parse_pipeline(Path("p.toml"), f"source = {{ {source} }}\nsink = {{ {sink} }}\n{more}").tasks[0]


@pytest.mark.parametrize(
    ("source", "sink", "setting", "values"),
    [
        ('type = "file", path = "in.csv"', TOPIC, "read_unfinished", [True, False]),
        ('type = "file", path = "in.csv", read_unfinished = false', TOPIC, "read_unfinished", [False, False]),
        (
            'type = "rabbitmq", queue = "q", user = "u", password.env = "KEY"',
            TOPIC,
            "start",
            ["latest", "earliest"],
        ),
        (S3, TOPIC, "folder_columns", [False, True]),
        (TOPIC, S3, "rename_folders", [False, True]),
        (TOPIC, 'type = "sqlite", path = "out.db"', "rounding", ["allow", "refuse"]),
        (TOPIC, f'type = "postgres", {DATABASE}', "rounding", ["allow", "refuse"]),
        (TOPIC, f'type = "mysql", {DATABASE}', "rounding", ["allow", "refuse"]),
    ],
)
def test_the_defaults_of_connectors(by_release, source, sink, setting, values):
    assert by_release(lambda: getattr(task_of(source, sink).settings, setting)) == values


def test_debeziums_times_stay_numbers(by_release):
    source = f'{TOPIC}, format = "registry", registry.url = "http://127.0.0.1:1"'
    unwrap = 'transform = [{ type = "unwrap" }]'
    tasks = by_release(lambda: task_of(source, 'type = "topic", topic = "out"', unwrap))
    assert [task.reads.decode_connect_types for task in tasks] == [False, True]
    assert [task.transforms[0].decode_connect_types for task in tasks] == [False, True]


def test_windows_stay_open_while_the_input_pauses(by_release):
    applications = by_release(lambda: Application(stream("in").to("out"), "127.0.0.1:1", name="app"))
    assert [application._settings[1].quiet_ms for application in applications] == [0, 60_000]


def test_queries_read_bytes_and_times_as_text(by_release):
    assert by_release(lambda: schema_readers("http://127.0.0.1:1", None, ())._as_text) == [
        ("bytes", "times"),
        (),
    ]


def test_a_broker_unpacks_large_records_unless_its_limit_is_set(by_release):
    limit = "batch.unpack.max.bytes"
    assert by_release(lambda: read_settings([], [], print)) == [{limit: "268435456"}, {}]
    assert by_release(lambda: read_settings([], [(limit, "1")], print)) == [{limit: "1"}] * 2


def test_a_field_with_scalars_of_several_types_is_json(by_release):
    def column_type():
        shape = ValueShape()
        shape.add({"code": 1})
        shape.add({"code": "a"})
        return shape.fields["code"].sql()

    assert by_release(column_type) == ["JSON", "VARCHAR"]


def last_value(records):
    driver = TestDriver(records.to("out"))
    for _ in range(2):
        driver.send("in", {"n": 1}, key="k")
    return driver.read("out")[-1][1]


def test_a_value_that_a_filter_has_changed_in_place_is_written_as_changed(by_release):
    def marked():
        return stream("in").filter(lambda value: value.setdefault("seen", True))

    expected = [{"n": 1, "seen": True}, {"n": 1}]
    assert by_release(lambda: last_value(marked())) == expected
    assert by_release(lambda: last_value(marked().repartition())) == expected


def test_a_processor_stores_only_what_it_assigns(by_release):
    def count(key, value, context):
        if key not in context.state:
            context.state[key] = []
        context.state[key].append(value)
        yield key, len(context.state[key])

    assert by_release(lambda: last_value(stream("in").process(count))) == [0, 2]
