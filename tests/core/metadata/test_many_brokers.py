"""Responses of a node that is not the active controller, and descriptions of other brokers."""

import pytest

from rafka.core.api.allocate_producer_ids_request import AllocateProducerIdsRequest
from rafka.core.api.allocate_producer_ids_response import AllocateProducerIdsResponse
from rafka.core.api.broker_registration_request import Listener
from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_topic_partitions_request import DescribeTopicPartitionsRequest, TopicRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api_rules import RULES
from rafka.core.config.resource_types import BROKER
from rafka.core.errors import ErrorCode
from rafka.sim.clients import requests
from tests.core.metadata.cluster import CONTROLLER, ControllerWithBrokers
from tests.core.metadata.partition_requests import alter
from tests.core.metadata.world import APIS

METADATA = MetadataRequest(topics=[MetadataRequestTopic(name="t")])


def asked_of(cluster, request, **how):
    (reply,) = cluster.decide(request, **how).replies
    return cluster.wire(reply.body, request)


def test_leaders_replicas_and_racks_are_reported():
    cluster = ControllerWithBrokers([1, 2, 3], racks={1: "a", 2: "b"})
    cluster.topic("t", [1, 2, 3])
    alter(cluster, [1, 2])
    cluster.fence(3)
    told = cluster.ask(METADATA)
    assert [(b.node_id, b.host, b.port, b.rack) for b in told.brokers] == [
        (1, "host1", 9001, "a"),
        (2, "host2", 9002, "b"),
    ]
    (partition,) = told.topics[0].partitions
    assert (partition.leader_id, partition.replica_nodes, partition.isr_nodes) == (1, [1, 2, 3], [1, 2])
    assert partition.offline_replicas == [3]


def test_a_partition_whose_brokers_are_all_gone_has_no_leader():
    cluster = ControllerWithBrokers([1, 2, 3])
    cluster.topic("t", [1, 2])
    cluster.fence(1, 2)
    (partition,) = cluster.ask(METADATA).topics[0].partitions
    assert (partition.error_code, partition.leader_id) == (ErrorCode.LEADER_NOT_AVAILABLE, -1)
    assert partition.offline_replicas == [1, 2]


def test_eligible_leaders_are_reported():  # KIP-966
    cluster = ControllerWithBrokers([1, 2, 3], elr=True)
    cluster.topic("t", [1, 2, 3], min_insync_replicas="3")
    alter(cluster, [1, 3])
    request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name="t")])
    (partition,) = cluster.ask(request).topics[0].partitions
    assert (partition.isr_nodes, partition.eligible_leader_replicas, partition.last_known_elr) == (
        [1, 3],
        [2],
        [],
    )


def test_every_broker_is_reported_by_its_address_at_the_listener_that_the_client_came_to():
    cluster = ControllerWithBrokers([2])
    both = [Listener(name="CLIENTS", host="out", port=1), Listener(name="BETWEEN", host="in", port=2)]
    cluster.register(1, listeners=both)
    cluster.heartbeat(1)
    for name, address in (("CLIENTS", ("out", 1)), ("BETWEEN", ("in", 2))):
        told = asked_of(cluster, METADATA, listener=name)
        assert [(b.node_id, b.host, b.port) for b in told.brokers] == [(1, *address)], (
            "2 has no such listener"
        )


def test_a_leader_that_the_client_cannot_dial_is_none_to_it():
    cluster = ControllerWithBrokers([2])
    both = [Listener(name="CLIENTS", host="out", port=1), Listener(name="PLAINTEXT", host="in", port=2)]
    cluster.register(1, listeners=both)
    cluster.heartbeat(1)
    cluster.topic("t", [2, 1])
    for version, code in ((5, ErrorCode.LEADER_NOT_AVAILABLE), (6, ErrorCode.LISTENER_NOT_FOUND)):
        (reply,) = cluster.decide(METADATA, version, listener="CLIENTS").replies
        told = cluster.wire(reply.body, METADATA, version)
        assert [broker.node_id for broker in told.brokers] == [1]
        (partition,) = told.topics[0].partitions
        assert (partition.error_code, partition.leader_id, partition.offline_replicas) == (code, -1, [2])
    request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name="t")])
    (partition,) = asked_of(cluster, request, listener="CLIENTS").topics[0].partitions
    assert (partition.leader_id, partition.offline_replicas) == (-1, [2])


