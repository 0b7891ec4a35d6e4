"""The broker logs who changed what, why groups rebalance, and why data was deleted."""

import json

import pytest

from rafka.core.api.consumer_group_describe_request import ConsumerGroupDescribeRequest
from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.create_partitions_request import CreatePartitionsRequest, CreatePartitionsTopic
from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.describe_groups_request import DescribeGroupsRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from rafka.core.api.leave_group_request import LeaveGroupRequest, MemberIdentity
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest, Subtopology, Topology
from rafka.core.api.sync_group_request import SyncGroupRequest
from rafka.core.client_identity import FORWARDED_CLIENT
from rafka.core.config.loggers import logger_of
from rafka.core.config.resource_types import BROKER
from rafka.core.config.security.secret import HIDDEN
from rafka.core.coordinator.group import history
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.node.requests.metadata_notes import MetadataNotes
from rafka.core.stored.config_record import ConfigRecord
from tests.core.node.fleet import Fleet
from tests.core.node.requests.groups import commit
from tests.core.node.requests.topics import alter, creating
from tests.core.node.share.share_queue import Queue
from tests.core.node.tiering.tiered import CHECK_MS, Tiered
from tests.core.node.world import KEYS, World

AUTHOR = {"principal": "User:ANONYMOUS", "client_id": "test", "host": "127.0.0.1"}


def reasons(world, name):
    return [fields["reason"] for fields in world.lines(name)]


@pytest.fixture
def world():
    world = World()
    world.create("orders")
    world.connect().ask(FindCoordinatorRequest(coordinator_keys=["g"]))
    return world


def test_the_life_of_a_topic_is_logged_with_its_author():
    world = World()
    client = world.connect()
    client.ask(MetadataRequest(topics=[MetadataRequestTopic(name="ordres")]), client_id="typist")
    client.ask(creating("t", partitions=2))
    client.ask(creating("t"))  # refused, and so not logged
    client.ask(CreatePartitionsRequest(topics=[CreatePartitionsTopic(name="t", count=5, assignments=None)]))
    alter(client, "retention.ms", "1000")
    alter(client, "retention.ms", None)
    client.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="t")]))
    created = [
        (line["topic"], line["partitions"], line["automatic"], line["client_id"])
        for line in world.lines("topic created")
    ]
    assert created == [("ordres", 1, True, "typist"), ("t", 2, False, "test")]
    assert world.lines("topic grown") == [{"topic": "t", "from": 2, "to": 5, **AUTHOR}]
    assert world.lines("setting changed") == [
        {"topic": "t", "setting": "retention.ms", "from": "(default)", "to": "1000", **AUTHOR},
        {"topic": "t", "setting": "retention.ms", "from": "1000", "to": "(default)", **AUTHOR},
    ]
    assert world.lines("topic deleted") == [
        {"topic": "t", "id": world.lines("topic created")[1]["id"], **AUTHOR}
    ]
    assert {logger_of(name) for _, name in world.notes if name.startswith(("topic", "setting"))} == {
        "rafka.topics"
    }


@pytest.mark.parametrize(
    "name", ["ssl.key.password", "listener.name.a.plain.sasl.jaas.config", "of.a.plugin"]
)
def test_only_values_that_are_known_to_be_public_are_logged(name):
    image = World().node.image
    image.broker_configs["1"] = {name: "old secret"}
    record = ConfigRecord(resource_type=BROKER, resource_name="1", name=name, value="new secret")
    event = Requested(1, 1, KEYS["IncrementalAlterConfigs"], 1, "test", None)
    (note,) = MetadataNotes(image, [record], (event, FORWARDED_CLIENT)).build()
    assert (note.fields["setting"], note.fields["from"], note.fields["to"]) == (name, HIDDEN, HIDDEN)
    assert "secret" not in json.dumps(note.fields).replace(HIDDEN, "")


