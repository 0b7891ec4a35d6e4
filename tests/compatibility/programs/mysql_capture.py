"""A pipeline whose MySQL user may have three connections."""

import os
from pathlib import Path

import pymysql

PIPELINE = """
[source]
type = "mysql"
port = {port}
database = "shop"
user = "limited"
password.env = "PASSWORD"
tables = ["orders"]

[sink]
type = "topic"
topic = "orders"
"""


def main(user):
    os.environ["PASSWORD"] = "password"
    Path("orders.toml").write_text(PIPELINE.format(**user.database), "utf-8")
    with pymysql.connect(unix_socket=user.database["socket"], user="root", autocommit=True) as database:
        database.query("CREATE USER limited IDENTIFIED BY 'password' WITH MAX_USER_CONNECTIONS 3")
        database.query("GRANT SELECT, LOCK TABLES, REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO limited")
        database.query(
            "CREATE TABLE shop.orders (id INT PRIMARY KEY, total DECIMAL(9, 2), placed DATETIME(2))"
        )
        database.query("INSERT INTO shop.orders VALUES (1, 9.5, '2026-01-31 10:00:00.12')")
    with user.broker(), user.running("connect run orders.toml") as process:
        user.until(lambda: user.records("orders") or process.poll() is not None)
        user.note("the snapshot", exit=process.poll() or 0, records=user.records("orders"))
