"""A database's large rows pass by default, as far as `max_record` and an existing topic allow."""

import pytest

from rafka.client import Admin
from rafka.connect import FatalError
from tests.connect.pipeline_files import parsed
from tests.connect.sqlite_file import Sqlite
from tests.connect.support import committed, drain, unique

SOURCE = 'source = { type = "sqlite", path = "a.db", table = "t", follow = false, batch_rows = 1 }\n'


@pytest.fixture
def original(tmp_path):
    database = Sqlite(tmp_path / "a.db")
    database.run("CREATE TABLE t AS SELECT 'a' AS body UNION ALL SELECT hex(randomblob(1000000))")
    return database


def test_a_large_row_is_refused_by_a_setting_and_passes_without_it(broker, tmp_path, original):
    text = SOURCE + 'sink = { type = "sqlite", path = "b.db" }'
    with pytest.raises(FatalError, match=r"more than max_record .* raise it"):
        drain(broker, parsed(f'max_record = "1MB"\n{text}', tmp_path).tasks[0])
    for task in parsed(text, tmp_path).tasks:
        drain(broker, task)
    assert Sqlite(tmp_path / "b.db").run("SELECT * FROM t") == original.run("SELECT * FROM t")


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.usefixtures("original")
def test_a_new_topic_takes_a_large_row_and_an_existing_one_names_its_limit(broker, tmp_path, exists):
    topic = unique()
    (task,) = parsed(
        f'name = "{topic}"\n{SOURCE}sink = {{ type = "topic", topic = "{topic}" }}', tmp_path
    ).tasks
    if exists:
        broker.create_topic(topic, retention_ms=-1)
        with pytest.raises(FatalError, match=f"rafka topic config {topic} --set max.message.bytes="):
            drain(broker, task)
        with Admin(broker.bootstrap) as admin:
            admin.alter_configs(topic, {"max.message.bytes": "3000000"})
    drain(broker, task)
    assert [len(record.value) > 2_000_000 for record in committed(broker, topic)] == [False, True]
