"""Requests to which Rafka and Kafka respond differently, with the results of both.

Each case takes a connection, and a name that is also an existing topic. test_like_kafka.py runs the cases on test
brokers, and tests/jvm/differential/test_like_kafka.py checks Kafka's results against Kafka itself.
"""

import time

from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.api.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import versions_request
from rafka.core.record.builder import Record, build_batch
from tests.clients.support import create, unique, until
from tests.core.coordinator.group.streams.thread import StreamThread
from tests.core.coordinator.transaction.producer import RawProducer, fetch_offset, read_committed

SETTINGS = {"log.retention.hours": "100", "log.cleaner.backoff.ms": "50"}
"""The broker settings that the cases need."""


def error(result):
    return ErrorCode(result.error_code).name


def described(wire, topic):
    request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=True)
    return wire.ask(request).topics[0]


def produce(wire, topic, record, **producer):
    batch = bytes(build_batch([record], timestamp=time.time_ns() // 1_000_000, **producer))
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=0, records=batch)])
    request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[data])
    return wire.ask(request, 11).responses[0].partition_responses[0]


def await_group_coordinator(wire, group):
    wire.find_coordinator(group)
    until(lambda: fetch_offset(wire.ask, group, group, 0) == -1, "the coordinator has loaded")


def join(wire, group, **fields):
    await_group_coordinator(wire, group)
    return wire.ask(
        ConsumerGroupHeartbeatRequest(
            group_id=group, member_id="m", rebalance_timeout_ms=60_000, topic_partitions=[], **fields
        )
    )


def has_partitions(heartbeat):
    return bool(heartbeat.assignment and heartbeat.assignment.topic_partitions)


def started_producer(wire, name):
    wire.find_coordinator(name, key_type=1)
    producer = RawProducer(wire.ask, name, name, protocol=1)
    until(lambda: not producer.init(), "the producer has an id")
    return producer


def first_search_for_a_coordinator(wire, name):
    searches = (FindCoordinatorRequest(key_type=key_type, coordinator_keys=[name]) for key_type in (0, 1))
    return {error(wire.ask(search).coordinators[0]) for search in searches}


def automatic_creation(wire, name):
    first = error(described(wire, f"{name}-new"))
    until(lambda: described(wire, f"{name}-new").partitions, "the topic exists")
    return first


def creation_and_deletion_without_waiting(wire, name):
    topic = CreatableTopic(name=f"{name}-new", num_partitions=1, replication_factor=1)
    created = wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=0))
    deleted = wire.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=0))
    return {error(created.topics[0]), error(deleted.responses[0])}


def metadata_version(wire, _name):
    levels = wire.ask(versions_request()).finalized_features
    return next(level.max_version_level for level in levels if level.name == "metadata.version")


def source_of_retention(wire, name):
    topic = DescribeConfigsResource(resource_type=2, resource_name=name, configuration_keys=["retention.ms"])
    (config,) = wire.ask(DescribeConfigsRequest(resources=[topic], include_synonyms=True)).results[0].configs
    return config.value, config.config_source, bool(config.synonyms)


def deleted_topic_in_a_fetch_session(wire, name):
    partition = FetchPartition(partition=0, partition_max_bytes=1000)
    topic = FetchTopic(topic_id=described(wire, name).topic_id, partitions=[partition])
    until(lambda: not produce(wire, name, b"pear").error_code, "the partition has a leader")
    session = wire.ask(FetchRequest(session_epoch=0, topics=[topic])).session_id
    wire.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=30_000))
    wire.await_metadata()
    return error(wire.ask(FetchRequest(session_id=session, session_epoch=1)).responses[0].partitions[0])


def heartbeat_interval_after_a_join(wire, name):
    return join(wire, name, subscribed_topic_names=[name]).heartbeat_interval_ms


def join_of_a_share_group(wire, name):
    await_group_coordinator(wire, name)
    joined = wire.ask(ShareGroupHeartbeatRequest(group_id=name, member_id="m", subscribed_topic_names=[name]))
    return joined.heartbeat_interval_ms, has_partitions(joined)


def partitions_at_a_join_with_a_pattern(wire, name):
    responses = [join(wire, name, subscribed_topic_regex=f"{name}.*")]

    def is_assigned():
        epoch = responses[-1].member_epoch
        responses.append(
            wire.ask(ConsumerGroupHeartbeatRequest(group_id=name, member_id="m", member_epoch=epoch))
        )
        return any(map(has_partitions, responses))

    until(is_assigned, "the member has the topic")
    return has_partitions(responses[0]), error(join(wire, unique("g"), subscribed_topic_regex="(a"))


