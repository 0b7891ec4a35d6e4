"""The look-up of a task survives a lagging broker that denies one of the task's topics."""

from types import SimpleNamespace

import pytest

from rafka.client.errors import BrokerError
from rafka.client.network.topology import Topology
from rafka.client.positions import TopicAncestry
from rafka.core.api.metadata_response import (
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from rafka.core.errors import ErrorCode
from rafka.streams.runtime.engine.offsets import InputProgress, StampedOffset
from rafka.streams.runtime.engine.opening import look_up_task


def metadata_of(name):
    partitions = [MetadataResponsePartition(partition_index=0, leader_id=1)]
    topic = MetadataResponseTopic(name=name, topic_id=name.encode().ljust(16), partitions=partitions)
    return MetadataResponse(topics=[topic])


def test_an_input_that_is_denied_while_the_sinks_are_looked_up_is_a_retriable_error():
    cluster = SimpleNamespace(topology=Topology(), track=lambda names: None)
    plan = SimpleNamespace(
        stores=[],
        origins=["in"],
        input_topics=["in"],
        repartition_sinks=[],
        sink_topics=["out"],
        dead_letter_topics=[],
        table_sinks=[],
    )
    script = look_up_task(SimpleNamespace(cluster=cluster), plan, 0, {}, is_active=True)
    next(script)
    script.send(metadata_of("in"))
    script.send(metadata_of("in"))  # whether it is encrypted

    denial = MetadataResponseTopic(name="in", error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    cluster.topology.learn(MetadataResponse(topics=[denial]))
    with pytest.raises(BrokerError, match="topic in") as raised:
        script.send(metadata_of("out"))
    assert raised.value.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


@pytest.mark.parametrize(("end", "offset", "ahead"), [(20, 10, [0, 6]), (13, 10, [0, 3]), (8, 8, ())])
def test_no_channel_stays_beyond_a_cut(end, offset, ahead):
    committed = StampedOffset(10, {}, {}, InputProgress(ahead=[0, 6], at=(10, 4)))
    position = committed.position("in", TopicAncestry(b"id"))
    assert (position.offset, position.leader_epoch) == (16, 4)
    resumed = committed.resumed(position.offset, end)
    assert (resumed.offset, resumed.progress.ahead) == (offset, ahead)
