"""The real controller among many light brokers: its work grows with what changes, not with the cluster."""

import pytest

from bench.scale_model.cluster import ModelCluster
from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import TopicImage
from rafka.core.metadata.partitions import elections
from rafka.core.metadata.partitions.partition_change import PartitionChange

BROKERS = 40


@pytest.fixture
def cluster():
    cluster = ModelCluster(cpu_ns=lambda: 0)
    cluster.start_brokers(range(1, BROKERS + 1))
    cluster.create_topics(400, per_topic=50)
    cluster.settle()
    yield cluster
    assert not cluster.wrongly_fenced
    for controller in cluster.controllers:
        controller.node.image.check()


def count_calls(monkeypatch, cls, name):
    calls, genuine = [], getattr(cls, name)

    def counted(*arguments):
        calls.append(arguments)
        return genuine(*arguments)

    monkeypatch.setattr(cls, name, counted)
    return calls


@pytest.mark.pure
def test_a_failure_and_a_return_touch_only_the_partitions_of_those_brokers(cluster, monkeypatch):
    killed = [4, 14, 24, 34]
    keys = cluster.replicas_on(killed)
    scans = count_calls(monkeypatch, Draft, "partitions")
    topic_scans = count_calls(monkeypatch, TopicImage, "partitions_on")
    changes = count_calls(monkeypatch, PartitionChange, "decide")
    cluster.kill_brokers(killed)
    assert all(cluster.partition(key).leader not in (-1, *killed) for key in keys)
    assert len(changes) == len(keys)
    cluster.start_brokers(killed)
    changes.clear()
    messages_before = cluster.network.messages[cluster.active.node_id]
    leaders = {cluster.partition(key).leader for key in keys}
    cluster.expand_isrs(keys)
    assert len(changes) < 2 * len(keys), "requests that wait in line are not decided again and again"
    messages = cluster.network.messages[cluster.active.node_id] - messages_before
    assert messages < len(leaders) * BROKERS, "the brokers do not fetch each decision separately"
    assert not scans
    assert not topic_scans, "the controller finds a broker's partitions in its index"

    monkeypatch.setattr(elections, "AT_ONCE", 5)
    monkeypatch.setattr(elections, "VISITS_AT_ONCE", 70)
    changes.clear()
    displaced = [key for key in keys if cluster.partition(key).replicas[0] in killed]
    cluster.elect_preferred_leaders(keys)
    assert len(changes) == len(displaced)


def test_the_registration_of_a_broker_that_has_given_up_is_not_decided(cluster):
    runtime = cluster.active.node.control
    for node_id in range(BROKERS + 1, BROKERS + 31):
        cluster.launch_broker(node_id)
    while len(runtime._queue) < 5:
        cluster.network.run_for(100_000)
    event, _ = runtime._queue[-1]
    cluster.network.kill(event.body.broker_id)
    cluster.idle(1)
    assert len(cluster.image.brokers) == BROKERS + 29
    assert event.body.broker_id not in cluster.image.brokers


def test_a_standby_takes_over_with_the_partitions_that_it_has(cluster):
    before = {
        controller: (
            controller.node.image.replica_index,
            controller.node.image.topics["topic-0"].partitions[0],
        )
        for controller in cluster.controllers
    }
    cluster.kill_active_controller()
    cluster.idle(3)
    index, partition = before[cluster.active]
    assert index is not None
    assert cluster.active.node.image.replica_index is index
    assert cluster.active.node.image.topics["topic-0"].partitions[0] is partition
    keys = cluster.replicas_on([2])
    cluster.kill_brokers([2])
    assert all(cluster.partition(key).leader not in (-1, 2) for key in keys)
