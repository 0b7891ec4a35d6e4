"""A program stops before it skips deleted input or repeats its output, until somebody accepts that."""

import json

import pytest

import rafka.testing
from rafka.client import Admin
from rafka.client.reports.lineage.divergence import (
    ProgramDivergence,
    mark_diverged,
    read_continuity,
)
from rafka.connect import ConnectRecord, SourceBatch, SourceConnector
from rafka.core.errors import RafkaError
from rafka.sql.views.catalog import ViewCatalog
from rafka.streams import Application, stream
from tests.connect.services import wait_until
from tests.connect.support import committed, values
from tests.continuity.marks import command
from tests.sql.running_views import runner

COPY = 'source = { type = "topic", topic = "payments" }\nsink = { type = "topic", topic = "copy" }\n'


@pytest.fixture
def broker():
    with rafka.testing.broker() as running:
        running.produce("payments", '{"n": 1}')
        yield running


@pytest.fixture
def catalog(broker):
    with Admin(broker.bootstrap) as admin:
        yield ViewCatalog(admin, broker.bootstrap)


def run(broker, folder, text, *words, code=0, name="copy"):
    path = folder / f"{name}.toml"
    path.write_text(text, "utf-8")
    return command(broker, "connect", "run", path, "--once", *words, code=code)


def lose_the_second_payment(broker):
    broker.produce("payments", '{"n": 2}', '{"n": 3}')
    command(broker, "topic", "trim", "payments", "--keep", 1)


def copied(broker):
    return [row["n"] for row in values(committed(broker, "copy"))]


def test_a_pipeline_stops_at_a_gap_until_it_is_accepted(broker, tmp_path):
    run(broker, tmp_path, COPY)
    lose_the_second_payment(broker)
    assert "offsets 1 to 1 of payments-0" in run(broker, tmp_path, COPY, code=1)
    assert copied(broker) == [1]
    assert "has diverged" in command(broker, "health", code=1)
    command(broker, "health", "--no-strict")
    command(broker, "health", "--wait", 1)
    command(broker, "lineage", "--accept", "copy")
    run(broker, tmp_path, COPY)
    wait_until(lambda: copied(broker) == [1, 3])
    command(broker, "health")


def test_a_pipeline_skips_a_gap_if_its_file_says_so(broker, tmp_path):
    run(broker, tmp_path, COPY)
    lose_the_second_payment(broker)
    run(broker, tmp_path, COPY + 'gaps = "skip"')
    wait_until(lambda: copied(broker) == [1, 3])
    command(broker, "health", "--strict")


@pytest.mark.parametrize(("kind", "code"), [("gap", 1), ("possible gap", 0), ("possible split", 0)])
def test_a_pipeline_with_another_mark_goes_on_but_is_no_success(broker, catalog, tmp_path, kind, code):
    run(broker, tmp_path, COPY)
    mark = ProgramDivergence(kind, "the table may has lost its rows", 1)
    catalog.session.perform(mark_diverged, "connect-copy", ["payments"], [mark])
    broker.produce("payments", '{"n": 2}')
    run(broker, tmp_path, COPY, code=3)
    wait_until(lambda: copied(broker) == [1, 2])
    command(broker, "health", code=code)
    command(broker, "health", "--strict", code=1)


def test_a_run_with_new_dead_letters_exits_with_3(broker, tmp_path):
    broker.produce("payments", "no object")
    text = COPY + 'dead_letters = "letters"\ntransform = [{ type = "select", fields = "n" }]'
    assert "rejected 1 record" in run(broker, tmp_path, text, code=3)
    run(broker, tmp_path, text)


class CappedStream(SourceConnector):
    """Has lost its second record, and names another range at each start."""

    def open(self, positions):
        self._number = 3 if positions else 1
        if positions.get("last") == 1:
            self.context.report_gap(f"the records before {id(self)} were trimmed")

    def poll(self, _timeout_s):
        return SourceBatch([ConnectRecord({"n": self._number})], {"last": self._number}, is_last=True)


