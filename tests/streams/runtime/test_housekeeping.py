"""Repartition topics are purged as far as the group has committed now, whatever an instance remembers."""

from types import SimpleNamespace

import pytest

from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.link import InFlightRequest
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import ClientOutbox
from rafka.core.api.offset_fetch_response import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)
from rafka.core.errors import ErrorCode
from rafka.core.time_units import MS
from rafka.core.types import Now
from rafka.streams.runtime.engine.housekeeping import StreamsHousekeeping
from rafka.streams.runtime.engine.settings import StreamsSettings

PLACE = TopicPartition("app-moved-repartition", 0)


class OneNode:
    """A network client that keeps its requests."""

    failure = ""
    topology = SimpleNamespace(
        addresses={1: None}, leader=lambda *_: 1, topic_id=lambda _: bytes(16), name_of=lambda name, _: name
    )

    def __init__(self):
        self.calls = []

    def ask(self, request, owner, now, *, node=None, lane="", **_):
        self.calls.append(InFlightRequest(request, owner, node, lane, now.mono))
        return self.calls[-1]


@pytest.mark.parametrize(
    ("committed", "code", "frozen_ms", "purged"),
    [
        pytest.param(100, ErrorCode.NONE, 0, [100], id="as it remembers"),
        pytest.param(3, ErrorCode.NONE, 0, [3], id="after a reset and three records"),
        pytest.param(-1, ErrorCode.NONE, 0, [], id="after a reset"),
        pytest.param(100, ErrorCode.UNKNOWN_MEMBER_ID, 0, [], id="removed from the group"),
        pytest.param(100, ErrorCode.NONE, 45_000, [], id="frozen with the answer unread"),
    ],
)
def test_an_instance_that_remembers_offset_100_purges_by_a_fresh_answer(committed, code, frozen_ms, purged):
    cluster = OneNode()
    group, scripts = CoordinatorClient(cluster, "app"), ScriptRunner(cluster, ClientOutbox())
    group.node = 1
    housekeeping = StreamsHousekeeping(group, scripts, SimpleNamespace(checkpoints={}), StreamsSettings())
    housekeeping.sweep({PLACE: 100}, (), Now(0, 0))
    partitions = [OffsetFetchResponsePartitions(partition_index=0, committed_offset=committed)]
    topics = [OffsetFetchResponseTopics(name=PLACE.topic, partitions=partitions)]
    question, later = cluster.calls.pop(), Now(frozen_ms * MS, frozen_ms)
    question.answer = OffsetFetchResponse(groups=[OffsetFetchResponseGroup(topics=topics, error_code=code)])
    scripts.answered(question, later)
    scripts.tick(later)
    assert [call.request.topics[0].partitions[0].offset for call in cluster.calls] == purged
