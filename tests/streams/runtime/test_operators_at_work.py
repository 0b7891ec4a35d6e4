"""Global tables and timers, in real instances."""

import logging

import pytest

import rafka.testing
from rafka.client import Admin
from rafka.streams import TestDriver, global_table, tumbling
from tests.cli.process import until
from tests.streams.runtime.applications import QUICK, Site


@pytest.fixture(scope="module")
def broker():
    with rafka.testing.broker(settings=QUICK) as running:
        yield running


@pytest.fixture
def site(broker, tmp_path):
    return Site(broker, tmp_path)


def test_a_global_table_is_loaded_first_and_then_followed(site, broker):
    names = f"{site.name}.names"
    named = site.events.join(global_table(names), lambda _, name: name or "nobody", on=str, how="left").to(
        site.sink
    )

    def name_of(app, number):
        site.send("ask", value=str(number))
        site.settle(app)
        return site.output()[-1][1]

    site.send("ask", value="999")
    with site.app(named) as app:
        until(lambda: names in app.status().trouble, "it waits for the table's topic")
    broker.create_topic(names, 3)
    broker.produce(names, *((str(number), f'"name {number}"') for number in range(1000)))
    with site.app(named) as app:
        site.settle(app)
        assert site.output() == [("ask", "name 999")]
        broker.produce(names, ("999", '"changed"'))
        until(lambda: name_of(app, 999) == "changed", "the change has arrived")
    broker.produce(names, ("1", None))
    with site.app(named) as app:
        assert [name_of(app, number) for number in (1, 2)] == ["nobody", "name 2"]
        with Admin(broker.bootstrap) as admin:
            admin.delete_topic(names)
        broker.create_topic(names, 1)
        broker.produce(names, ("1", '"anew"'))
        until(lambda: name_of(app, 1) == "anew", "the new topic is loaded")
        assert name_of(app, 2) == "nobody"


def test_rows_of_a_global_table_without_a_readable_key_are_counted_and_logged(site, broker, caplog):
    names, rows = f"{site.name}.names", [(b"\0\0\0\1", b'"one"'), (b"2", b'"two"'), (None, b'"none"')]
    named = site.events.join(global_table(names, key="int32"), lambda _, name: name, on=int).to(site.sink)
    broker.create_topic(names, 1)
    broker.produce(names, *rows)
    with caplog.at_level(logging.INFO, "rafka.streams"):
        site.count("ask", what=named)
    assert site.output() == [("ask", "one")]
    assert "as keyless" in caplog.text
    assert f"in {names}-0, at offset 1" in caplog.text
    driver = TestDriver(named)
    for key, value in rows:
        driver.send(names, value, key=key)
    assert driver.dropped == {"keyless": 2}


def test_timers_and_regrouped_windows_run_on_a_backlog(site):
    def ring(key, _context):
        yield key, "rang"

    timers = site.events.process(lambda _key, _value, context: context.set_timer("1s"), on_timer=ring)
    top = site.events.window(tumbling("1s", grace="0s")).count().group_by(lambda _: "top").top(2).suppress()
    site.broker.create_topic(site.sink, 1, retention_ms=-1)
    site.send(*"aaabbcdefg", timestamp=1000)
    with site.app(
        timers.to(site.sink) + top.map_items(lambda key, best: (key.key, best)).to(site.sink), quiet_ms=100
    ):
        until(lambda: len(site.broker.records(site.sink)) == 8, "all is closed")
    assert sorted(site.output()) == [*((key, "rang") for key in "abcdefg"), ("top", [3, 2])]
