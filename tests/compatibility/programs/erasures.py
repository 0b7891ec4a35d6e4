"""A privacy officer's scripts, which read the exit code of `rafka erase` and its field `done`."""

import json
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

PIPELINES = {
    "replica": 'source = { type = "topic", topic = "people" }\nsink = { type = "sqlite", path = "copy.db", table = "t" }',
    "cleaner": 'source = { type = "topic", topic = "raw" }\nsink = { type = "topic", topic = "clean" }',
}


def erase(user, step, line):
    result = user.run(f"erase {line} --json")
    user.note(step, exit=result.exit_code, done=json.loads(result.stdout)["done"])


def copied_ids():
    with (
        suppress(sqlite3.OperationalError),
        closing(sqlite3.connect("file:copy.db?mode=ro", uri=True)) as database,
    ):
        return database.execute("SELECT id FROM t").fetchall()
    return []


def has_registered(user):
    """Whether the lineage shows both pipelines as running, or the version has no lineage."""
    result = user.run("lineage --json")
    return result.exit_code == 2 or result.stdout.count('"running"') >= len(PIPELINES)


def erase_below_pipelines(user, broker):
    for name, pipeline in PIPELINES.items():
        Path(f"{name}.toml").write_text(pipeline, "utf-8")
    for key, value in ((b'{"id":1}', b'{"id":1}'), (b'{"id":1}', None), (b'{"id":2}', b'{"id":2}')):
        broker.produce("people", value, key=key)
    user.prepare("produce raw --key ann {}")
    with user.running("connect run replica.toml cleaner.toml"):
        user.until(lambda: copied_ids() == [(2,)] and user.records("clean") and has_registered(user))
        erase(user, "a tombstone has removed the row of a SQL sink", """people --key '{"id":1}'""")
        erase(user, "a SQL sink still has the row", """people --key '{"id":2}'""")
        erase(user, "a pipeline's input, before its output", "raw --key ann")
        erase(user, "the pipeline's output", "clean --key ann")


def main(user):
    Path("store").mkdir()
    with user.broker({"remote.storage.url": str(Path("store").resolve())}) as broker:
        for key in ('{"id":7}', '{"id":"7"}', '{"id":7,"sub":null}', '{"id":8}'):
            user.prepare("produce visits --key", key, "here")
        erase(user, "a JSON key", """visits --key '{"id":7}'""")
        user.note("the keys that remain", records=user.records("visits"))

        erase_below_pipelines(user, broker)

        user.prepare("produce sales --key ann", '{"who":"ann"}')
        user.prepare("sql", "CREATE MATERIALIZED VIEW counts AS SELECT who, count(*) FROM sales GROUP BY ALL")
        with user.running("sql --run"):
            user.until(lambda: user.records("counts"))
        user.run("erase sales --key ann --wait 0s")
        user.until(
            lambda: (
                '"pending"' not in user.run("erase sales --status --json").stdout.partition("view counts")[0]
            )
        )
        erase(user, "a stopped view still counts the person", "sales --status")

        user.prepare("backup enable --every 1s")
        user.prepare("backup status --wait 60")
        erase(user, "with a backup", """visits --key '{"id":8}'""")
        erase(user, "the status with a backup", "visits --status --wait 60s")