def test_the_oldest_clients_are_told_of_no_replica_that_is_not_among_the_brokers():
    cluster = ControllerWithBrokers([1, 2, 3])
    cluster.topic("t", [1, 2, 3])
    cluster.fence(3)
    told = cluster.ask(METADATA, 0)
    assert [broker.node_id for broker in told.brokers] == [1, 2]
    (partition,) = told.topics[0].partitions
    assert (partition.leader_id, partition.replica_nodes, partition.isr_nodes) == (1, [1, 2], [1, 2])
    assert partition.error_code == ErrorCode.REPLICA_NOT_AVAILABLE


def test_the_controller_that_clients_are_told_is_a_broker():
    cluster = ControllerWithBrokers([1, 2])
    assert cluster.ask(DescribeClusterRequest()).controller_id == -1, "it is a controller alone"
    cluster.controller.resign(2)
    assert cluster.ask(DescribeClusterRequest()).controller_id == 2
    assert cluster.ask(METADATA).controller_id == 2
    cluster.controller.resign(7)
    assert cluster.ask(METADATA).controller_id == -1


# ---- coordinators ------------------------------------------------------------------------------


def coordinator(cluster):
    (found,) = cluster.ask(FindCoordinatorRequest(coordinator_keys=["g"])).coordinators
    return found.error_code, found.node_id


def test_a_groups_coordinator_is_the_leader_of_its_partition_wherever_that_is():
    cluster = ControllerWithBrokers(
        [1, 2, 3],
        **{"offsets.topic.num.partitions": "5", "offsets.topic.replication.factor": "3"},
    )
    code, first = coordinator(cluster)
    assert (code, first in (1, 2, 3)) == (0, True)
    cluster.fence(first)
    code, second = coordinator(cluster)
    assert (code, second in (1, 2, 3), second != first) == (0, True, True)
    cluster.fence(*{1, 2, 3} - {first})
    assert coordinator(cluster) == (ErrorCode.COORDINATOR_NOT_AVAILABLE, -1)


# ---- a node that is not the active controller --------------------------------------------------


def test_a_topic_that_is_missing_is_asked_of_the_active_controller():
    cluster = ControllerWithBrokers([1, 2], **{"num.partitions": "3", "default.replication.factor": "2"})
    cluster.controller.resign(1)
    answer = cluster.ask(METADATA)
    assert answer.topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert cluster.image.topics == {}
    wanted = CreateTopicsRequest(topics=[requests.new_topic("t", partitions=3, replicas=2)])
    assert cluster.controller.wanted == [wanted]


def test_the_offsets_topic_is_asked_of_the_active_controller():
    cluster = ControllerWithBrokers([1])
    cluster.controller.resign(1)
    assert coordinator(cluster) == (ErrorCode.COORDINATOR_NOT_AVAILABLE, -1)
    (wanted,) = cluster.controller.wanted
    assert [t.name for t in wanted.topics] == ["__consumer_offsets"]
    assert {c.name: c.value for c in wanted.topics[0].configs}["cleanup.policy"] == "compact"


def test_only_the_active_controller_answers_broker_requests():
    cluster = ControllerWithBrokers([1])
    cluster.controller.resign(-1)
    from rafka.core.api import APIS as KAFKA_APIS

    between_nodes = [key for key in APIS if RULES[key].api.listeners == ("controller",)]
    assert set(between_nodes) == {56, 62, 63, 67, 70, 73}
    for key in between_nodes:
        request = KAFKA_APIS[key].request()
        assert asked_of(cluster, request).error_code == ErrorCode.NOT_CONTROLLER
    assert set(between_nodes) < set(APIS)


# ---- producer ids ------------------------------------------------------------------------------


def block(cluster, node_id, epoch=None):
    request = AllocateProducerIdsRequest(
        broker_id=node_id, broker_epoch=cluster.broker(node_id).epoch if epoch is None else epoch
    )
    return cluster.ask(request)


def test_every_broker_gets_blocks_of_its_own():
    cluster = ControllerWithBrokers([1, 2])
    given = [block(cluster, node_id) for node_id in (1, 2, 1)]
    assert [(one.error_code, one.producer_id_start, one.producer_id_len) for one in given] == [
        (0, 0, 1000),
        (0, 1000, 1000),
        (0, 2000, 1000),
    ]
    assert block(cluster, 1, epoch=0).error_code == ErrorCode.STALE_BROKER_EPOCH


