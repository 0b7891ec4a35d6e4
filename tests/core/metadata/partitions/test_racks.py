"""A controller over two sites: eligible leaders, placement, the limit for a lost site, and the leaders' rack."""

import pytest

from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.create_partitions_request import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from rafka.core.api.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
)
from rafka.core.api.elect_leaders_request import ElectLeadersRequest
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.config.racks import AUTO_LIMIT, CLUSTER_WIDE, LEADER_RACK, MIN_RACKS, RACK_LIMIT
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError, ErrorCode
from rafka.core.metadata.draft import Draft
from rafka.core.metadata.partitions.broker_replacement import heal
from tests.core.metadata.cluster import ControllerWithBrokers
from tests.core.metadata.partition_requests import alter

RACKS = {1: "east", 2: "east", 3: "west", 4: "west"}


def configure(cluster, key, text, kind=BROKER, name=""):
    step = AlterableConfig(name=key, config_operation=int(text is None), value=text)
    resource = AlterConfigsResource(resource_type=kind, resource_name=name, configs=[step])
    (answer,) = cluster.ask(IncrementalAlterConfigsRequest(resources=[resource])).responses
    return answer.error_message if answer.error_code else None


def stretched(replicas=(1, 2, 3, 4), racks=RACKS):
    cluster = ControllerWithBrokers(racks, racks, elr=True)
    cluster.topic("t", replicas, min_insync_replicas="2")
    assert configure(cluster, MIN_RACKS, "2") is None
    return cluster


def limit_after_a_while(cluster):
    cluster.advance(300)
    cluster.tick()
    return cluster.image.broker_configs[""].get(RACK_LIMIT)


def test_the_last_replica_of_a_site_stays_eligible_and_leads_when_the_other_site_is_lost():
    cluster = stretched()
    alter(cluster, [1, 2, 4])
    assert cluster.partition("t").elr == ()
    alter(cluster, [1, 2])
    assert cluster.partition("t").elr == (4,)
    cluster.fence(1, 2)
    assert cluster.partition("t").leader == 4


def test_a_limit_ends_the_eligibility_of_the_lost_site_and_covers_a_topics_own_value():
    cluster = stretched()
    configure(cluster, MIN_RACKS, "2", TOPIC, "t")
    cluster.fence(3, 4)
    assert configure(cluster, MIN_RACKS, None) is None
    assert len(cluster.partition("t").elr) == 1
    assert configure(cluster, RACK_LIMIT, "1") is None
    assert (cluster.partition("t").elr, cluster.image.log_config("t").min_insync_racks) == ((), 1)


def test_a_limit_that_comes_before_the_lost_site_is_fenced_leaves_the_other_a_candidate():
    cluster = stretched()
    alter(cluster, [1, 2])
    configure(cluster, RACK_LIMIT, "1")
    cluster.fence(1, 2)
    assert {3, 4} <= set(cluster.partition("t").last_known_elr)


@pytest.mark.parametrize(("kind", "name"), [(TOPIC, "t"), (BROKER, "")])
@pytest.mark.parametrize(("key", "text"), [(MIN_RACKS, "2"), ("min.insync.replicas", "3")])
def test_a_leader_that_has_not_heard_of_a_higher_minimum_cannot_shrink_its_isr(key, text, kind, name):
    cluster = ControllerWithBrokers(RACKS, RACKS, elr=True)
    cluster.topic("t", [1, 2, 3, 4])
    known = cluster.partition("t").partition_epoch
    assert configure(cluster, key, text, kind, name) is None
    assert alter(cluster, [1, 2], partition_epoch=known).error_code == ErrorCode.INVALID_UPDATE_VERSION


