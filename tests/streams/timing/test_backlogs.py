"""Backlogs, lost offsets and namesakes, on a real broker."""

import json
import logging

import pytest

from rafka.client import ClientError, Producer
from rafka.core.errors import RafkaError
from rafka.streams import Application, table, tumbling, upgrade
from rafka.streams.operators.packing import pack
from rafka.streams.runtime.engine.errors import StateUnusable
from tests.cli.command import in_process
from tests.cli.process import until
from tests.streams.runtime.applications import Site

SOON = {"idle_ms": 100, "fetch_wait_ms": 50}


@pytest.fixture
def site(broker, tmp_path):
    site = Site(broker, tmp_path)
    broker.create_topic(site.sink, 1, retention_ms=-1)
    return site


def minutes(site):
    return site.events.key_by(lambda _: "all").window(tumbling("1m", grace="0s")).count()


def counts(site):
    """Return the last count of each minute."""
    rows = site.broker.records(site.sink)
    return {json.loads(key)["start"] // 60_000: int(value) for key, value in rows}


def send(site, times):
    """Write records to two partitions in turn."""
    with Producer(site.broker.bootstrap, allow_loss=True) as producer:
        for at, time in enumerate(times):
            producer.send(site.source, b"1", partition=at % 2, timestamp=time)


@pytest.mark.long
def test_a_backlog_is_counted_whole_a_quiet_window_closes_and_a_late_record_is_logged(site, caplog):
    send(site, [*range(0, 600_000, 1000), 659_990])
    topology = minutes(site).suppress().to(site.sink)
    with caplog.at_level(logging.INFO), site.app(topology, quiet_ms=100, turn_records=50, **SOON):
        until(lambda: 10 in counts(site), "the last window has closed")
        assert counts(site) == dict.fromkeys(range(10), 60) | {10: 1}
        send(site, [5])
        until(lambda: "dropped 1 record as late" in caplog.text, "the late record is logged")
    assert "with the key 'all' and the time 5" in caplog.text


@pytest.mark.parametrize("loss", ["offsets", "topic"])
def test_a_task_that_has_lost_one_of_its_inputs_stops(site, admin, loss):
    other = f"{site.name}.rows"
    site.broker.create_topic(other, 2)
    site.broker.produce(other, ("a", "1"))
    topology = site.events.merge(table(other).to_stream()).count().to(site.sink)
    site.count("a", what=topology)
    if loss == "offsets":
        words = "group", "delete-offsets", site.name, "--topic", other, "-b", site.broker.bootstrap
        assert in_process(*words).returncode == 0
    else:
        admin.delete_topic(other)
        site.broker.create_topic(other, 2)
    assert other in str(site.failure(StateUnusable, topology))


def test_another_program_of_the_same_name_is_refused(site):
    with site.app(site.events.to(site.sink)) as first:
        until(lambda: first.status().state == "running", "the first runs")
        second = site.app(site.events.to(f"{site.sink}2"), state_dir=site.folder / "second")
        with pytest.raises(ClientError, match="writes none of this one's topics"), second:
            assert second.wait(60)
        assert not first.wait(0)


def test_the_upgrade_says_how_a_store_below_key_by_outlives_new_partitions(site, admin):
    moved = site.events.key_by(lambda _: "all")
    site.send("a", "b")
    with site.app(moved.sum(name="sums").to(site.sink)):
        until(lambda: len(site.broker.records(site.sink)) == 2, "both are summed")
    admin.create_partitions(site.source, 4)
    report = upgrade(
        moved.sum(name="sums").to(site.sink), site.broker.bootstrap, name=site.name, execute=False
    )
    assert '.repartition(partitions=2, name="sums")' in report.obstacles[0]
    pinned = moved.repartition(partitions=2, name="sums").sum(name="sums").to(site.sink)
    upgrade(pinned, site.broker.bootstrap, name=site.name)
    site.send("c")
    with site.app(pinned):
        until(lambda: site.output()[-1] == ("all", 3), "the sum goes on")


def test_marks_that_were_not_read_are_no_obstacle_to_an_upgrade(site):
    send(site, [0, 1])
    with site.app(minutes(site).to(site.sink), **SOON):
        until(lambda: counts(site) == {0: 2}, "both are counted")
    report = upgrade(site.events.to(site.sink), site.broker.bootstrap, name=site.name)
    assert any(topic.endswith("repartition") for topic in report.deleted_topics)


def test_records_without_a_tag_in_a_topic_with_watermarks_are_counted(site):
    topology = minutes(site).to(site.sink)
    send(site, [0, 1])
    with site.app(topology, **SOON):
        until(lambda: counts(site) == {0: 2}, "the tagged records are counted")
    (topic,) = (topic for part in topology.plan(site.name).subtopologies for topic in part.order.writes)
    with Producer(site.broker.bootstrap, allow_loss=True) as producer:
        producer.send(topic, pack(1), key=b"all", timestamp=3000)
    send(site, [4])
    with site.app(topology, **SOON):
        until(lambda: counts(site) == {0: 4}, "the untagged record is counted too")


def test_watermarks_cannot_be_switched_off(site):
    with pytest.raises(RafkaError, match="watermarks"):
        Application(minutes(site).to(site.sink), site.broker.bootstrap, name=site.name, watermarks="off")
