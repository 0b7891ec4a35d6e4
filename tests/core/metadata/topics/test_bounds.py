"""The ceilings and floors on topics."""

import pytest

from rafka.core.api.alter_configs_request import AlterableConfig, AlterConfigsRequest, AlterConfigsResource
from rafka.core.api.create_partitions_request import CreatePartitionsRequest, CreatePartitionsTopic
from rafka.core.api.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError, ErrorCode
from rafka.core.metadata.capabilities import TOPIC_BOUNDS, lacks_required
from rafka.core.stored.register_controller_record import RegisterControllerRecord
from tests.core.metadata.node_releases import KAFKA
from tests.core.node.topic_steps import alter
from tests.core.tenant.tenant_world import TenantWorld, call

CEILINGS = "max.message.bytes:2000000,retention.ms:5000,unclean.leader.election.enable:false,partitions:3"
FLOORS = "segment.ms:60000,min.cleanable.dirty.ratio:0.25"


@pytest.fixture
def world():
    return TenantWorld("alpha", topic_ceilings=CEILINGS, topic_floors=FLOORS)


def create(client, name="t", configs=None, **fields):
    """Return the error message, or None."""
    given = [CreatableTopicConfig(name=key, value=text) for key, text in (configs or {}).items()]
    topic = CreatableTopic(
        name=name, configs=given, **{"num_partitions": -1, "replication_factor": -1} | fields
    )
    (result,) = client.ask(CreateTopicsRequest(topics=[topic])).topics
    assert result.error_code in (0, ErrorCode.POLICY_VIOLATION)
    return result.error_message


def replace(client, configs):
    given = [AlterableConfig(name=key, value=text) for key, text in configs.items()]
    resource = AlterConfigsResource(resource_type=TOPIC, resource_name="t", configs=given)
    return client.ask(AlterConfigsRequest(resources=[resource])).responses[0].error_message


@pytest.mark.parametrize("listener", ["PLAINTEXT", "alpha"])
@pytest.mark.parametrize(
    ("name", "inside", "outside", "bound"),
    [
        ("max.message.bytes", "2000000", "2000001", "at most 2000000 (topic.ceilings"),
        ("retention.ms", "0", "-1", "at most 5000 (topic.ceilings"),
        ("unclean.leader.election.enable", "false", "true", "at most false (topic.ceilings"),
        ("segment.ms", "60000", "59999", "at least 60000 (topic.floors"),
        ("min.cleanable.dirty.ratio", "0.25", "0.2", "at least 0.25 (topic.floors"),
    ],
)
def test_every_way_to_a_setting_is_refused_with_its_bound(world, listener, name, inside, outside, bound):
    client, refusal = world.enter(listener), f"{name} must be {bound} of the cluster), not {outside}."
    assert create(client, configs={name: outside}) == refusal
    assert create(client, configs={name: inside}) is None
    assert alter(client, **{name: outside}) == replace(client, {name: outside}) == refusal


def test_a_default_that_is_out_of_bounds_gives_way_to_the_bound():
    world = TenantWorld(topic_ceilings=CEILINGS, num_partitions="8")
    client, image = world.connect(), world.node.image
    create(client)
    client.ask(MetadataRequest(topics=[MetadataRequestTopic(name="auto")], allow_auto_topic_creation=True))
    for name in ("t", "auto"):
        assert (image.own_config(name), len(image.topic(name).partitions)) == ({"retention.ms": "5000"}, 3)
    for reset in (lambda: alter(client, retention_ms=None), lambda: replace(client, {})):
        assert (alter(client, retention_ms="7"), reset()) == (None, None)
        assert image.own_config("t") == {"retention.ms": "5000"}


def test_partitions_and_replicas_are_bounded_too(world):
    client = world.connect()
    manual = [CreatableReplicaAssignment(partition_index=index, broker_ids=[1]) for index in range(4)]
    assert (
        "partitions must be at most 3"
        in create(client, num_partitions=4)
        == create(client, assignments=manual)
    )
    assert (
        create(client, "few")
        is alter(client, "", BROKER, topic_floors="partitions:3,replication.factor:2")
        is None
    )
    for count, code in ((4, ErrorCode.POLICY_VIOLATION), (2, 0)):
        more = CreatePartitionsTopic(name="few", count=count, assignments=None)
        assert client.ask(CreatePartitionsRequest(topics=[more])).results[0].error_code == code
    assert "replication.factor must be at least 2" in create(client, replication_factor=1)


def test_the_topics_of_brokers_have_no_bounds(world):
    world.change("alpha", {"topic.ceilings": "partitions:1"})
    assert alter(world.connect(), "", BROKER, topic_ceilings="partitions:1,segment.bytes:2000000") is None
    call(world.enter("alpha"), "FindCoordinator")
    assert len(world.node.image.topic("__consumer_offsets").partitions) == 2


