"""A database on another machine is verified unless the file says otherwise, against real servers."""

import os

import pytest

from rafka.connect import RetriableError, SettingError
from rafka.connect.connectors.iceberg.sink import IcebergSink
from rafka.connect.connectors.mysql.connection import MysqlAccess
from rafka.connect.testing import SinkHarness
from tests.connect.bridges.servers import certify
from tests.connect.mysql.server import mysql_process
from tests.connect.postgres.server import postgres_server
from tests.connect.services import DISGUISED_LOOPBACK, MARKS, wait_until
from tests.connect.upserts import harness_of, row, rows
from tests.privileges import root_privileges

pytestmark = MARKS
ADVICE = 'CA in sslrootcert, or trust the network with sslmode = "prefer"'


@pytest.fixture(scope="module")
def postgres():
    with postgres_server() as database:
        yield database


def assert_needs_consent(database):
    table = database.table()
    with pytest.raises(RetriableError, match=ADVICE):
        harness_of(database, table, host=DISGUISED_LOOPBACK).write([row(1, n=1)], timeout_s=0)
    harness_of(database, table, host=DISGUISED_LOOPBACK, sslmode="prefer").write([row(2, n=2)])
    assert list(rows(database, table)) == [(2, 2)]


def test_postgres_without_tls_and_with_an_unknown_certificate(postgres):
    assert_needs_consent(postgres)
    files = certify(postgres.service.folder)
    files["key_file"].chmod(0o600)
    with root_privileges():
        os.chown(files["key_file"], postgres.service.folder.stat().st_uid, -1)
    for name, path in (
        ("ssl_cert_file", files["cert_file"]),
        ("ssl_key_file", files["key_file"]),
        ("ssl", "on"),
    ):
        postgres.run(f"ALTER SYSTEM SET {name} = '{path}'")
    postgres.run("SELECT pg_reload_conf()")
    wait_until(lambda: postgres.run("SHOW ssl") == [("on",)])
    assert_needs_consent(postgres)
    harness_of(postgres, table := postgres.table(), sslrootcert=files["ca_file"]).write([row(1, n=1)])
    assert rows(postgres, table) == [(1, 1)]
    with pytest.raises(RetriableError, match="does not match host name"):
        harness_of(postgres, table, host="localhost", sslrootcert=files["ca_file"]).write([], timeout_s=0)


def test_mysql_with_its_own_certificate():
    with mysql_process("mysql") as database:
        assert_needs_consent(database)


def test_mysql_refuses_an_authority_that_it_would_not_use():
    with pytest.raises(SettingError, match="checks no certificate"):
        MysqlAccess(database="shop", user="ann", sslmode="require", sslrootcert="ca.pem")


def test_an_iceberg_catalog_in_postgres(postgres, tmp_path, monkeypatch):
    monkeypatch.setenv("PGPASSWORD", postgres.settings["password"])
    url = f"postgresql://rafka@{DISGUISED_LOOPBACK}:{postgres.service.port}/postgres"
    settings = {"table": "shop.events", "folder": str(tmp_path)}
    with pytest.raises(RetriableError, match=r"trust the network with \?sslmode=prefer"):
        SinkHarness(IcebergSink, settings | {"catalog": url}).write([], timeout_s=0)
    SinkHarness(IcebergSink, settings | {"catalog": f"{url}?sslmode=prefer"}).write([], timeout_s=0)
    assert postgres.run("SELECT count(*) FROM iceberg_tables")
