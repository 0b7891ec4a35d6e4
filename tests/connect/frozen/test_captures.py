"""Captured keys and values keep the bytes that release 0.5.0 gave them, on which partitions and compaction rely."""

import json
from pathlib import Path

import pytest

from rafka.connect.connectors.mysql.source import MysqlSource
from rafka.connect.testing import SourceHarness
from tests.connect.frozen.captures import captured
from tests.connect.mysql.server import mysql_process
from tests.connect.postgres.server import postgres_server
from tests.connect.services import MARKS

pytestmark = MARKS


@pytest.fixture(scope="module", params=["postgres", "mariadb"])
def system(request):
    with postgres_server() if request.param == "postgres" else mysql_process("mariadb") as database:
        yield request.param, database


@pytest.mark.parametrize("form", ["rows", "debezium"])
def test_keys_and_values_are_unchanged(system, form):
    name, database = system

    def harness_of(*tables):
        if name == "postgres":
            return database.source(*tables, pipeline=form, format=form)
        return SourceHarness(MysqlSource, database.reading(*tables, format=form), form)

    records = captured(database, form, harness_of, is_postgres=name == "postgres")
    frozen = Path(__file__).with_name(f"{name}-{form}.jsonl").read_text("utf-8").splitlines()
    assert records == list(map(json.loads, frozen))
