"""The forms that the metadata image takes in a large cluster give the same answers as the plain form."""

import pickle
import tracemalloc
from random import Random

from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.config.resource_types import BROKER
from rafka.core.machine import Outbox
from rafka.core.metadata.capabilities import CAPABILITIES
from rafka.core.metadata.image import MANY_BROKERS, Image
from rafka.core.metadata.packed_partitions import PackedPartitions
from rafka.core.metadata.records import decode, encode
from rafka.core.metadata.snapshot import records_of_image, restore
from rafka.core.node.quorum.image_snapshot import ImageEncoder, encode_image
from rafka.core.raft.storage.records import SnapshotBuilder
from rafka.core.raft.voters import NO_VOTERS
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.register_broker_record import RegisterBrokerRecord
from rafka.core.stored.remove_topic_record import RemoveTopicRecord
from rafka.core.stored.topic_record import TopicRecord
from rafka.core.types import NodeId, Now, Uuid

NODE = NodeId(1)
NODE_IDS = range(5)
TOPIC_IDS = [Uuid(bytes([number]) * 16) for number in (1, 2)]


def directory_of(node_id):
    return Uuid(node_id.to_bytes(16))


def new_partition(topic_id, index, replicas):
    directories = [directory_of(node_id) for node_id in replicas]
    return PartitionRecord(
        topic_id=topic_id,
        partition_id=index,
        replicas=replicas,
        isr=replicas,
        leader=replicas[0],
        directories=directories,
    )


def image_of(records, *, may_pack=False, is_indexed=False):
    image = Image(NODE, {}, "/data", may_pack=may_pack)
    if is_indexed:
        image.index_replicas()
    for node_id in range(MANY_BROKERS):
        image.apply(RegisterBrokerRecord(broker_id=node_id))
    for record in records:
        image.apply(record)
    return image


def hosted(image, node_id):
    return sorted(
        (topic.name, partition.index, repr(partition)) for topic, partition in image.partitions_on(node_id)
    )


topic_ids = st.sampled_from(TOPIC_IDS)
indexes = st.integers(0, 2)
node_lists = st.lists(st.sampled_from(NODE_IDS), min_size=1, max_size=3)  # a broker may even be repeated
changes = st.builds(
    PartitionChangeRecord,
    topic_id=topic_ids,
    partition_id=indexes,
    replicas=st.none() | node_lists,
    isr=st.none() | node_lists,
    leader=st.integers(-2, 4),
    adding_replicas=st.sampled_from([None, None, [], [3]]),
    eligible_leader_replicas=st.sampled_from([None, None, [], [2]]),
    last_known_elr=st.sampled_from([None, None, [], [2]]),
    leader_recovery_state=st.sampled_from([-1, -1, 0, 1]),
)
creations = st.builds(
    lambda topic_id, placed: [
        TopicRecord(name=topic_id.hex(), topic_id=topic_id),
        *(new_partition(topic_id, index, replicas) for index, replicas in enumerate(placed)),
    ],
    topic_ids,
    st.lists(node_lists, min_size=1, max_size=3),
)
removals = st.builds(RemoveTopicRecord, topic_id=topic_ids)
steps = creations | st.lists(changes, min_size=1, max_size=4) | removals.map(lambda record: [record])
histories = st.lists(steps, max_size=12).map(
    lambda lists: [record for records in lists for record in records]
)


@settings(max_examples=60, deadline=None)
@given(histories)
def test_packed_and_indexed_images_equal_the_plain_one(records):
    plain = image_of(records)
    packed, indexed = image_of(records, may_pack=True), image_of(records, is_indexed=True)
    restored_packed, restored_indexed = image_of([], may_pack=True), image_of([], is_indexed=True)
    for restored in (restored_packed, restored_indexed):
        restore(restored, records_of_image(packed), 99)
    assert all(isinstance(topic.partitions, PackedPartitions) for topic in restored_packed.topics.values())
    for image in (packed, indexed, restored_packed, restored_indexed, pickle.loads(pickle.dumps(packed))):
        assert image.topics == plain.topics
        assert image.replica_counts() == plain.replica_counts()
        for node_id in NODE_IDS:
            assert hosted(image, node_id) == hosted(plain, node_id)
        for topic in image.topics.values():
            assert topic.count_leaderless() == sum(partition.leader == -1 for partition in topic.partitions)
            assert topic.partitions[1:] == plain.topics[topic.name].partitions[1:]
            for partition in topic.partitions:
                assert topic.has_replica(partition.index, NODE) == (NODE in partition.replicas)


