"""A new pipeline that archives a staging table of PostgreSQL, which is then truncated."""

import os
from pathlib import Path

import psycopg

PIPELINE = """
[source]
type = "postgres"
port = {port}
database = "postgres"
user = "{user}"
password.env = "PASSWORD"
tables = ["staging"]

[sink]
type = "topic"
topic = "archive"
"""


def main(user):
    access = user.database
    os.environ["PGPASSWORD"] = os.environ["PASSWORD"] = access["password"]
    Path("archive.toml").write_text(PIPELINE.format(**access), "utf-8")
    address = "host=127.0.0.1 port={port} user={user} dbname=postgres".format(**access)
    with user.broker(), psycopg.connect(address, autocommit=True) as database:
        database.execute(
            "CREATE TABLE staging (id int PRIMARY KEY, rate numeric, placed timestamptz, tags text[])"
        )
        database.execute(
            "INSERT INTO staging VALUES (1, 1.5, '2026-01-31 10:00Z', '{a}'), (2, 0.333, NULL, NULL)"
        )
        with user.running("connect run archive.toml"):
            user.until(lambda: len(user.records("archive")) == 2)
            user.note("the snapshot", records=user.records("archive"))
            user.note("a query", lines=user.prepare("sql --json", "SELECT rate FROM archive").splitlines())
            database.execute("TRUNCATE staging")
            database.execute("INSERT INTO staging (id) VALUES (3)")
            user.until(lambda: any('{"id":3}' in record for record in user.records("archive")))
        user.note("after TRUNCATE", records=sorted(user.records("archive")[2:]))
