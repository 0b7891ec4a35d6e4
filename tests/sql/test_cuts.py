"""What a view commits when its capture stops, has a snapshot, shares a topic, or sends too much at once."""

import json
from itertools import groupby

import pytest

import rafka.testing
from rafka.client import Admin, Producer
from rafka.sql.views.catalog import ViewCatalog
from rafka.sql.views.runner import ViewRunner
from rafka.streams.runtime.engine import undivided
from tests.cli.process import until
from tests.connect.support import Tens, committed, counting, drain
from tests.sql.running_views import runner, sql


class CountedCapture:
    """A capture of numbers, and a view that counts them."""

    def __init__(self, broker, catalog):
        self.broker, self.catalog = broker, catalog
        self.capture(10)
        sql(broker, "CREATE MATERIALIZED VIEW size AS SELECT count(DISTINCT n) AS n FROM changes(numbers)")

    def capture(self, up_to):
        drain(self.broker, counting("numbers", up_to, Tens))

    def sizes(self):
        return [json.loads(record.value)["n"] for record in committed(self.broker, "size")]

    def await_view(self, size, state):
        def is_there():
            (status,) = self.catalog.statuses(self.catalog.contents(), ["size"], is_brief=True)
            return (self.sizes()[-1:], status.state) == ([size], state)

        until(is_there, f"the view is {state} with {size} rows")


@pytest.fixture
def site():
    with rafka.testing.broker() as broker, Admin(broker.bootstrap) as admin:
        yield CountedCapture(broker, ViewCatalog(admin, broker.bootstrap))


def test_a_view_stays_at_the_last_cut_and_takes_foreign_records_as_they_come(site, tmp_path):
    with runner(site.broker, site.catalog, tmp_path):
        site.await_view(10, "catching up")
    site.capture(20)
    site.capture(26)
    with runner(site.broker, site.catalog, tmp_path):
        site.await_view(20, "running")
        site.capture(30)
        site.await_view(30, "running")
        with Producer(site.broker.bootstrap) as producer:
            producer.send("numbers", b'{"n": -1}', key=b"foreign")
        site.await_view(31, "running")
    assert [size for size in site.sizes() if size > 10] == [20, 30, 31]


def test_a_view_is_catching_up_within_a_transaction_that_is_too_large(site, tmp_path, monkeypatch):
    monkeypatch.setattr(undivided, "CUT_BYTES", 1)
    start = ViewRunner.__init__
    monkeypatch.setattr(
        ViewRunner,
        "__init__",
        lambda *words, **more: start(*words, **more, turn_records=2, transaction_bytes=1),
    )
    labels = []
    progress = undivided.UndividedInput.progress

    def note_progress(self):
        result = progress(self)
        labels.append(next(iter(result.values())).cut)
        return result

    site.capture(20)
    with runner(site.broker, site.catalog, tmp_path):
        site.await_view(20, "running")
        monkeypatch.setattr(undivided.UndividedInput, "progress", note_progress)
        site.capture(30)
        site.await_view(30, "running")
    states = [is_catching_up for is_catching_up, _ in groupby(label.is_catching_up for label in labels)]
    assert states[-2:] == [True, False]
