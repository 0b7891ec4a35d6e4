"""Each sink that stores its offsets writes the missing records again if its destination goes back while it runs."""

import json
import shutil
import sqlite3
from contextlib import closing

import pytest
import redis

from rafka.connect.connectors.files.sink import FileSink
from rafka.connect.connectors.iceberg.sink import IcebergSink
from rafka.connect.connectors.messaging.redis_streams import RedisSink
from rafka.connect.connectors.s3.sink import S3Sink
from rafka.connect.connectors.sqlite.sink import SqliteSink
from rafka.connect.testing import SinkHarness
from tests.connect.bridges import servers
from tests.connect.iceberg import lake
from tests.connect.services import MARKS
from tests.connect.support import unique

COUNT = 4


@pytest.fixture(params=["busy", "idle"])
def write_across_restore(request, monkeypatch):
    """A function that writes COUNT numbers one by one, with a backup after the first and a restore later."""
    is_idle = request.param == "idle"
    monkeypatch.setattr("rafka.connect.worker.loops.DESTINATION_EVERY_S", 0 if is_idle else 3600)

    def write(kind, settings, back_up, restore):
        actions = {1: back_up, COUNT if is_idle else 2: restore}
        writes = []

        def step(name):
            if name == "between a write and its commit":
                writes.append(name)
                actions.get(len(writes), lambda: None)()

        harness = SinkHarness(kind, settings)
        harness.input.poll_records = 1
        harness.input.step = step
        harness.write({"n": number} for number in range(COUNT))

    return write


def folder_backup(folder):
    backup = folder.with_name("backup")

    def restore():
        shutil.copytree(backup, folder, dirs_exist_ok=True)

    return lambda: shutil.copytree(folder, backup), restore


def test_sqlite(write_across_restore, tmp_path):
    with closing(sqlite3.connect(tmp_path / "live")) as live, closing(sqlite3.connect(":memory:")) as backup:
        settings = {"path": str(tmp_path / "live")}
        write_across_restore(SqliteSink, settings, lambda: live.backup(backup), lambda: backup.backup(live))
        assert [number for (number,) in live.execute("SELECT n FROM records")] == list(range(COUNT))


def test_a_file(write_across_restore, tmp_path):
    path = tmp_path / "live" / "numbers.jsonl"
    write_across_restore(FileSink, {"path": str(path)}, *folder_backup(path.parent))
    assert [json.loads(line)["n"] for line in path.read_text("utf-8").splitlines()] == list(range(COUNT))


def test_iceberg(write_across_restore, tmp_path):
    settings = lake.in_folder(tmp_path / "live")
    write_across_restore(IcebergSink, settings, *folder_backup(tmp_path / "live"))
    assert lake.numbers(settings) == list(range(COUNT))


class TestServers:
    pytestmark = MARKS

    def test_redis(self, write_across_restore):
        with (
            servers.redis_server() as service,
            redis.Redis(port=service.port, password=servers.PASSWORD) as client,
        ):
            write_across_restore(RedisSink, service.settings | {"stream": "s"}, lambda: None, client.flushall)
            assert [int(fields[b"n"]) for _, fields in client.xrange("s")] == list(range(COUNT))

    def test_s3(self, write_across_restore, s3):
        settings = s3.settings | {"prefix": unique(), "every": "0s", "format": "jsonl"}
        store = servers.store_of(settings)
        backup = {}

        def objects():
            return {
                entry["path"]: bytes(store.get(entry["path"]).bytes()) for entry in store.list().collect()
            }

        def restore():
            store.delete(list(objects()))
            for path, content in backup.items():
                store.put(path, content)

        write_across_restore(S3Sink, settings, lambda: backup.update(objects()), restore)
        files = [content for path, content in objects().items() if not path.startswith("_")]
        assert sorted(json.loads(content)["n"] for content in files) == list(range(COUNT))