def repeated_static_join(wire, name):
    fields = {"subscribed_topic_names": [name], "instance_id": "static"}
    first, repeated = join(wire, name, **fields), join(wire, name, **fields)
    wire.ask(
        ConsumerGroupHeartbeatRequest(group_id=name, member_id="m", member_epoch=-2, instance_id="static")
    )
    return error(first), error(repeated), error(join(wire, name, **fields))


def repeated_static_join_of_streams(wire, name):
    await_group_coordinator(wire, name)
    return [error(StreamThread(wire, name, "m", "static").beat()) for _ in range(2)]


def refusal_just_after_a_commit(wire, name):
    producer = started_producer(wire, name)
    first_answers = set()
    for _ in range(10):  # Kafka refuses only if the request arrives before the markers are written
        first_answers.update(producer.add(0))
        until(lambda: not producer.add(0)[0], "the transaction has begun")
        assert not producer.end(commit=True)
    return ErrorCode.CONCURRENT_TRANSACTIONS in first_answers


def restart_during_a_transaction(wire, name):
    assert not started_producer(wire, name).send(0, b"pear")
    successor = RawProducer(wire.ask, name, name)
    first = successor.init()
    until(lambda: successor.id >= 0 or not successor.init(), "the successor has an id")
    return first.name


def other_records_with_the_same_sequence(wire, name):
    def producer_id():
        response = wire.ask(InitProducerIdRequest(transactional_id=None, producer_id=-1, producer_epoch=-1))
        return not response.error_code and [response.producer_id]

    producer = {"producer_id": until(producer_id, "an id")[0], "producer_epoch": 0, "base_sequence": 0}
    until(lambda: not produce(wire, name, b"first").error_code, "the partition has a leader")
    produce(wire, name, b"pear", **producer)
    second = produce(wire, name, b"plum", **producer)
    return error(second), second.base_offset, read_committed(wire.ask, name, 0)


def compaction_of_a_quiet_topic(wire, name):
    """Count the values of one key in a quiet topic, after the cleaner has had to come by twice for other topics."""

    def compacted_topic(suffix):
        topic = create(wire.address, f"{name}-{suffix}", cleanup_policy="compact", segment_ms=1000)
        until(lambda: not produce(wire, topic, Record(b"key", b"old")).error_code, "there is a leader")
        produce(wire, topic, Record(b"key", b"new"))
        return topic

    quiet = compacted_topic("quiet")
    for suffix in ("busy", "busy-too"):
        busy = compacted_topic(suffix)
        time.sleep(1.1)
        produce(wire, busy, Record(b"other", b"rolls the segment"))
        until(lambda busy=busy: b"old" not in read_committed(wire.ask, busy, 0), "the topic is compacted")
    return len(read_committed(wire.ask, quiet, 0))


QUICK_CASES = {
    first_search_for_a_coordinator: ({"NONE"}, {"COORDINATOR_NOT_AVAILABLE"}),  # needs a new broker
    automatic_creation: ("NONE", "UNKNOWN_TOPIC_OR_PARTITION"),
    creation_and_deletion_without_waiting: ({"NONE"}, {"REQUEST_TIMED_OUT"}),
    metadata_version: (25, 33),
    source_of_retention: (("360000000", 4, True), ("360000000", 5, False)),
    deleted_topic_in_a_fetch_session: ("UNKNOWN_TOPIC_ID", "UNKNOWN_TOPIC_OR_PARTITION"),
    heartbeat_interval_after_a_join: (500, 5000),
    join_of_a_share_group: ((100, False), (5000, False)),
    partitions_at_a_join_with_a_pattern: (
        (True, "INVALID_REGULAR_EXPRESSION"),
        (False, "INVALID_REGULAR_EXPRESSION"),
    ),
    repeated_static_join: (("NONE", "NONE", "NONE"), ("NONE", "UNRELEASED_INSTANCE_ID", "NONE")),
    repeated_static_join_of_streams: (["NONE", "NONE"], ["NONE", "UNRELEASED_INSTANCE_ID"]),
    refusal_just_after_a_commit: (False, True),
    restart_during_a_transaction: ("NONE", "CONCURRENT_TRANSACTIONS"),
    other_records_with_the_same_sequence: (
        ("OUT_OF_ORDER_SEQUENCE_NUMBER", -1, [b"first", b"pear"]),
        ("NONE", 1, [b"first", b"pear"]),
    ),
}
"""For each case, the result of a test broker by default, and that of Kafka."""
SLOW_CASES = {compaction_of_a_quiet_topic: (1, 2)}


def results(wire, cases):
    """Run the cases in their order, and return their results by name."""
    return {case.__name__: case(wire, create(wire.address, unique("t"))) for case in cases}


def expected(cases, *, of_kafka):
    return {case.__name__: both[of_kafka] for case, both in cases.items()}
