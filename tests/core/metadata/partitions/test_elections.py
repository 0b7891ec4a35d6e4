"""ElectLeaders, and the elections that the controller holds by itself."""

import pytest

from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.unregister_broker_request import UnregisterBrokerRequest
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.metadata.partition_image import RECOVERED, RECOVERING
from rafka.core.metadata.partitions import elections
from rafka.core.stored.broker_registration_change_record import BrokerRegistrationChangeRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.stored.register_broker_record import RegisterBrokerRecord
from rafka.sim.clients import requests
from tests.core.metadata.cluster import ControllerWithBrokers
from tests.core.metadata.partition_requests import PREFERRED, UNCLEAN, alter, elect, move, wait
from tests.core.metadata.world import StandaloneController


def with_topic(partitions=1):
    world = StandaloneController(num_partitions=str(partitions))
    world.ask(MetadataRequest(topics=[MetadataRequestTopic(name="t")]))
    return world


def change(world, **fields):
    topic = world.image.topic("t")
    world.image.apply(PartitionChangeRecord(partition_id=0, topic_id=topic.topic_id, **fields))


@pytest.mark.parametrize("version", range(3))
def test_a_led_partition_needs_no_election(version):
    assert elect(with_topic(), version=version) == (0, [("t", 0, ErrorCode.ELECTION_NOT_NEEDED)])


@pytest.mark.parametrize("kind", [PREFERRED, UNCLEAN])
def test_partitions_that_are_not(kind):
    code, results = elect(with_topic(), [("t", [0, 1, -1]), ("absent", [0])], kind)
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert code == 0
    assert [r[2] for r in results] == [ErrorCode.ELECTION_NOT_NEEDED, unknown, unknown, unknown]


@pytest.mark.parametrize("kind", [PREFERRED, UNCLEAN])
def test_of_all_partitions_only_those_that_need_it_are_reported(kind):  # KIP-460
    world = with_topic(3)
    assert elect(world, None, kind) == (0, [])
    change(world, leader=-1)
    assert elect(world, None, kind) == (0, [("t", 0, 0)])
    assert world.image.topic("t").partitions[0].leader == 1


def test_an_election_of_no_kind_is_refused():
    assert elect(with_topic(), kind=5) == (ErrorCode.INVALID_REQUEST, [("t", 0, ErrorCode.INVALID_REQUEST)])


def test_the_preferred_leader_must_be_in_sync():
    world = with_topic()
    world.image.apply(RegisterBrokerRecord(broker_id=2, fenced=False))
    change(world, replicas=[2, 1], isr=[1])
    assert elect(world) == (0, [("t", 0, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)])
    change(world, isr=[1, 2])
    assert elect(world) == (0, [("t", 0, 0)])
    assert world.image.topic("t").partitions[0].leader == 2


def test_an_unclean_leader_is_the_only_one_in_sync():
    world = with_topic()
    change(world, replicas=[1, 2], isr=[2], leader=-1)
    assert elect(world, kind=UNCLEAN) == (0, [("t", 0, 0)])
    partition = world.image.topic("t").partitions[0]
    assert (partition.leader, partition.isr, partition.leader_recovery_state) == (1, (1,), RECOVERING)


def test_a_partition_whose_replicas_are_all_gone_gets_no_leader():
    world = with_topic()
    change(world, replicas=[8, 9], isr=[8], leader=-1)
    assert elect(world, kind=UNCLEAN) == (0, [("t", 0, ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE)])


# ---- several brokers ---------------------------------------------------------------------------


def test_a_clean_leader_is_found_even_where_an_unclean_one_is_asked_for():
    cluster = ControllerWithBrokers([1, 2, 3])
    cluster.topic("t", [1, 2, 3])
    change(cluster, leader=-1)
    assert elect(cluster, kind=UNCLEAN) == (0, [("t", 0, 0)])
    partition = cluster.partition("t")
    assert (partition.leader, partition.isr, partition.leader_recovery_state) == (1, (1, 2, 3), RECOVERED)


@pytest.mark.parametrize("unclean", ["false", "true"])
def test_a_leader_that_was_not_in_sync_only_where_the_topic_says_so(unclean):
    cluster = ControllerWithBrokers([1, 2])
    cluster.topic("t", [1, 2], unclean_leader_election_enable=unclean)
    alter(cluster, [1])
    cluster.fence(1)
    partition = cluster.partition("t")
    if unclean == "true":
        assert (partition.leader, partition.isr) == (2, (2,))
        assert partition.leader_recovery_state == RECOVERING
    else:
        assert (partition.leader, partition.isr) == (-1, (1,))


def test_all_brokers_may_say_so_for_all_topics():
    cluster = ControllerWithBrokers([1, 2], **{"unclean.leader.election.enable": "true"})
    cluster.topic("t", [1, 2])
    alter(cluster, [1])
    cluster.fence(1)
    assert cluster.partition("t").leader == 2


# ---- periodic elections ------------------------------------------------------------------------


