"""A producer and sinks whose records cannot be stored as they are."""

import sqlite3
from contextlib import closing
from pathlib import Path

from rafka.client import ClientError, Producer


def copy_to_sqlite(user, step, topic, columns):
    Path(f"{topic}.toml").write_text(
        f'source = {{ type = "topic", topic = "{topic}" }}\nsink = {{ type = "sqlite", path = "copy.db" }}',
        "utf-8",
    )
    with closing(sqlite3.connect("copy.db")) as database:
        database.execute(f"CREATE TABLE {topic} ({columns})")
        with user.running(f"connect run {topic}.toml --once") as process:
            user.note(step, exit=process.wait(), rows=database.execute(f"SELECT * FROM {topic}").fetchall())


def copy_to_csv(user, step, topic):
    Path(f"{topic}.toml").write_text(
        f'source = {{ type = "topic", topic = "{topic}" }}\nsink = {{ type = "file", path = "{topic}.csv" }}',
        "utf-8",
    )
    with user.running(f"connect run {topic}.toml --once") as process:
        user.note(step, exit=process.wait(), lines=Path(f"{topic}.csv").read_text("utf-8-sig").splitlines())


def main(user):
    with user.broker() as broker:
        user.prepare("topic create small --config max.message.bytes=100")
        has_raised = False
        try:
            with Producer(broker.bootstrap) as producer:
                producer.enqueue("small", bytes(range(256)))
                producer.flush()
        except ClientError:
            has_raised = True
        user.note("a flush after a refused record", has_raised=has_raised)

        for row in (b'{"shop":1,"id":7}', b'{"shop":2,"id":7}'):
            broker.produce("orders", row, key=row)
        copy_to_sqlite(user, "two keys with one primary key", "orders", "id INTEGER PRIMARY KEY")

        for note in (b'{"note":" - item"}', b'{"note":"=1+1"}', b'{"note":"a;=3+3"}'):
            broker.produce("notes", note)
        copy_to_csv(user, "formulas in CSV cells", "notes")