def test_a_cluster_logs_authors_and_leader_changes():
    fleet = Fleet(1)
    controller = fleet.found(1)
    broker = fleet.add(2, "broker")
    fleet.serve()
    request = creating("t", partitions=2)
    request.topics[0].replication_factor = 2
    assert not broker.answer(request).topics[0].error_code
    broker.answer(MetadataRequest(topics=[MetadataRequestTopic(name="ordres")]))
    fleet.wait(1000)

    def lines(host, name):
        return [fields for note_name, fields in host.notes if note_name == name]

    assert lines(controller, "topic created")[0].items() >= {"topic": "t", "client_id": "test"}.items()
    assert lines(controller, "topic created")[0]["host"] == lines(broker, "topic requested")[0]["host"] != ""
    assert [(line["topic"], line["client_id"]) for line in lines(broker, "topic requested")] == [
        ("ordres", "test")
    ]
    fleet.down.add(2)
    fleet.until(lambda: lines(controller, "leader changed"))
    (moved,) = [line for line in lines(controller, "leader changed") if line["topic"] == "t"]
    assert (moved["leader"], moved["isr"]) == ("2->1", "2,1->1")
    assert moved["reason"] == "broker 2 no longer answers, and is fenced"
    assert [line["isr"] for line in lines(controller, "in-sync replicas changed")] == ["1,2->1"]


def joining(member_id="", **fields):
    protocols = [JoinGroupRequestProtocol(name="range", metadata=b"")]
    timeouts = {"session_timeout_ms": 10_000, "rebalance_timeout_ms": 7_000}
    return JoinGroupRequest(
        group_id="g", member_id=member_id, protocol_type="consumer", protocols=protocols, **timeouts | fields
    )


def join_classic(world, *, syncs=True, **fields):
    client = world.connect()
    member_id = client.ask(joining(**fields)).member_id
    generation = client.ask(joining(member_id, **fields), wait_ms=7_000).generation_id
    if syncs:
        sync = SyncGroupRequest(group_id="g", member_id=member_id, generation_id=generation)
        assert not client.ask(sync, 3).error_code
    return member_id


def rebalances(world, request):
    (group,) = world.connect().ask(request).groups
    return group.rebalances


def test_a_classic_group_logs_and_remembers_what_its_clients_say(world):
    member_id = join_classic(world, reason="need to join")
    leaving = MemberIdentity(member_id=member_id, reason="poll timeout\nhas expired" + "!" * 5000)
    world.connect().ask(LeaveGroupRequest(group_id="g", members=[leaving]))
    joined, left = rebalances(world, DescribeGroupsRequest(groups=["g"], with_rebalances=True))
    assert (joined.epoch, joined.reason, joined.client_reason) == (1, history.JOINED, "need to join")
    assert (left.epoch, left.reason, left.member_id, left.host) == (2, history.LEFT, member_id, "127.0.0.1")
    assert left.client_reason.startswith("poll timeout\nhas expired")
    assert len(left.client_reason) <= 300
    assert reasons(world, "group rebalancing") == [history.JOINED, history.LEFT]
    assert world.lines("group stable") == [{"group": "g", "epoch": 1, "members": 1}]
    assert [line["client_reason"] for line in world.lines("member removed")] == [left.client_reason]
    assert rebalances(world, DescribeGroupsRequest(groups=["g"])) == [], "only a client that asks gets them"


def test_each_timeout_of_a_classic_group_has_its_own_reason(world):
    join_classic(world, session_timeout_ms=60_000)
    join_classic(world, syncs=False, session_timeout_ms=60_000)
    world.wait(7_000)
    join_classic(world)
    world.wait(10_000)
    assert reasons(world, "member removed") == [
        history.NOT_REJOINED,
        history.NOT_SYNCED,
        history.session_expired(10_000),
    ]


def test_a_consumer_group_logs_joins_subscriptions_topics_and_timeouts(world):
    client = world.connect()

    def beat(**fields):
        response = client.ask(ConsumerGroupHeartbeatRequest(group_id="g", member_id="m", **fields))
        assert not response.error_code
        return response.member_epoch

    epoch = beat(subscribed_topic_names=["orders"], rebalance_timeout_ms=1000, topic_partitions=[])
    epoch = beat(member_epoch=epoch)
    epoch = beat(member_epoch=epoch, subscribed_topic_names=["orders", "later"])
    world.create("later")
    beat(member_epoch=epoch)
    world.wait(46_000)
    expected = [history.JOINED, history.RESUBSCRIBED, history.TOPICS_CHANGED, history.session_expired(45_000)]
    assert reasons(world, "group rebalancing") == expected
    assert reasons(world, "member removed") == expected[-1:]
    request = ConsumerGroupDescribeRequest(group_ids=["g"], with_rebalances=True)
    assert [rebalance.reason for rebalance in rebalances(world, request)] == expected
    client.ask(DeleteGroupsRequest(groups_names=["g"]))
    beat(subscribed_topic_names=["orders"], rebalance_timeout_ms=1000, topic_partitions=[])
    assert len(rebalances(world, request)) == 1, "a new group of the same name has no history"


