"""An application writes to PostgreSQL, and reads its write from a view. The database is the judge."""

import json

import pytest

import rafka.testing
from rafka.client import Admin, View, ViewNotReadable
from rafka.client.view_reader.waiting import WriteWait
from rafka.sql.views.catalog import ViewCatalog
from tests.cli.command import in_process
from tests.cli.process import until
from tests.connect.postgres.server import postgres_server
from tests.connect.services import MARKS
from tests.journey.deployment import Program
from tests.sql.running_views import runner, sql

pytestmark = MARKS
OWNER = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
BALANCES = "SELECT tenant, sum(credit) AS balance FROM {} GROUP BY tenant"


def test_a_view_includes_a_commit_after_a_wait_for_its_position_and_is_refused_once_it_fails(
    tmp_path, monkeypatch
):
    def wait_before_the_lineage(topology, codecs, survey, survey_again):
        return WriteWait(topology, codecs, survey._replace(captures={}), survey_again)

    # A capture reports its lineage only after its first records, so a first survey may lack it.
    monkeypatch.setattr("rafka.client.view_reader.reader.WriteWait", wait_before_the_lineage)
    with (
        postgres_server(()) as database,
        rafka.testing.broker() as broker,
        Admin(broker.bootstrap) as admin,
    ):
        database.run(
            "CREATE TABLE wallets (id int PRIMARY KEY, tenant int, credit numeric(8, 2), owner uuid)"
        )
        database.run(f"INSERT INTO wallets VALUES (0, 1, 100, '{OWNER}')")
        settings = database.settings | {"type": "postgres", "tables": ["wallets"], "heartbeat": "500ms"}
        (tmp_path / "password").write_text(settings.pop("password"), "utf-8")
        lines = [f"source.{name} = {json.dumps(value)}" for name, value in settings.items()]
        lines += ['source.password.file = "password"', 'sink.type = "topic"']
        (tmp_path / "capture.toml").write_text("\n".join(lines), "utf-8")
        capture = Program(tmp_path / "capture.log", "connect", "run", "capture.toml", "-b", broker.bootstrap)
        try:
            until(lambda: in_process("sql", "FROM wallets", "-b", broker.bootstrap).stdout, "the snapshot")
            sql(broker, f"CREATE MATERIALIZED VIEW balances AS {BALANCES.format('latest(wallets)')}")
            with (
                runner(broker, ViewCatalog(admin, broker.bootstrap), tmp_path),
                View(broker.bootstrap, "balances") as view,
            ):
                for row_id in range(1, 5):
                    database.run(f"INSERT INTO wallets VALUES ({row_id}, 1, {row_id}.25)")
                    ((position,),) = database.run("SELECT pg_current_wal_lsn()::text")
                    view.wait_for(position, 120)
                    assert [tuple(view.get(1).row.values())] == database.run(BALANCES.format("wallets"))

                sql(broker, "CREATE MATERIALIZED VIEW owners AS SELECT id, owner FROM wallets")
                with View(broker.bootstrap, "owners", allow_stale=True) as owners:
                    until(lambda: owners.find().total == 5, "all wallets have owners")
                    for spelling in (OWNER, OWNER.upper(), OWNER.replace("-", "")):
                        assert owners.find({"owner": spelling}).rows == [{"id": 0, "owner": OWNER}]

                database.run("ALTER TABLE wallets RENAME credit TO amount")
                database.run("UPDATE wallets SET amount = 0")
                ((position,),) = database.run("SELECT pg_current_wal_lsn()::text")
                with pytest.raises(ViewNotReadable, match=r"the view balances has failed: .*credit"):
                    view.wait_for(position, 120)
                with pytest.raises(ViewNotReadable):
                    view.get(1)
        finally:
            capture.kill()
