"""The requests of the clients of tiered and diskless topics, which have one partition each."""

from collections.abc import Mapping

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.sim.clients.broker_route import BrokerRoute
from rafka.sim.clients.scripted_client import WorkloadSubscript


def send(
    route: BrokerRoute, topic: str, batch: bytes, owner: str | None, acks: int = -1, timeout_ms: int = 600
) -> WorkloadSubscript:
    """Produce a batch, and return its offset, or None after a failure. `owner` is its transactional id."""
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(records=batch)])
    request = ProduceRequest(transactional_id=owner, acks=acks, timeout_ms=timeout_ms, topic_data=[data])
    response = yield from route.ask(request, version=12)
    result = response and response.responses[0].partition_responses[0]
    return None if not response or result.error_code else result.base_offset


def listed(route: BrokerRoute, topic: str, timestamp: int, isolation: int = 0) -> WorkloadSubscript:
    """Return the offset that ListOffsets gives for a timestamp, or None after a failure."""
    request_topic = ListOffsetsTopic(name=topic, partitions=[ListOffsetsPartition(timestamp=timestamp)])
    response = yield from route.ask(
        ListOffsetsRequest(replica_id=-1, isolation_level=isolation, topics=[request_topic])
    )
    result = response and response.topics[0].partitions[0]
    return None if not response or result.error_code else result.offset


def trimmed(route: BrokerRoute, topic: str, offset: int) -> WorkloadSubscript:
    """Delete the records below an offset, and return the start that is confirmed; 0 after a failure."""
    request_topic = DeleteRecordsTopic(name=topic, partitions=[DeleteRecordsPartition(offset=offset)])
    response = yield from route.ask(DeleteRecordsRequest(topics=[request_topic], timeout_ms=500))
    result = response and response.topics[0].partitions[0]
    return 0 if not response or result.error_code else max(result.low_watermark, offset)


def creation(settings: Mapping[str, Mapping[str, str]], *names: str) -> CreateTopicsRequest:
    """Return the request that creates some topics. `settings` holds the configuration of each, by name."""
    topics = [
        CreatableTopic(
            name=name,
            num_partitions=1,
            replication_factor=-1,
            configs=[CreatableTopicConfig(name=key, value=text) for key, text in settings[name].items()],
        )
        for name in names
    ]
    return CreateTopicsRequest(topics=topics, timeout_ms=1000)


def deletion(name: str) -> DeleteTopicsRequest:
    """Return the request that deletes a topic."""
    return DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=500)