def test_a_broker_gives_ids_of_the_block_that_the_controller_gave_it():
    cluster = ControllerWithBrokers([1])
    cluster.controller.resign(1)
    request = InitProducerIdRequest(transactional_id=None)
    assert cluster.ask(request).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert cluster.controller.wanted == [AllocateProducerIdsRequest(broker_id=CONTROLLER, broker_epoch=-1)]
    cluster.controller.granted(AllocateProducerIdsResponse(error_code=ErrorCode.NOT_CONTROLLER))
    assert cluster.ask(request).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    cluster.controller.granted(AllocateProducerIdsResponse(producer_id_start=7000, producer_id_len=1000))
    assert [cluster.ask(request).producer_id for _ in range(3)] == [7000, 7001, 7002]


def test_the_active_controllers_block_goes_to_no_other_broker():
    cluster = ControllerWithBrokers([1])
    request = InitProducerIdRequest(transactional_id=None)
    assert cluster.ask(request).producer_id == 0
    assert block(cluster, 1).producer_id_start == 1000
    assert [cluster.ask(request).producer_id for _ in range(3)] == [1, 2, 3]


@pytest.mark.parametrize("is_heard_first", [False, True])
def test_a_block_that_was_lost_with_the_leadership_and_then_granted_is_given_once(is_heard_first):
    """is_heard_first: by the metadata log, before the answer comes."""
    cluster = ControllerWithBrokers([CONTROLLER])
    request = InitProducerIdRequest(transactional_id=None)
    assert len(cluster.decide(request).records) == 1, "and they are never committed"
    cluster.controller.resign(1)
    assert cluster.ask(request).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    cluster.controller.is_active = True  # acts as another controller with the same image
    answer = cluster.decide(cluster.controller.wanted[0])
    cluster.controller.resign(1)
    if is_heard_first:
        cluster.commit(answer)
        assert cluster.ask(request).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    cluster.controller.granted(answer.replies[0].body)
    given = [cluster.ask(request).producer_id for _ in range(3)]
    if not is_heard_first:
        cluster.commit(answer)
    given += [cluster.ask(request).producer_id for _ in range(3)]
    assert given == [0, 1, 2, 3, 4, 5]


@pytest.mark.parametrize("before_the_grant", [0, 2])
def test_a_block_that_a_new_controller_proposed_and_granted_itself_is_given_once(before_the_grant):
    cluster = ControllerWithBrokers([CONTROLLER])
    request = InitProducerIdRequest(transactional_id=None)
    cluster.controller.resign(1)
    cluster.ask(request)
    cluster.controller.is_active = True
    answer = cluster.decide(cluster.controller.wanted[0])
    assert len(cluster.decide(request).records) == 1, "it waits for that commit, and is decided again"
    cluster.commit(answer)
    given = [cluster.ask(request).producer_id for _ in range(before_the_grant)]
    cluster.controller.granted(answer.replies[0].body)
    given += [cluster.ask(request).producer_id for _ in range(3)]
    assert given == list(range(given[0], given[0] + before_the_grant + 3))


# ---- settings of other brokers -----------------------------------------------------------------


def set_on(cluster, node_id, name, value):
    step = AlterableConfig(name=name, config_operation=0, value=value)
    resource = AlterConfigsResource(resource_type=BROKER, resource_name=str(node_id), configs=[step])
    (answer,) = cluster.ask(IncrementalAlterConfigsRequest(resources=[resource])).responses
    return answer.error_code


def test_the_controller_alters_the_settings_of_every_registered_broker():
    cluster = ControllerWithBrokers([1, 2])
    assert set_on(cluster, 2, "log.retention.ms", "5000") == 0
    assert cluster.image.broker_configs == {"2": {"log.retention.ms": "5000"}}
    assert cluster.image.layers().this_broker == {}, "they are another's"
    assert set_on(cluster, 2, "cordoned.log.dirs", "/only/it/knows") == 0
    assert set_on(cluster, 7, "log.retention.ms", "5000") == ErrorCode.INVALID_REQUEST
