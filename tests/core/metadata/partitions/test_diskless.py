"""The one replica of a diskless partition moves at once to a broker that can lead."""

from collections import Counter

import pytest

from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerResult
from rafka.core.metadata.image import NO_LEADER
from rafka.core.stored.config_record import ConfigRecord
from tests.core.metadata.cluster import ControllerWithBrokers
from tests.core.metadata.partition_requests import move


def begun(count=1, **how):
    cluster = ControllerWithBrokers((1, 2, 3), **how)
    create(cluster, "t", [1] * count)
    return cluster


def create(cluster, name, leaders, **configs):
    cluster.topic(name, *[[leader] for leader in leaders])
    records = [
        ConfigRecord(resource_type=TOPIC, resource_name=name, name=key.replace("_", "."), value=text)
        for key, text in (configs | {"diskless_enable": "true"}).items()
    ]
    cluster.commit(ControllerResult(None, records))


def state(cluster, index=0):
    found = cluster.partition("t", index)
    assert found.isr == found.replicas
    assert not (found.elr or found.last_known_elr or found.adding_replicas or found.removing_replicas)
    return found.leader, found.replicas, found.leader_epoch


@pytest.mark.parametrize("elr", [False, True])
def test_the_partitions_of_a_fenced_broker_are_spread_over_the_others(elr):
    cluster = begun(30, elr=elr)
    cluster.fence(1)
    assert {state(cluster, index) for index in range(30)} == {(2, (2,), 1), (3, (3,), 1)}


@pytest.mark.parametrize("elr", [False, True])
@pytest.mark.parametrize("returning", [1, 2, 3])
def test_whichever_broker_returns_first_leads(elr, returning):
    cluster = begun(elr=elr)
    cluster.fence(2, 3)
    cluster.fence(1)
    assert state(cluster) == (NO_LEADER, (1,), 1)
    cluster.heartbeat(returning)
    assert state(cluster) == (returning, (returning,), 2)


def test_a_reassignment_is_complete_at_once_and_needs_one_active_broker():
    cluster = begun()
    cluster.fence(3)
    assert move(cluster, [2, 1]) == ErrorCode.INVALID_REPLICATION_FACTOR
    assert move(cluster, [3]) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert not move(cluster, [2])
    assert state(cluster) == (2, (2,), 1)


def led_after_a_check(cluster, *names):
    """Wait for the controller's next balancing, and return the number of partitions that each broker leads."""
    for _ in range(301):
        cluster.advance(1000)
        cluster.beat()
        cluster.tick()
    return Counter(one.leader for name in names for one in cluster.image.topic(name).partitions)


def test_after_a_restart_of_all_brokers_each_topic_and_all_together_are_spread_again():
    cluster = ControllerWithBrokers((1, 2, 3))
    create(cluster, "wide", [1, 2, 3] * 70)
    narrow = [f"narrow-{number}" for number in range(6)]
    for number, name in enumerate(narrow):
        create(cluster, name, [1 + number % 3])
    assert led_after_a_check(cluster, "wide") == {1: 70, 2: 70, 3: 70}
    cluster.fence(1, 2, 3)
    for node_id in (2, 1, 3):
        cluster.register(node_id, incarnation=2)
        cluster.heartbeat(node_id)
    assert {one.leader for one in cluster.image.topic("wide").partitions} == {2}
    assert led_after_a_check(cluster, "wide") == {1: 70, 2: 70, 3: 70}
    assert led_after_a_check(cluster, *narrow) == {1: 2, 2: 2, 3: 2}


def test_a_reassignment_stays_until_a_broker_returns():
    cluster = begun(3)
    assert led_after_a_check(cluster, "t") == {1: 1, 2: 1, 3: 1}
    for index in range(3):
        assert not move(cluster, [1], index=index)
    assert led_after_a_check(cluster, "t") == {1: 3}
    cluster.fence(3)
    cluster.heartbeat(3)
    assert led_after_a_check(cluster, "t") == {1: 2, 3: 1}


def test_partitions_return_to_the_preferred_rack():
    cluster = ControllerWithBrokers((1, 2, 3), racks={1: "near", 2: "far", 3: "far"})
    create(cluster, "t", [1, 1], preferred_leader_rack="near")
    cluster.fence(1)
    cluster.heartbeat(1)
    assert led_after_a_check(cluster, "t") == {1: 2}


def test_nothing_moves_back_where_balancing_is_switched_off():
    assert led_after_a_check(begun(3, **{"auto.leader.rebalance.enable": "false"}), "t") == {1: 3}
