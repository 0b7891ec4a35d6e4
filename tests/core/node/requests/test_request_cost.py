"""The size up to which each request fits into a turn, and costs that must not multiply; see decision 0051.

A scenario prepares a broker for a request of some size, and returns the action that sends it.
"""

from collections import Counter
from functools import partial

import pytest

from rafka.core.api import alter_configs_request as legacy
from rafka.core.api import alter_partition_reassignments_request as moves
from rafka.core.api import incremental_alter_configs_request as incremental
from rafka.core.api import offset_commit_request as commit
from rafka.core.api import offset_fetch_request as fetch
from rafka.core.api import streams_group_heartbeat_request as streams
from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.create_acls_request import AclCreation, CreateAclsRequest
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_groups_request import DescribeGroupsRequest
from rafka.core.api.describe_topic_partitions_request import DescribeTopicPartitionsRequest, TopicRequest
from rafka.core.api.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api_rules import API_KEYS
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.node.routing import bulk
from rafka.core.node.share import manager as share_manager
from rafka.core.shape import evolve
from rafka.net.kafka.codes import errors_in
from tests.core.node.costs import (
    assert_divided,
    assert_short_turn,
    cost_of,
    counted,
    counts_bytecodes,
    lower_limit,
)
from tests.core.node.datapath.test_produce import batch, producing
from tests.core.node.share.sharing import Worker
from tests.core.node.world import World

pytestmark = pytest.mark.pure

SMALL, LARGE = 10, 30


class Broker(World):
    """A broker with a group coordinator, and topics of equal size."""

    def __init__(self, topics=1, partitions=1, **settings):
        super().__init__(share_coordinator_state_topic_num_partitions="2", **settings)
        self.client = self.connect()
        self.names, self.indexes = [f"topic-{n}" for n in range(topics)], range(partitions)
        self.ask(FindCoordinatorRequest(coordinator_keys=["g"]))
        self.ids = [one.topic_id for one in self.ask(creation(self.names, partitions)).topics]

    def ask(self, request, version=None):
        response = self.client.ask(request, version, wait_ms=100)
        assert not errors_in(response)
        return response

    def commit(self, group="g"):
        offsets = [commit.OffsetCommitRequestPartition(partition_index=index) for index in self.indexes]
        topics = [commit.OffsetCommitRequestTopic(name=name, partitions=offsets) for name in self.names]
        self.ask(commit.OffsetCommitRequest(group_id=group, topics=topics), 9)

    def fill(self):
        for index in self.indexes:
            request = producing(self.ids[0], batch(b"v"))
            request.topic_data[0].partition_data[0].index = index
            self.ask(request)


def creation(names, partitions=1):
    topics = [CreatableTopic(name=name, num_partitions=partitions, replication_factor=1) for name in names]
    return CreateTopicsRequest(topics=topics)


# ---- groups ----------------------------------------------------------------------------------------


def offset_commit(topics, partitions):
    return Broker(topics, partitions).commit


def offset_fetch(topics, partitions):
    broker = Broker(topics, partitions)
    broker.commit()
    wanted = [fetch.OffsetFetchRequestTopics(name=x, partition_indexes=broker.indexes) for x in broker.names]
    group = fetch.OffsetFetchRequestGroup(group_id="g", topics=wanted)
    return partial(broker.ask, fetch.OffsetFetchRequest(groups=[group], require_stable=True), 9)


def of_groups(request, version, count):
    broker, names = Broker(), [f"group-{n}" for n in range(count)]
    for name in names:
        broker.commit(name)
    return partial(broker.ask, request(names), version)


def all_offsets(names):
    groups = [fetch.OffsetFetchRequestGroup(group_id=name, topics=None) for name in names]
    return fetch.OffsetFetchRequest(groups=groups)


def join(broker):
    protocols = [JoinGroupRequestProtocol(name="range", metadata=b"subscription")]
    timeouts = {"session_timeout_ms": 30_000, "rebalance_timeout_ms": 30_000}
    member = broker.connect()
    member.send(JoinGroupRequest(group_id="g", protocol_type="consumer", protocols=protocols, **timeouts), 3)
    broker.run()
    return member


def rebalance(count):
    broker = Broker(group_initial_rebalance_delay_ms="100")
    members = [join(broker) for _ in range(count)]

    def complete():
        broker.wait(200)
        assert all(member.answers()[1].generation_id == 1 for member in members)

    return complete


def assignment(topics, partitions):
    broker = Broker(topics, partitions)
    request = ConsumerGroupHeartbeatRequest(
        group_id="g",
        member_id="m",
        rebalance_timeout_ms=1000,
        subscribed_topic_names=broker.names,
        topic_partitions=[],
    )

    def assign():
        assert len(broker.ask(request).assignment.topic_partitions) == topics

    return assign