def test_the_controller_limits_only_for_a_whole_rack_and_until_it_is_in_sync():
    cluster = stretched()
    cluster.fence(3, 4)
    assert limit_after_a_while(cluster) is None
    cluster.heartbeat(4)
    configure(cluster, AUTO_LIMIT, "true")
    assert limit_after_a_while(cluster) is None
    cluster.fence(4)
    assert limit_after_a_while(cluster) == "1"
    cluster.heartbeat(3)
    assert limit_after_a_while(cluster) == "1"
    alter(cluster, [1, 2, 3])
    assert limit_after_a_while(cluster) is None


def test_no_request_places_a_partition_in_one_rack():
    cluster = stretched((1, 3))
    placed = [CreatableReplicaAssignment(partition_index=0, broker_ids=[1, 2])]
    topic = CreatableTopic(name="u", num_partitions=-1, replication_factor=-1, assignments=placed)
    more = CreatePartitionsTopic(
        name="t", count=2, assignments=[CreatePartitionsAssignment(broker_ids=[1, 2])]
    )
    move = ReassignableTopic(name="t", partitions=[ReassignablePartition(partition_index=0, replicas=[1, 2])])
    answers = [
        cluster.ask(CreateTopicsRequest(topics=[topic])).topics[0],
        cluster.ask(CreatePartitionsRequest(topics=[more])).results[0],
        cluster.ask(AlterPartitionReassignmentsRequest(topics=[move])).responses[0].partitions[0],
    ]
    why = "The replicas 1, 2 are only in east, and min.insync.racks is 2."
    assert {(one.error_code, one.error_message) for one in answers} == {
        (ErrorCode.INVALID_REPLICA_ASSIGNMENT, why)
    }
    cluster.topic("single", [1])


@pytest.mark.parametrize(("kind", "name"), [(TOPIC, "t"), (BROKER, "")])
@pytest.mark.parametrize(("racks", "where"), [(RACKS, "only in east"), ({}, "in no rack")])
def test_a_minimum_that_the_replicas_cannot_meet_is_refused(kind, name, racks, where):
    cluster = ControllerWithBrokers(RACKS, racks, elr=True)
    cluster.topic("t", [1, 2])
    assert configure(cluster, MIN_RACKS, "2", kind, name).startswith(f"t-0: The replicas 1, 2 are {where}")


@pytest.mark.parametrize("key", CLUSTER_WIDE)
def test_no_node_has_a_value_of_its_own(key):
    text = "true" if key == AUTO_LIMIT else "2"
    assert "whole cluster" in configure(stretched(), key, text, BROKER, "1")
    with pytest.raises(ConfigError, match=f"rafka broker config --set {key}={text}"):
        Settings.from_pairs({key: text})


def test_a_dead_broker_is_not_replaced_in_the_only_other_rack():
    cluster = stretched((1, 3), {1: "east", 2: "east", 3: "west"})
    cluster.fence(3)
    draft = Draft(cluster.image)
    heal(draft, [3])
    assert draft.records == []
    configure(cluster, RACK_LIMIT, "1")
    heal(draft, [3])
    assert draft.records[0].adding_replicas == [2]


def test_leaders_are_in_the_preferred_rack_whenever_it_has_a_replica_in_sync():
    cluster = stretched((1, 3, 2, 4))
    configure(cluster, LEADER_RACK, "west")
    cluster.topic("new", [1, 2, 4, 3])
    assert (cluster.partition("t").leader, cluster.partition("new").leader) == (1, 4)
    cluster.ask(ElectLeadersRequest(topic_partitions=None))
    assert (cluster.partition("t").leader, cluster.partition("new").leader) == (3, 4)
    cluster.fence(3)
    assert cluster.partition("t").leader == 4
    cluster.fence(4)
    assert cluster.partition("t").leader == 1


def test_apache_kafka_keeps_the_settings_off():
    cluster = ControllerWithBrokers(RACKS, RACKS, compares=False)
    cluster.topic("t", [1, 3])
    assert "ignores min.insync.racks" in configure(cluster, MIN_RACKS, "2")
    assert "ignores min.insync.racks" in configure(cluster, MIN_RACKS, "2", TOPIC, "t")