def imbalanced(**settings):
    """A cluster in which broker 2 leads the partitions that prefer broker 1."""
    cluster = ControllerWithBrokers([1, 2], **settings)
    cluster.topic("t", [1, 2], [1, 2], [2, 1])
    cluster.fence(1)
    cluster.heartbeat(1)
    for index in range(3):
        alter(cluster, [2, 1], index=index)
    assert [p.leader for p in cluster.image.topic("t").partitions] == [2, 2, 2]
    return cluster


def test_first_replicas_lead_again_when_the_controller_looks():
    cluster = imbalanced(**{"leader.imbalance.check.interval.seconds": "60"})
    wait(cluster, 30)
    assert [p.leader for p in cluster.image.topic("t").partitions] == [2, 2, 2]
    wait(cluster, 36)
    assert [p.leader for p in cluster.image.topic("t").partitions] == [1, 1, 2]


def test_first_replicas_do_not_where_that_is_switched_off():
    cluster = imbalanced(
        **{"leader.imbalance.check.interval.seconds": "60", "auto.leader.rebalance.enable": "false"}
    )
    wait(cluster, 120)
    assert [p.leader for p in cluster.image.topic("t").partitions] == [2, 2, 2]


def test_many_elections_are_held_a_part_at_a_time(monkeypatch):
    monkeypatch.setattr(elections, "AT_ONCE", 1)
    cluster = imbalanced(**{"leader.imbalance.check.interval.seconds": "60"})
    cluster.advance(4000)
    cluster.beat()
    cluster.mono = 61_000_000_000
    cluster.beat()
    first = cluster.controller.tick(cluster.now)
    assert len(first.records) == 1
    cluster.commit(first)
    assert cluster.controller.deadline() <= cluster.mono
    cluster.tick()
    assert [p.leader for p in cluster.image.topic("t").partitions] == [1, 1, 2]


def allowed_later(**settings):
    """A partition that lost its only replica in sync before unclean elections were allowed."""
    cluster = ControllerWithBrokers([1, 2, 3], **settings)
    cluster.topic("t", [1, 2])
    alter(cluster, [1])
    cluster.fence(1)
    cluster.ask(requests.alter_configs(TOPIC, "t", {"unclean.leader.election.enable": "true"}))
    assert cluster.partition("t").leader == -1
    return cluster


def test_an_unclean_election_that_was_allowed_later_does_not_wait_for_the_interval():
    cluster = allowed_later()
    cluster.tick()
    assert cluster.partition("t").leader == 2


def test_a_new_controller_holds_the_unclean_election_that_was_left_after_the_interval():
    cluster = allowed_later(**{"unclean.leader.election.interval.ms": "60000"})
    cluster.controller.resign(-1)
    cluster.controller.activate(cluster.now)
    wait(cluster, 57)
    assert cluster.partition("t").leader == -1
    wait(cluster, 6)
    assert cluster.partition("t").leader == 2


def test_a_move_that_waits_for_more_in_sync_ends_when_fewer_are_needed():  # KIP-966
    cluster = ControllerWithBrokers([1, 2, 3, 4, 5], elr=True)
    cluster.topic("t", [1, 2, 4], min_insync_replicas="3")
    cluster.fence(2, 4)
    move(cluster, [1, 2, 5])
    alter(cluster, [1, 5])
    wait(cluster, 330)
    assert cluster.partition("t").replicas == (1, 2, 5, 4), "4 has what was acknowledged"
    cluster.ask(requests.alter_configs(TOPIC, "t", {"min.insync.replicas": "2"}))
    wait(cluster, 330)
    assert cluster.partition("t").replicas == (1, 2, 5)


def test_a_standalone_node_leads_leaderless_partitions_at_start():
    """The node was the last of its cluster and shut down cleanly; no other controller will elect it."""
    world = with_topic(partitions=2)
    change(world, leader=-1)
    broker = world.image.brokers[1]
    stopped = BrokerRegistrationChangeRecord(
        broker_id=1, broker_epoch=broker.epoch, fenced=1, in_controlled_shutdown=1
    )
    world.image.apply(stopped)
    world.commit(world.controller.boot(world.now))
    assert world.image.brokers[1].is_active
    assert [one.leader for one in world.image.topic("t").partitions] == [1, 1]
    assert world.controller.boot(world.now).records == []


def test_a_node_that_is_alone_cannot_be_unregistered():
    """It registers when it starts, and would have no leader for anything until then."""
    world = with_topic()
    answer = world.ask(UnregisterBrokerRequest(broker_id=1))
    assert answer.error_code == ErrorCode.INVALID_REQUEST
    assert world.image.topic("t").partitions[0].leader == 1


def test_a_broker_that_is_alone_is_not_woken():
    cluster = ControllerWithBrokers([1])
    assert cluster.controller.deadline() == cluster.mono + 9_000_000_001, "only its session"
    assert StandaloneController().controller.deadline() is None