def task_assignment(count):
    broker = Broker(1, count, group_streams_initial_rebalance_delay_ms="0")
    source = streams.Subtopology(subtopology_id="0", source_topics=broker.names)
    request = streams.StreamsGroupHeartbeatRequest(
        group_id="g",
        member_id="m",
        process_id="p",
        rebalance_timeout_ms=1000,
        topology=streams.Topology(subtopologies=[source]),
        active_tasks=[],
        standby_tasks=[],
        warmup_tasks=[],
    )

    def assign():
        assert len(broker.ask(request).active_tasks[0].partitions) == count

    return assign


def share_group(count, step):
    """Prepare the first heartbeats (step 0), the fetch that loads the partitions (1), or an idle fetch (2)."""
    broker = Broker(1, count)
    worker = Worker(broker.client, broker.names[0], broker.ids[0], "m")

    def assign():
        while len(worker.assigned) < count:
            assert worker.heartbeat().error_code == 0
            broker.wait(2000)

    def poll(indexes):
        broker.ask(worker.fetch_request(indexes=indexes, min_bytes=1, max_bytes=1000, max_wait_ms=100))
        (shard, other) = broker.node.coordinators.find(SHARE_GROUP_STATE).shards.values()
        assert [one.start_offset for one in (shard.states | other.states).values()] == [0] * count

    steps = [assign, partial(poll, broker.indexes), partial(poll, ())]
    for earlier in steps[:step]:
        earlier()
    return steps[step]


# ---- topics and partitions -------------------------------------------------------------------------


def of_topics(request, count):
    broker = Broker(count)
    return partial(broker.ask, request(broker.names))


def metadata(names):
    return MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in names])


def partition_pages(names):
    return DescribeTopicPartitionsRequest(topics=[TopicRequest(name=name) for name in names])


def configs(names):
    topics = [DescribeConfigsResource(resource_type=2, resource_name=name) for name in names]
    return DescribeConfigsRequest(resources=topics, include_synonyms=True)


def distinct_configs(count):
    broker, names = Broker(), [f"own-{n}" for n in range(count)]
    for n, name in enumerate(names):
        broker.create(name, retention_ms=str(1000 + n))
    return partial(broker.ask, configs(names))


def topic_deletion(count):
    broker = Broker(count)
    broker.commit()
    return partial(broker.ask, DeleteTopicsRequest(topic_names=broker.names, timeout_ms=1000), 5)


def of_partitions(request, count):
    broker = Broker(1, count)
    broker.fill()
    return partial(broker.ask, request(broker.names[0], broker.indexes))


def offsets_by_time(name, indexes):
    wanted = [ListOffsetsPartition(partition_index=index, timestamp=5) for index in indexes]
    return ListOffsetsRequest(topics=[ListOffsetsTopic(name=name, partitions=wanted)])


def record_deletion(name, indexes):
    wanted = [DeleteRecordsPartition(partition_index=index, offset=1) for index in indexes]
    return DeleteRecordsRequest(topics=[DeleteRecordsTopic(name=name, partitions=wanted)], timeout_ms=1000)


def acl_creation(count):
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    broker = Broker(authorizer_class_name=authorizer, super_users="User:ANONYMOUS")
    read = {"resource_type": 2, "resource_pattern_type": 3, "operation": 3, "permission_type": 3}
    acls = [AclCreation(resource_name=f"t{n}", principal="User:u", host="*", **read) for n in range(count)]
    return partial(broker.ask, CreateAclsRequest(creations=acls))


def alteration(names, module=incremental, **more):
    request = module.AlterConfigsRequest if module is legacy else module.IncrementalAlterConfigsRequest
    change = [module.AlterableConfig(name="retention.ms", value="5000")]
    resources = [
        module.AlterConfigsResource(resource_type=2, resource_name=name, configs=change) for name in names
    ]
    return request(resources=resources, **more)


def election(wanted, **more):
    topics = wanted and [TopicPartitions(topic=name, partitions=indexes) for name, indexes in wanted]
    return ElectLeadersRequest(topic_partitions=topics, **more)


def reassignment(wanted):
    def partition(index):
        return moves.ReassignablePartition(partition_index=index, replicas=[1 if index != 1 else 9])

    topics = [moves.ReassignableTopic(name=name, partitions=list(map(partition, x))) for name, x in wanted]
    return moves.AlterPartitionReassignmentsRequest(topics=topics)


def set_part_size(monkeypatch, size):
    for key, arrays in bulk.BULK_ARRAYS.items():
        monkeypatch.setitem(bulk.BULK_ARRAYS, key, [evolve(one, size=size) for one in arrays])


def of_leaders(request, count):
    broker = Broker(1, count)
    return partial(broker.client.ask, request([(broker.names[0], broker.indexes)]), wait_ms=100)