def test_a_topic_that_is_older_than_a_bound_keeps_its_values():
    world = TenantWorld()
    client = world.connect()
    create(client, configs={"segment.ms": "5"})
    assert alter(client, "", BROKER, topic_ceilings=CEILINGS, topic_floors=FLOORS) is None
    world.restart()
    client = world.connect()
    assert alter(client, flush="os") is replace(client, {"segment.ms": "5", "flush": "fsync"}) is None
    assert world.node.image.own_config("t") == {"segment.ms": "5", "flush": "fsync"}
    assert "at least 60000" in alter(client, segment_ms="6")


def test_a_tenants_bound_replaces_the_clusters_and_the_tenant_sees_the_result(world):
    own = {"topic.ceilings": "max.message.bytes:9000000,segment.ms:500", "topic.floors": "partitions:2"}
    assert world.change("alpha", own).error_code == 0
    client = world.enter("alpha")
    assert create(client, configs={"max.message.bytes": "9000000", "segment.ms": "400"}) is None
    assert "(topic.ceilings of tenant 'alpha')" in alter(client, max_message_bytes="9000001")
    assert "(topic.ceilings of the cluster)" in alter(client, retention_ms="5001")
    assert "(topic.floors of the cluster)" in create(world.connect(), configs={"segment.ms": "400"})
    asked = DescribeConfigsResource(
        resource_type=BROKER, resource_name="1", configuration_keys=["topic.floors"]
    )
    (shown,) = client.ask(DescribeConfigsRequest(resources=[asked])).results[0].configs
    assert shown.value == "partitions:2,min.cleanable.dirty.ratio:0.25"


def test_a_tenant_with_a_limit_of_storage_cannot_keep_deleted_files(world):
    client = world.enter("alpha")
    assert create(client, configs={"file.delete.delay.ms": "60001"}) is None
    world.change("alpha", {"max.storage.bytes": 10**6})
    assert "at most 60000 (max.storage.bytes of tenant 'alpha')" in alter(
        client, file_delete_delay_ms="60002"
    )
    world.change("alpha", {"topic.ceilings": "file.delete.delay.ms:70000"})
    assert alter(client, file_delete_delay_ms="60002") is None


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("segment.ms=5", "Each entry is name:value"),
        ("segment.mss:5", "did you mean segment.ms?"),
        ("cleanup.policy:delete", "neither a number nor a boolean"),
        ("segment.ms:5,segment.ms:6", "named twice"),
        ("segment.ms:1h", "segment.ms:1h: Not a number"),
        ("partitions:0", "at least 1"),
    ],
)
def test_a_bound_that_cannot_work_is_refused(world, text, reason):
    with pytest.raises(ConfigError, match=reason):
        Settings.from_pairs({"topic.floors": text})
    assert reason in alter(world.connect(), "", BROKER, topic_floors=text)
    assert reason in world.change("alpha", {"topic.floors": text}).error_message


def test_the_bounds_of_a_tenant_count_as_in_use(world):
    for text in ("partitions:2", None):
        world.change("alpha", {"topic.floors": text})
        assert TOPIC_BOUNDS.is_used(world.node.image) == bool(text)


def test_apache_kafka_stays_out_while_the_metadata_has_bounds():
    world = TenantWorld()
    assert not lacks_required(KAFKA, world.node.image)
    alter(world.connect(), "", BROKER, topic_ceilings="partitions:2")
    assert lacks_required(KAFKA, world.node.image)


def test_bounds_are_consistent_shared_by_all_brokers_and_known_to_all_nodes(world):
    client, crossed = world.connect(), {"topic.floors": "partitions:4", "topic.ceilings": "partitions:3"}
    with pytest.raises(ConfigError, match="above its ceiling of 3"):
        Settings.from_pairs(crossed)
    assert "above its ceiling of 3" in alter(client, "", BROKER, topic_floors="partitions:4")
    assert "above its ceiling of 3" in world.change("alpha", crossed).error_message
    assert "applies to the whole cluster" in alter(client, "1", BROKER, topic_floors="partitions:2")
    world.node.image.apply(RegisterControllerRecord(controller_id=7))
    assert "Node 7 runs a version" in alter(client, "", BROKER, topic_floors="partitions:2")
    assert "Node 7 runs a version" in world.change("alpha", {"topic.floors": "partitions:2"}).error_message


def test_a_floor_on_partitions_leaves_registries_and_connectors_their_one():
    client, compacted = TenantWorld(topic_floors="partitions:3").connect(), {"cleanup.policy": "compact"}
    assert create(client, "_schemas", compacted, num_partitions=1) is None
    assert "at least 3" in create(client, "a", compacted, num_partitions=2)
    assert "at least 3" in create(client, "b", num_partitions=1)
