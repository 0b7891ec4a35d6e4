"""Pipelines that load a CSV file into a topic and into SQLite."""

import sqlite3
from contextlib import closing
from pathlib import Path

CSV = 'id,name,total,placed\r\n1,"Müller, Ann",9.50,2026-01-31\r\n007,,1e3,\r\n'
SINKS = {"topic": 'topic = "orders"', "sqlite": 'path = "shop.db", table = "orders"'}


def main(user):
    Path("orders.csv").write_bytes(CSV.encode("utf-8-sig"))
    with user.broker():
        for kind, settings in SINKS.items():
            pipeline = (
                f'source = {{ type = "file", path = "orders.csv" }}\nsink = {{ type = "{kind}", {settings} }}'
            )
            Path(f"{kind}.toml").write_text(pipeline, "utf-8")
            with user.running(f"connect run {kind}.toml") as process:
                user.note(f"the pipeline to {kind}", exit=process.wait())
        user.note("the topic", records=user.records("orders"))
    with closing(sqlite3.connect("shop.db")) as database:
        columns = database.execute("SELECT name, type, pk FROM pragma_table_info('orders')").fetchall()
        user.note("the table", columns=columns, rows=database.execute("SELECT * FROM orders").fetchall())
