"""The previous release runs views in stages. This one goes on with their state, and can hand them back."""

import json
from collections import Counter
from contextlib import ExitStack, contextmanager
from datetime import datetime, timedelta
from random import Random

import pytest

import rafka.testing
from rafka.client import Admin, Producer
from rafka.programs.results.reading import committed_batches, stored_ranges
from rafka.sql.views import migrations
from rafka.sql.views.catalog import ViewCatalog
from rafka.streams.timing.marks import MARK
from tests.cli.command import in_process
from tests.cli.process import ROOT, until
from tests.journey.deployment import Program
from tests.process.programs import command_of
from tests.releases import PREVIOUS, source_of
from tests.sql.generated_queries import FIELDS, comparable, once, records_of
from tests.sql.running_views import SHORT_SESSIONS, runner

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
VIEWS = {
    "joined": "SELECT x.s, y.n FROM latest(a) x LEFT JOIN latest(b) y ON x.k = y.k",
    "counted": "SELECT x.s, count(*) AS n, max(y.d) AS most FROM a x JOIN latest(b) y ON x.k = y.k GROUP BY x.s",
    "keyed": """SELECT x.k, n, m FROM (SELECT k, count(*) AS n FROM a GROUP BY k) x
        JOIN (SELECT k, max(d) AS m FROM latest(b) GROUP BY k) y ON x.k = y.k""",
    "united": "SELECT k FROM a UNION ALL SELECT count(*) FROM b",
    "recent": "SELECT k FROM latest(a) WHERE t > now() - INTERVAL 100 YEAR",
}
MINUTES = """SELECT time_bucket(INTERVAL 1 MINUTE, t) AS start, k, count(*) AS n FROM a GROUP BY start, k
    HAVING start + INTERVAL 1 MINUTE <= watermark(t)"""


class Site:
    """A broker with the topics a and b, whose views either release can run."""

    def __init__(self, stack, folder, released):
        self._folder, self._released = folder, released
        self.broker = stack.enter_context(
            rafka.testing.broker(topics={"a": 2, "b": 2}, settings=SHORT_SESSIONS)
        )
        self.catalog = ViewCatalog(stack.enter_context(Admin(self.broker.bootstrap)), self.broker.bootstrap)
        self.records = []

    def send(self, records):
        with Producer(self.broker.bootstrap) as producer:
            for topic, key, value in records:
                self.records.append((topic, key, value))
                producer.enqueue(topic, value and json.dumps(value).encode(), key=key.encode())

    def create(self, name, query):
        topics = [topic for topic in "ab" if f" {topic} " in f"{query} " or f"({topic})" in query]
        types = [f"--column={topic}.{field}={kind}" for topic in topics for field, kind in FIELDS.items()]
        statement = f"CREATE MATERIALIZED VIEW {name} AS {query}"
        command_of(self._released, "sql", statement, *types, "-b", self.broker.bootstrap)

    @contextmanager
    def previous_runner(self):
        words = ["sql", "--run", "--state-dir", "state", "-b", self.broker.bootstrap]
        program = Program(self._folder / "old.log", *words, environment={"PYTHONPATH": str(self._released)})
        try:
            yield program
        finally:
            program.kill()

    def runner(self):
        return runner(self.broker, self.catalog, self._folder / "state")

    def rows(self, name):
        latest = {}
        for partition, offsets in stored_ranges(self.catalog.session, [name]).items():
            for batch in committed_batches(self.catalog.session, partition, offsets):
                latest |= {key: value for key, value, *_ in batch}
        return Counter(map(comparable, filter(None, latest.values())))

    def await_rows(self, views):
        for name, query in views.items():
            expected = once(query, self.records)
            until(lambda name=name, expected=expected: self.rows(name) == expected, f"{name} is right", 120)

    def internal_topics(self):
        return [topic for topic in self.catalog.admin.list_topics() if topic.startswith("_rafka_view-")]

    def has_waiting_changes(self, name):
        """Whether a repartition topic has committed rows that the next stage has not processed."""
        application = self.catalog.definitions()[name].application
        topics = [topic for topic in self.catalog.state_topics(application) if topic.endswith("-repartition")]
        processed = self.catalog.admin.group_offsets(application)
        return any(
            not key.startswith(MARK)
            for partition, end in self.catalog.stable_ends(self.catalog.partitions(topics)).items()
            for batch in committed_batches(
                self.catalog.session, partition, range(processed.get(partition, 0), end)
            )
            for key, *_ in batch
        )


@pytest.fixture
def site(tmp_path, tmp_path_factory):
    with ExitStack() as stack:
        yield Site(stack, tmp_path, source_of(PREVIOUS, tmp_path_factory.getbasetemp()))


def stop_between_stages(site, program, name, send_more):
    """Kill a runner of the previous release at a moment when records wait between two stages of a view."""

    def is_caught():
        send_more()
        program.pause()
        if site.has_waiting_changes(name):
            return True
        program.resume()
        return False

    until(is_caught, "records wait in a repartition topic", 120)
    program.kill()