def test_a_streams_group_logs_a_join_and_a_timeout(world):
    topology = Topology(subtopologies=[Subtopology(subtopology_id="0", source_topics=["orders"])])
    tasks = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    world.connect().ask(
        StreamsGroupHeartbeatRequest(
            group_id="g", member_id="m", topology=topology, process_id="p", rebalance_timeout_ms=1000, **tasks
        )
    )
    world.wait(46_000)
    assert reasons(world, "group rebalancing") == [history.JOINED, history.session_expired(45_000)]
    assert [line["member"] for line in world.lines("member removed")] == ["m"]


def test_a_share_group_logs_its_members_and_its_administrators():
    queue = Queue(3)
    queue.join().heartbeat(member_epoch=-1)
    assert not queue.admin.reset(2)
    assert not queue.admin.delete_offsets()
    queue.connect().ask(DeleteGroupsRequest(groups_names=["jobs"]))
    assert reasons(queue, "group rebalancing") == [history.JOINED, history.TOPICS_CHANGED, history.LEFT]
    assert reasons(queue, "member removed") == [history.LEFT]
    assert queue.lines("offsets reset") == [{"group": "jobs", "topic": "jobs", "offsets": "0:2", **AUTHOR}]
    assert queue.lines("offsets deleted") == [{"group": "jobs", "topics": "jobs", **AUTHOR}]
    assert queue.lines("group deleted") == [{"group": "jobs", **AUTHOR}]


def test_the_history_is_bounded(world):
    kept = history.GroupHistory(Outbox())
    for number in range(history.GROUPS_MAX):
        kept.rebalancing(f"old-{number}", "classic", 1, history.Cause("why"), world.now)
    for epoch in range(100):
        kept.rebalancing("g", "classic", epoch, history.Cause("why"), world.now)
    response = world.connect().ask(DescribeGroupsRequest(groups=["g", "old-0", "old-1"]), 5)
    kept.add_to(response)
    epochs = {group.group_id: [row.epoch for row in group.rebalances] for group in response.groups}
    assert epochs == {"g": list(range(90, 100)), "old-0": [], "old-1": [1]}


def test_resets_are_logged_but_not_the_commits_of_a_consumer_without_a_group(world):
    for offset in (1, 5, 2):
        commit(world, "manual", offset)
    join_classic(world)
    world.wait(10_000)
    commit(world, "g", 9)
    assert [(line["group"], line["offsets"]) for line in world.lines("offsets reset")] == [
        ("manual", "0:5->2"),
        ("g", "0:9"),
    ]
    world.connect().ask(DeleteGroupsRequest(groups_names=["g", "missing"]))
    assert world.lines("group deleted") == [{"group": "g", **AUTHOR}]


def test_expired_offsets_are_logged_with_the_reason(world):
    commit(world, "old", 1)
    world.ahead_ms = 8 * 86_400_000
    commit(world, "new", 1)
    world.wait(600_000)
    world.connect().ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="orders")]))
    assert [(line["group"], line["topics"], line["reason"]) for line in world.lines("offsets expired")] == [
        ("old", "orders", "unused for offsets.retention.minutes=10080"),
        ("new", "orders", "the topic was deleted"),
    ]
    assert [line["group"] for line in world.lines("group expired")] == ["old"]


@pytest.mark.parametrize(
    ("limit", "reason"),
    [
        ({"retention_ms": "1000"}, "older than retention.ms=1000"),
        ({"retention_bytes": "0"}, "beyond retention.bytes=0"),
    ],
)
def test_retention_logs_the_offsets_and_the_setting(limit, reason):
    queue = Queue(3, topic=limit)
    queue.wait(31_000)
    (line,) = queue.lines("records deleted")
    assert (line["log"], line["offsets"], line["reason"]) == ("jobs-0", "0-2", reason)


def test_a_tiered_topic_tells_local_copies_requests_and_retention_apart():
    world = Tiered().fill()
    assert set(reasons(world, "records deleted locally")) == {"beyond local.retention.bytes=1"}
    assert (world.delete_before(2), world.delete_before(1)) == (2, 2)
    assert world.lines("records deleted on request") == [{"log": "jobs-0", "offsets": "0-1", **AUTHOR}]
    assert world.lines("records deleted") == []
    assert world.alter(retention_ms="6000000") is None
    world.wait(3 * CHECK_MS)
    assert world.lines("records deleted") == [
        {"log": "jobs-0", "offsets": "2-3", "reason": "older than retention.ms=6000000"}
    ]
