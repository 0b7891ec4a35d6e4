"""A cluster in a test: nodes that stop, die and return."""

import threading
from pathlib import Path

import pytest
from confluent_kafka import Producer

import rafka.testing
from rafka.client.blocking import Admin
from rafka.core.errors import ConfigError, RafkaError


@pytest.mark.parametrize("driver", ["auto", "trio"])
def test_no_record_is_lost_when_nodes_end_and_nothing_is_left_behind(driver):
    with rafka.testing.cluster(topics={"t": 1}, driver=driver) as c:
        producer = Producer(
            {"bootstrap.servers": c.bootstrap, "enable.idempotence": True, "reconnect.backoff.max.ms": 100}
        )
        steps = [
            (lambda: c.leader("t"), "kill"),
            (c.controller, "kill"),
            (lambda: c.coordinator("g"), "stop"),
        ]
        for count, (holder, end) in enumerate(steps, 1):
            producer.produce("t", b"%d" % count)
            assert producer.flush(30) == 0
            node = holder()
            getattr(node, end)()
            assert not node.is_running
            assert holder() is not node
            assert len(c.records("t")) == count
            node.start()
            with Admin(node.bootstrap) as admin:
                assert sorted(admin.describe_topic("t").partitions[0].isr) == [1, 2, 3]
        directory = Path(c.data_dir)
        threads = [node._runner._thread for node in c.nodes]
    assert not directory.exists()
    assert not set(threads) & set(threading.enumerate())


def test_a_cluster_returns_node_by_node_after_losing_its_majority(rafka_cluster):
    c = rafka_cluster
    c.produce("t", "kept")
    c.node(1).kill()
    c.produce("created-with-a-node-down", "x")
    c.node(2).stop()
    with pytest.raises(RafkaError, match="1 of 3 nodes are running"):
        c.controller()
    c.node(3).stop()
    for node in c.nodes:
        node.start()
    assert c.records("t") == [(None, b"kept")]
    c.kill()
    c.start()
    assert c.records("t") == [(None, b"kept")]


def test_faults_and_time_leave_the_other_nodes_alone(rafka_cluster):
    c = rafka_cluster
    c.create_topic("t", replication_factor=1)
    leader = c.leader("t")
    faults = {node: node.drop_acks(times=1, optional=True) for node in c.nodes}
    c.advance(days=400)
    producer = Producer({"bootstrap.servers": c.bootstrap})
    producer.produce("t", b"x")
    assert producer.flush(30) == 0
    assert [node for node, fault in faults.items() if fault.fired] == [leader]
    assert [note for node in c.nodes for note in node.notes if note.level == "error"] == []
    leader.kill()
    with pytest.raises(RafkaError, match="t-0 has no running leader"):
        c.records("t")


def test_a_killed_broker_does_not_shut_down_and_keeps_its_records(rafka_broker):
    rafka_broker.produce("t", "x")
    rafka_broker.kill()
    assert "stopped" not in [note.name for note in rafka_broker.notes]
    rafka_broker.start()
    assert rafka_broker.records("t") == [(None, b"x")]
    rafka_broker.stop()
    assert "stopped" in [note.name for note in rafka_broker.notes]


@pytest.mark.parametrize(
    "wrong", [{"nodes": 0}, {"nodes": 10}, {"settings": {"node.id": 4}}, {"driver": "x"}]
)
def test_a_refused_cluster_leaves_no_files(wrong, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with pytest.raises(ConfigError), rafka.testing.cluster(**wrong):
        pass
    assert list(tmp_path.iterdir()) == []


def test_a_leader_moves_while_all_nodes_keep_running():
    with rafka.testing.cluster(topics={"orders": 1}) as c:
        c.produce("orders", "before")
        first = c.leader("orders")
        second = c.move_leader("orders")
        assert first is not second is c.leader("orders")
        c.produce("orders", "after")
        assert c.move_leader("orders", to=first) is c.move_leader("orders", to=first.id) is first
        assert c.records("orders") == [(None, b"before"), (None, b"after")]
        with pytest.raises(ConfigError, match="a whole number"):
            c.move_leader("orders", first)
        with pytest.raises(ConfigError, match="two arguments"):
            c.move_leader(("orders", 0))
        with pytest.raises(ConfigError, match="a whole number"):
            c.leader("orders", "0")
        with pytest.raises(ConfigError, match="pass seconds"):
            c.wait_for("orders", timeout_s=None)
        second.stop()
        with pytest.raises(RafkaError, match=f"node {second.id} cannot lead orders-0"):
            c.move_leader("orders", to=second)