def test_the_index_does_not_grow_with_topics_that_come_and_go():
    topic_id = TOPIC_IDS[0]
    life = [
        TopicRecord(name="t", topic_id=topic_id),
        new_partition(topic_id, 0, [2, 3]),
        RemoveTopicRecord(topic_id=topic_id),
    ]
    kept = [TopicRecord(name="kept", topic_id=TOPIC_IDS[1]), new_partition(TOPIC_IDS[1], 0, [2])]
    young, old = image_of([*kept, *life], is_indexed=True), image_of([*kept, *life * 500], is_indexed=True)
    assert len(pickle.dumps(old.replica_index)) == len(pickle.dumps(young.replica_index))


def test_a_broker_needs_at_most_200_bytes_for_a_partition_that_it_does_not_host():
    rng, count = Random(1), 3000
    values = [
        encode(new_partition(TOPIC_IDS[0], index, rng.sample(range(2, 1000), 3))) for index in range(count)
    ]
    image = image_of([TopicRecord(name="t", topic_id=TOPIC_IDS[0])], may_pack=True)
    for record_value in values:
        image.apply(decode(record_value))
    stored = pickle.dumps(image.topics)
    tracemalloc.start()
    try:
        topics = pickle.loads(stored)  # a copy, so that the caches of the image's module do not count
        size_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert len(topics["t"].partitions) == count
    assert size_bytes / count <= 200


def test_a_snapshot_that_takes_many_turns_shows_the_image_as_it_was_at_first():
    topic_id, now = TOPIC_IDS[0], Now(0, 0)
    image = image_of(
        [TopicRecord(name="t", topic_id=topic_id), *(new_partition(topic_id, n, [2, 3]) for n in range(450))]
    )
    expected = encode_image(image, 1, NO_VOTERS, contained_ms=1, wall_ms=1)
    out, snapshots = Outbox(), []
    builder = SnapshotBuilder(1, NO_VOTERS, contained_ms=1, wall_ms=1)
    ImageEncoder(out, builder, lambda data, _now: snapshots.append(data)).begin(image, now)
    turns = 1
    while not snapshots:
        image.apply(PartitionChangeRecord(topic_id=topic_id, partition_id=449, leader=3))
        image.apply(new_partition(topic_id, 449 + turns, [4]))
        for alarm in out.alarms.pop_due(now.mono, 100):
            alarm(now)
        turns += 1
    assert turns >= 4
    assert snapshots == [expected]


def test_facts_about_many_nodes_are_computed_again_when_a_node_or_its_settings_change():
    image, computations = image_of([]), []

    def ask():
        return image.node_fact("count", lambda image: computations.append(1) or len(image.brokers))

    assert ask() == MANY_BROKERS
    image.apply(TopicRecord(name="t", topic_id=TOPIC_IDS[0]))
    image.apply(new_partition(TOPIC_IDS[0], 0, [2]))
    assert (ask(), len(computations)) == (MANY_BROKERS, 1)
    image.apply(RegisterBrokerRecord(broker_id=77))
    assert (ask(), len(computations)) == (MANY_BROKERS + 1, 2)
    image.apply(ConfigRecord(resource_type=BROKER, resource_name="2", name="cordoned.log.dirs", value="*"))
    assert (ask(), len(computations)) == (MANY_BROKERS + 1, 3)
    restore(image, records_of_image(image_of([])), 99)
    assert ask() == MANY_BROKERS


def test_capabilities_have_different_subjects_because_their_facts_are_cached_by_subject():
    assert len({capability.subject for capability in CAPABILITIES}) == len(CAPABILITIES)