UNDIVIDED = {
    "OffsetCommit, partitions": (800, partial(offset_commit, 1)),
    "OffsetCommit, topics": (400, partial(offset_commit, partitions=1)),
    "OffsetFetch, partitions": (2000, partial(offset_fetch, 1)),
    "OffsetFetch, topics": (750, partial(offset_fetch, partitions=1)),
    "ListGroups, groups": (2000, partial(of_groups, lambda _: ListGroupsRequest(), None)),
    "JoinGroup, members": (450, rebalance),
    "ConsumerGroupHeartbeat, partitions": (1000, partial(assignment, 1)),
    "ConsumerGroupHeartbeat, topics": (450, partial(assignment, partitions=1)),
    "StreamsGroupHeartbeat, tasks": (1000, task_assignment),
    "ShareGroupHeartbeat, new partitions": (130, partial(share_group, step=0)),
    "ShareFetch, idle partitions": (1000, partial(share_group, step=2)),
    "Metadata, all topics": (1200, partial(of_topics, lambda _: MetadataRequest(topics=None))),
    "Metadata, named topics": (950, partial(of_topics, metadata)),
    "DescribeTopicPartitions, topics": (650, partial(of_topics, partition_pages)),
    "DeleteRecords, partitions": (650, partial(of_partitions, record_deletion)),
    "CreateAcls, ACLs": (400, acl_creation),
}
IN_PARTS = {
    "OffsetFetch, groups": (3000, partial(of_groups, all_offsets, 9)),
    "DescribeGroups, groups": (5000, partial(of_groups, lambda ids: DescribeGroupsRequest(groups=ids), None)),
    "DeleteGroups, groups": (5000, partial(of_groups, lambda x: DeleteGroupsRequest(groups_names=x), None)),
    "DescribeConfigs, topics with distinct overrides": (3000, distinct_configs),
    "IncrementalAlterConfigs, topics": (1500, partial(of_topics, alteration)),
    "CreateTopics, topics": (2000, partial(of_topics, lambda names: creation(f"new-{x}" for x in names))),
    "DeleteTopics, topics": (3000, topic_deletion),
    "ListOffsets, partitions by time": (5000, partial(of_partitions, offsets_by_time)),
    "AlterPartitionReassignments, partitions": (4000, partial(of_leaders, reassignment)),
    "ElectLeaders, partitions": (5000, partial(of_leaders, election)),
}


def longest_turn(action):
    return cost_of(action).longest


def cost_per_entry(small, large):
    return (large.total() - small.total()) / (LARGE - SMALL)


def assert_fits(small, large, size):
    """Extrapolate from a turn at SMALL and at LARGE."""
    assert_short_turn(large.total() + cost_per_entry(small, large) * (size - LARGE), large)


@counts_bytecodes
@pytest.mark.parametrize("name", UNDIVIDED)
def test_a_request_of_the_documented_size(name):
    size, scenario = UNDIVIDED[name]
    scenario(2)()  # imports modules and compiles codecs
    small, large = longest_turn(scenario(SMALL)), longest_turn(scenario(LARGE))
    assert large.total() > small.total(), "the longest turn is not the one that grows"
    assert_fits(small, large, size)


@counts_bytecodes
@pytest.mark.parametrize("name", IN_PARTS)
def test_a_divided_request_of_the_documented_size(monkeypatch, name):
    """The first and the last turn grow with the request, and those between with a part, which is half of it here."""
    size, scenario = IN_PARTS[name]
    part_size = bulk.BULK_ARRAYS[API_KEYS[name.partition(",")[0]]][0].size

    def turns(count):
        set_part_size(monkeypatch, count // 2)
        action = scenario(count + 1)  # the last part is small, since its end shares a turn with the response
        with counted() as costs:
            action()
        (end,) = [n for n, turn in enumerate(costs.turns) if f"{bulk.__name__}:_joined" in turn]
        return costs.turns[0], max(costs.turns[1:end], key=Counter.total), costs.turns[end]

    turns(2)  # imports modules and compiles codecs
    small, large = turns(SMALL), turns(LARGE)
    assert large[1].total() > small[1].total(), "the longest turn is not the one that grows"
    for costs in zip(small, large, (size, 2 * part_size, size), strict=True):
        assert_fits(*costs)


@counts_bytecodes
def test_a_share_fetch_loads_its_partitions_over_several_turns(monkeypatch):
    lower_limit(monkeypatch, share_manager, "LARGE_STEP_NS")
    assert_divided(partial(share_group, step=1), 10, scale=10, within="rafka.core.coordinator.")


def cost_in_groups(action):
    return sum(count for function, count in longest_turn(action).items() if ".coordinator.group." in function)


@counts_bytecodes
def test_a_join_costs_the_same_in_a_group_of_any_size():
    broker = Broker(group_initial_rebalance_delay_ms="100")
    costs = []
    for _ in range(2):
        for _ in range(SMALL):
            join(broker)
        costs.append(cost_in_groups(partial(join, broker)))
    assert 0 < costs[0] == costs[1]


@counts_bytecodes
def test_the_offsets_are_searched_once_for_all_deleted_topics():
    small, large = (cost_in_groups(topic_deletion(count)) for count in (SMALL, LARGE))
    assert 0 < large / LARGE <= small / SMALL