def test_a_source_stops_at_a_gap_and_passes_it_once_accepted_even_if_it_has_grown(broker, tmp_path):
    text = f'source.type = "{__file__}:CappedStream"\nsink = {{ type = "topic", topic = "copy" }}'
    run(broker, tmp_path, text)
    assert "were trimmed" in run(broker, tmp_path, text, code=1)
    assert copied(broker) == [1]
    command(broker, "lineage", "--accept", "copy")
    run(broker, tmp_path, text)
    wait_until(lambda: copied(broker) == [1, 3])


def application(broker, folder, **options):
    topology = stream("payments").to("copy")
    return Application(topology, broker.bootstrap, name="copier", state_dir=folder, **options)


@pytest.mark.parametrize("gaps", ["stop", "skip"])
def test_an_application_stops_at_a_gap_unless_it_may_skip(broker, tmp_path, gaps):
    broker.create_topic("copy")
    with application(broker, tmp_path):
        wait_until(lambda: copied(broker) == [1])
    lose_the_second_payment(broker)
    if gaps == "stop":
        for _ in range(2):
            stopping = pytest.raises(RafkaError, match=r"offsets 1 to 1 of payments-0 .* --accept copier`")
            with stopping, application(broker, tmp_path) as running:
                running.wait(60)
        assert copied(broker) == [1]
        command(broker, "lineage", "--accept", "copier")
    with application(broker, tmp_path, gaps=gaps):
        wait_until(lambda: copied(broker) == [1, 3])
    command(broker, "health", "--strict")


def test_a_view_stops_at_a_gap_and_goes_on_when_it_is_accepted(broker, catalog, tmp_path, monkeypatch):
    def totals():
        return [json.loads(record.value)["total"] for record in committed(broker, "total") if record.value]

    monkeypatch.setattr("rafka.sql.views.runner.RETRY_S", 0.5)
    command(broker, "sql", "CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS total FROM payments")
    with runner(broker, catalog, tmp_path):
        wait_until(lambda: totals()[-1:] == [1])
    lose_the_second_payment(broker)
    with runner(broker, catalog, tmp_path):
        wait_until(lambda: "repair the result" in command(broker, "lineage", "--json"))
        assert totals()[-1] == 1
        command(broker, "lineage", "--accept", "total")
        wait_until(lambda: totals()[-1] == 4)


def test_a_renamed_pipeline_is_refused(broker, tmp_path):
    run(broker, tmp_path, COPY)
    assert 'set name = "copy"' in run(broker, tmp_path, COPY, name="renamed", code=1)
    run(broker, tmp_path, COPY + 'name = "copy"', name="renamed")
    run(broker, tmp_path, COPY.replace('"copy"', '"elsewhere"'), name="other")
    assert copied(broker) == [1]
    run(broker, tmp_path, COPY, "--force", name="renamed")
    wait_until(lambda: copied(broker) == [1, 1])
    run(broker, tmp_path, COPY, name="renamed")


def test_a_renamed_pipeline_between_two_files_is_refused(broker, tmp_path):
    (tmp_path / "in.jsonl").write_text('{"n": 1}\n', "utf-8")
    text = 'source = { type = "file", path = "in.jsonl", follow = false }\nsink = { type = "file", path = "out.jsonl" }'
    run(broker, tmp_path, text)
    assert "--force" in run(broker, tmp_path, text, name="renamed", code=1)


def test_an_application_that_has_lost_its_offsets_stops_until_that_is_accepted(broker, catalog, tmp_path):
    broker.create_topic("copy")
    with application(broker, tmp_path):
        wait_until(lambda: catalog.session.perform(read_continuity, "copier").written)
    catalog.admin.delete_group("copier")
    for _ in range(2):
        stopping = pytest.raises(RafkaError, match="would write its earlier output to copy again")
        with stopping, application(broker, tmp_path, gaps="skip") as running:
            running.wait(60)
    assert copied(broker) == [1]
    command(broker, "lineage", "--accept", "copier")
    with application(broker, tmp_path):
        wait_until(lambda: copied(broker) == [1, 1])