def test_views_go_on_without_their_sources_and_are_handed_back(site, monkeypatch):
    random = Random(7)
    site.send(records_of(random, 60))
    for name, query in VIEWS.items():
        site.create(name, query)
    with site.previous_runner() as program:
        site.await_rows(VIEWS)
        expired = {
            place: offsets.stop for place, offsets in stored_ranges(site.catalog.session, "ab").items()
        }
        site.catalog.admin.delete_records(expired)
        stop_between_stages(site, program, "counted", lambda: site.send(records_of(random, 5)))

    monkeypatch.setattr(migrations, "may_store", lambda _: is_unfinalized())
    with site.runner():
        site.await_rows(VIEWS)
        site.send(records_of(random, 60))
        site.await_rows(VIEWS)
        refused = in_process("sql", "--roll-back", "-b", site.broker.bootstrap)
        assert (refused.returncode, "still runs" in refused.stderr) == (1, True)

    site.send(records_of(random, 60))
    command_of(ROOT, "sql", "--roll-back", "-b", site.broker.bootstrap)
    with site.previous_runner() as program:
        site.await_rows(VIEWS)
        program.stop()

    monkeypatch.undo()
    site.send(records_of(random, 60))
    with site.runner():
        site.await_rows(VIEWS)
        until(lambda: len(site.internal_topics()) == len(VIEWS), "each view has only its changelog")


def is_unfinalized():
    yield from ()
    return False


def test_each_window_is_written_once(site):
    random, moments = (
        Random(8),
        (datetime.fromisoformat("2026-01-01") + timedelta(seconds=7 * n) for n in range(10**6)),
    )

    def send(count):
        site.send(
            ("a", f"key{number % 8}", {"k": random.randrange(3), "t": str(next(moments))})
            for number in range(count)
        )

    send(40)
    site.create("minutes", MINUTES)
    with site.previous_runner() as program:
        until(lambda: site.rows("minutes"), "the first windows have closed", 120)
        stop_between_stages(site, program, "minutes", lambda: send(8))
    send(40)
    closed = MINUTES.partition("HAVING")[0]
    expected = once(closed, site.records)
    site.send(("a", f"key{number}", {"k": 0, "t": "2027-01-01 00:00:00"}) for number in range(8))
    with site.runner():
        until(lambda: site.rows("minutes") == expected, "all windows have closed", 120)
    ranges = stored_ranges(site.catalog.session, ["minutes"]).items()
    batches = (
        batch
        for partition, offsets in ranges
        for batch in committed_batches(site.catalog.session, partition, offsets)
    )
    assert sum(map(len, batches)) == expected.total()


def test_a_rollback_loses_no_input_that_was_deleted_since_the_upgrade(site, monkeypatch):
    views = {
        "counted": "SELECT k, count(*) AS n FROM a GROUP BY k",
        "current": "SELECT k, count(*) AS n FROM latest(b) GROUP BY k",
    }
    admin, bootstrap = site.catalog.admin, site.broker.bootstrap
    admin.alter_configs("b", {"cleanup.policy": "compact"})
    keys = [f"key{number}" for number in range(8)]
    site.send((topic, key, {"k": 1}) for topic in "ab" for key in keys)
    site.broker.produce("c", '{"k": 1}')
    for name, query in (views | {"orphan": "SELECT k, count(*) AS n FROM c GROUP BY k"}).items():
        site.create(name, query)
    with site.previous_runner() as program:
        site.await_rows(views)
        until(lambda: len(site.rows("orphan")) == 1, "the first row of c", 120)
        program.stop()
    monkeypatch.setattr(migrations, "may_store", lambda _: is_unfinalized())
    site.send([*(("a", key, {"k": 2}) for key in keys), ("b", "key0", None)])
    site.broker.produce("c", '{"k": 2}')
    with site.runner():
        site.await_rows(views)
        until(lambda: len(site.rows("orphan")) == 2, "the second row of c", 120)

    admin.delete_topic("c")
    admin.delete_records({place: at.stop for place, at in stored_ranges(site.catalog.session, "a").items()})
    eager = {"delete.retention.ms": "1", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    admin.alter_configs("b", eager)

    def has_lost_the_tombstone():
        site.send(("b", key, {"k": 1}) for key in keys[1:])
        site.broker.advance(seconds=20)
        return b"key0" not in dict(site.broker.records("b"))

    until(has_lost_the_tombstone, "compaction", 120)
    topics = site.internal_topics()
    refused = in_process("sql", "--roll-back", "-b", bootstrap)
    assert (refused.returncode, refused.stdout, site.internal_topics()) == (1, "", topics)
    assert "counted (from a)" in refused.stderr
    assert "current" not in refused.stderr

    allowed = in_process("sql", "--roll-back", "--allow-loss", "-b", bootstrap)
    assert allowed.stdout.splitlines() == [
        "counted goes on from where the previous release has left it, without the deleted records of a",
        "current is computed again from its sources",
        "orphan goes on from where the previous release has left it",
    ]
    site.send([("b", "key1", {"k": 3})])
    with site.previous_runner():
        site.await_rows({"current": views["current"]})
