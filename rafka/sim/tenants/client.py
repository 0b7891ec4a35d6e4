"""A simulated client of a tenant, which tries to reach beyond its tenant.

It uses the same topic and group names as the other tenants' clients, and also sends requests with their topic ids.
`oracle.py` checks the responses.

A tenant is an isolated namespace of the cluster. `oracle.owners` has the tenant of each topic id that any client has
seen, and a *signature* is a text that shows whose a record or an offset is. CEILING and FLOOR are each a topic setting
with the tenants' upper or lower bound for it. The script yields requests, and receives their responses.
"""

from typing import Final

from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestGroup
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.config.resource_types import TOPIC as TOPIC_RESOURCE
from rafka.core.message import Message
from rafka.core.record.builder import Record, build_batch
from rafka.core.types import Uuid
from rafka.sim.clients.scripted_client import DropConnection, ScriptDisconnected, Wait, WorkloadScript
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.random_streams import RandomStream
from rafka.sim.tenants.oracle import CEILING, FLOOR, TenantOracle, signature

TOPIC: Final = "orders"
GROUP: Final = "billing"


def produce_request(topic_id: Uuid, content: bytes) -> ProduceRequest:
    """Return the request that appends one record to a topic's first partition."""
    data = PartitionProduceData(records=bytes(build_batch([Record(None, content)], timestamp=1)))
    return ProduceRequest(
        acks=-1, timeout_ms=500, topic_data=[TopicProduceData(topic_id=topic_id, partition_data=[data])]
    )


def creation(name: str, partitions: int = 1) -> CreateTopicsRequest:
    """Return the request that creates a topic."""
    return CreateTopicsRequest(
        topics=[CreatableTopic(name=name, num_partitions=partitions, replication_factor=-1)]
    )


def tenant_script(
    tenant: str, oracle: TenantOracle, shared: SharedState, chance: RandomStream
) -> WorkloadScript:
    """Send random requests to changing brokers, each behind a listing of all topics."""
    request: Message = creation(TOPIC)
    while not shared.is_over:
        yield Wait(5 + chance.below(55))
        try:
            listing, response = yield [MetadataRequest(topics=None), request]
        except ScriptDisconnected:
            continue
        assert isinstance(listing, MetadataResponse)
        oracle.answered(tenant, listing, request, response)
        own_topic_id = next((topic.topic_id for topic in listing.topics if topic.name == TOPIC), None)
        request = (
            creation(TOPIC) if own_topic_id is None else _next_request(tenant, own_topic_id, oracle, chance)
        )
        if chance.happens(0.1):
            yield DropConnection()


def _next_request(tenant: str, own_topic_id: Uuid, oracle: TenantOracle, chance: RandomStream) -> Message:
    text, private = signature(tenant, own_topic_id), f"{tenant}-{chance.below(3)}"
    target = chance.one_of(*oracle.owners) if chance.happens(0.3) else own_topic_id
    if oracle.owners[target] == tenant:
        text = signature(tenant, target)
    group = chance.one_of(GROUP, private)
    offsets = [
        OffsetCommitRequestTopic(
            topic_id=target, partitions=[OffsetCommitRequestPartition(committed_metadata=text)]
        )
    ]
    requests: list[Message] = [
        produce_request(target, text.encode()),
        FetchRequest(
            topics=[FetchTopic(topic_id=target, partitions=[FetchPartition(partition_max_bytes=2000)])]
        ),
        OffsetCommitRequest(group_id=group, topics=offsets),
        OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=None)]),
    ] * 2  # these are twice as likely as the others
    return chance.one_of(
        *requests,
        creation(private, chance.one_of(1, 2)),
        DeleteTopicsRequest(
            topics=[
                DeleteTopicState(name=private)
                if target == own_topic_id
                else DeleteTopicState(topic_id=target)
            ]
        ),
        MetadataRequest(topics=[MetadataRequestTopic(topic_id=target, name=None)]),
        FindCoordinatorRequest(key_type=chance.below(2), coordinator_keys=[private]),
        ConsumerGroupHeartbeatRequest(
            group_id="all",
            member_id=private,
            rebalance_timeout_ms=1000,
            subscribed_topic_regex=".*",
            topic_partitions=[],
        ),
        InitProducerIdRequest(transactional_id=private, transaction_timeout_ms=1000),
        ListGroupsRequest(),
        ListTransactionsRequest(),
        _change_near_bounds(chance.one_of(TOPIC, private), chance),
        DescribeConfigsRequest(
            resources=[
                DescribeConfigsResource(
                    resource_type=TOPIC_RESOURCE,
                    resource_name=name,
                    configuration_keys=[CEILING[0], FLOOR[0]],
                )
                for name in (TOPIC, private)
            ]
        ),
    )


def _change_near_bounds(topic: str, chance: RandomStream) -> Message:
    """Return a request that gives a topic a value at a bound, next to it, or the default."""
    name, limit = chance.one_of(CEILING, FLOOR)
    text = str(limit + chance.one_of(-1, 0, 1))
    created = creation(topic)
    created.topics[0].configs = [CreatableTopicConfig(name=name, value=text)]
    step = AlterableConfig(name=name, config_operation=chance.below(2), value=text)
    altered = AlterConfigsResource(resource_type=TOPIC_RESOURCE, resource_name=topic, configs=[step])
    return chance.one_of(created, IncrementalAlterConfigsRequest(resources=[altered]))
