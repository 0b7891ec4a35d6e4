"""Views over a running capture, whose tables are empty at first, and whose enum grows."""

import json

import pytest

import rafka.testing
from rafka.cli.cluster.upgrade_files import file_repairs
from rafka.client import Admin
from rafka.client.offsets import LATEST, TopicPartition
from rafka.sql.views.catalog import ViewCatalog
from tests.cli.command import in_process
from tests.cli.process import until
from tests.connect.postgres.server import postgres_server
from tests.connect.services import MARKS
from tests.journey.deployment import Program
from tests.sql.running_views import marked_answer, runner, sql

pytestmark = MARKS
TABLES = """
CREATE TYPE stage AS ENUM ('new', 'done');
CREATE TABLE refunds (id int PRIMARY KEY, amount numeric(8, 2), stage stage, paid timestamptz);
CREATE TABLE notes (body text)
"""
BY_DAY = (
    "SELECT paid::date::text AS day, sum(amount)::text AS amount, max(stage) AS stage FROM refunds GROUP BY 1"
)


@pytest.fixture(scope="module")
def captured(tmp_path_factory):
    folder = tmp_path_factory.mktemp("capture")
    with postgres_server(["TimeZone=Asia/Tokyo"]) as database, rafka.testing.broker() as broker:
        database.run(TABLES)
        settings = database.settings | {"type": "postgres", "tables": ["*"], "heartbeat": "500ms"}
        database.run("ALTER TABLE notes REPLICA IDENTITY FULL")
        (folder / "password").write_text(settings.pop("password"), "utf-8")
        lines = [f"source.{name} = {json.dumps(value)}" for name, value in settings.items()]
        lines += ['source.password.file = "password"', 'sink.type = "topic"']
        (folder / "capture.toml").write_text("\n".join(lines), "utf-8")
        capture = Program(folder / "capture.log", "connect", "run", "capture.toml", "-b", broker.bootstrap)
        try:
            with Admin(broker.bootstrap) as admin:
                yield database, broker, admin
        finally:
            capture.kill()


def await_columns(broker, table):
    query = ["sql", f"SELECT id FROM {table}", "-b", broker.bootstrap]
    until(lambda: in_process(*query).returncode == 0, f"the columns of {table}")


def test_a_view_of_an_empty_table_follows_its_rows_and_a_new_label(captured, tmp_path):
    database, broker, admin = captured
    await_columns(broker, "refunds")
    sql(broker, f"CREATE MATERIALIZED VIEW by_day AS {BY_DAY}")
    (end,) = admin.list_offsets({TopicPartition("refunds", 0): LATEST}).values()
    assert (end.offset, "notes" in admin.list_topics()) == (0, False)

    def is_right():
        return marked_answer(broker, "FROM by_day")[0] == list(map(list, database.run(BY_DAY)))

    with runner(broker, ViewCatalog(admin, broker.bootstrap), tmp_path):
        database.run(
            "INSERT INTO refunds VALUES (1, 0.10, 'new', '2026-02-01 01:00'), (2, 0.25, 'done', '2026-02-01')"
        )
        until(is_right, "the first rows")
        database.run("ALTER TYPE stage ADD VALUE 'archived'")
        database.run("INSERT INTO refunds VALUES (3, 1, 'archived', '2026-02-01 23:00')")
        until(is_right, "the new label")


def test_the_upgrade_check_lists_the_views_that_would_be_refused(captured, tmp_path):
    database, broker, _ = captured
    database.run("CREATE TABLE later (id int PRIMARY KEY, seconds int)")
    await_columns(broker, "later")
    queries = {
        "exact": "SELECT id, seconds // 60 AS minutes FROM later",
        "doubtful": "SELECT id, seconds / 60 AS minutes FROM later",
        "waiting": "SELECT id / 2 AS half FROM missing",
    }
    project = tmp_path / "rafka.toml"
    project.write_text(
        "".join(f'[views.{name}]\nquery = "{query}"\n' for name, query in queries.items()), "utf-8"
    )
    (repair,) = file_repairs(project, broker.bootstrap)
    assert ":4: the view doubtful is refused: `" in repair
    assert "write `a // b`" in repair
