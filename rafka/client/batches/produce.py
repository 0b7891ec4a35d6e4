"""The Produce request, and the results in its response."""

from collections.abc import Callable, Mapping
from typing import Final

from rafka.client.errors import BrokerError, ClientError, Unanswered
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.script import RequestStep, Steps
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse
from rafka.core.errors import ErrorCode
from rafka.core.types import Buffer, Uuid

SEQUENCES: Final = 1 << 31
"""Sequence numbers wrap to 0 here."""
TOO_LARGE: Final = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)


def produce_request(
    batches: Mapping[TopicPartition, Buffer],
    topic_id: Callable[[str], Uuid],
    *,
    timeout_ms: int,
    acks: int = -1,
    transactional_id: str | None = None,
) -> ProduceRequest:
    """Return the request that appends one batch to each partition. Topics have name and id, to suit any version."""
    topics: dict[str, TopicProduceData] = {}
    for (name, index), batch in batches.items():
        if name not in topics:
            topics[name] = TopicProduceData(name=name, topic_id=topic_id(name))
        topics[name].partition_data.append(PartitionProduceData(index=index, records=batch))
    return ProduceRequest(
        transactional_id=transactional_id, acks=acks, timeout_ms=timeout_ms, topic_data=list(topics.values())
    )


def results_of(
    response: ProduceResponse, topology: Topology
) -> dict[tuple[str, int], PartitionProduceResponse]:
    """Return a response's results by topic and partition."""
    return {
        (topology.name_of(topic.name, topic.topic_id), result.index): result
        for topic in response.responses
        for result in topic.partition_responses
    }


def produce(
    topology: Topology,
    batches: Mapping[TopicPartition, Buffer],
    *,
    timeout_ms: int,
    transactional_id: str | None = None,
    version_max: int | None = None,
) -> Steps[dict[TopicPartition, int | ClientError]]:
    """Send one batch to the leader of each partition, once. Return each batch's offset or its error."""
    outcomes: dict[TopicPartition, int | ClientError] = {}
    by_leader: dict[int, dict[TopicPartition, Buffer]] = {}
    for place, batch in batches.items():
        if (leader := topology.leader(*place)) in topology.addresses:
            by_leader.setdefault(leader, {})[place] = batch
        else:
            outcomes[place] = Unanswered(f"{place} has no leader now")
    steps = []
    for leader, some in by_leader.items():
        request = produce_request(
            some, topology.topic_id, timeout_ms=timeout_ms, transactional_id=transactional_id
        )
        steps.append(RequestStep(request, leader, version_max=version_max))
    for sent, reply in zip(by_leader.values(), (yield steps) if steps else (), strict=True):
        if isinstance(reply, ClientError):
            outcomes |= dict.fromkeys(sent, reply)
        else:
            results = results_of(reply, topology)
            outcomes |= {place: _outcome(place, results.get(place)) for place in sent}
    return outcomes


def _outcome(place: TopicPartition, result: PartitionProduceResponse | None) -> int | ClientError:
    if result is None:
        return BrokerError(ErrorCode.UNKNOWN_TOPIC_ID, str(place))
    if result.error_code:
        return BrokerError(result.error_code, str(place), result.error_message, place.topic)
    return result.base_offset
