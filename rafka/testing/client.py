"""The requests behind the test helpers, such as `produce` and `records`.

Each request goes to one node over a blocking connection of its own. An error code in the response raises
BrokerError. `routes.py` chooses the node and retries.
"""

from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple, TypeVar, cast

from rafka.client.admin_requests import TopicToCreate, create_topics_request, delete_topics_by_id_request
from rafka.client.batches.fetch import LOAD_FETCHES, LOAD_WAIT_MS, visible_end
from rafka.client.configs import check_as, describe_configs
from rafka.client.consumer.completed_fetch import records_from
from rafka.client.drivers.direct import DirectConnection
from rafka.client.errors import Unanswered, check
from rafka.client.network.topology import metadata_request
from rafka.client.offsets import EARLIEST_LOCAL
from rafka.client.script import RequestStep, Steps
from rafka.client.settings import EARLIEST
from rafka.common.clocks import wall_ns
from rafka.common.hosting.ports import HOST
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.delete_topics_response import DeleteTopicsResponse
from rafka.core.api.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from rafka.core.api.describe_share_group_offsets_response import DescribeShareGroupOffsetsResponse
from rafka.core.api.elect_leaders_response import ElectLeadersResponse
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.find_coordinator_response import FindCoordinatorResponse
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.api.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestGroup
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.api.update_features_response import UpdateFeaturesResponse
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.record.builder import Record, build_batch
from rafka.core.types import Uuid
from rafka.net.compression import Compression
from rafka.testing.faults import HELPER_CLIENT_ID
from rafka.testing.leadership import check_elected, check_reordered, move_requests
from rafka.testing.like_kafka.settings import metadata_upgrade
from rafka.testing.waits import TIMEOUT_S

if TYPE_CHECKING:
    from rafka.client.security.settings import ClientSecurity

R = TypeVar("R", bound=Message)
T = TypeVar("T")
FETCH_BYTES = 1 << 20
REQUEST_MS = 10_000


class SecurePort(NamedTuple):
    """The port of a secure node, and the login with which the test helpers connect to it."""

    number: int
    security: "ClientSecurity"

    def __str__(self) -> str:
        return str(self.number)


HelperPort = int | SecurePort


class LeaderEndpoint(NamedTuple):
    """A partition and the node that leads it."""

    node_id: int
    port: HelperPort
    topic: str
    topic_id: Uuid
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


def create_topic(
    port: HelperPort, name: str, partitions: int, configs: Mapping[str, str], replicas: int = 1
) -> bool:
    """Create a topic unless it exists; return whether it is new."""
    request = create_topics_request([TopicToCreate(name, partitions, replicas, configs.items())], REQUEST_MS)
    (result,) = _call(port, request, CreateTopicsResponse).topics
    if result.error_code != ErrorCode.TOPIC_ALREADY_EXISTS:
        check(result.error_code, f"cannot create topic {name}", result.error_message)
    return not result.error_code


def delete_topic(port: HelperPort, topic: MetadataResponseTopic) -> None:
    """Delete a topic by its id, unless it is gone already."""
    request = delete_topics_by_id_request([topic.topic_id], REQUEST_MS)
    (result,) = _call(port, request, DeleteTopicsResponse).responses
    if result.error_code != ErrorCode.UNKNOWN_TOPIC_ID:
        check(result.error_code, f"cannot delete topic {topic.name}", result.error_message)


def topic_configs(port: HelperPort, name: str) -> dict[str, str | None]:
    """Return all settings of a topic."""
    (result,) = _perform(port, describe_configs([(TOPIC, name)], on_refusal=check_as(f"topic {name}")))
    return {config.name: config.value for config in result.configs}


def set_password(port: HelperPort, user: str, password: str) -> None:
    """Store a user's credentials for all SCRAM mechanisms."""
    from rafka.client.security.users import upsertion
    from rafka.core.api.alter_user_scram_credentials_response import AlterUserScramCredentialsResponse
    from rafka.core.security.sasl.scram import SCRAM_MECHANISMS
    from rafka.io.entropy import SystemEntropy

    for mechanism in SCRAM_MECHANISMS:
        request = upsertion(user, mechanism, password, SystemEntropy())
        (result,) = _call(port, request, AlterUserScramCredentialsResponse).results
        check(result.error_code, f"cannot create user {user}", result.error_message)


def elect_first_replica(port: HelperPort, topic: str, partition: int, replicas: list[int]) -> None:
    """Give a partition's replicas this order, and elect the first as its leader."""
    reorder, elect = move_requests(topic, partition, replicas)
    name = f"{topic}-{partition}"
    check_reordered(name, _call(port, reorder, AlterPartitionReassignmentsResponse))
    check_elected(name, _call(port, elect, ElectLeadersResponse))


def upgrade_metadata(port: HelperPort) -> None:
    """Raise metadata.version to the level at which a new Kafka cluster starts."""
    response = _call(port, metadata_upgrade(), UpdateFeaturesResponse)
    check(response.error_code, "cannot raise metadata.version", response.error_message)


def topics(port: HelperPort) -> list[MetadataResponseTopic]:
    """Return the metadata of all topics."""
    return _call(port, metadata_request(None), MetadataResponse).topics


def describe(port: HelperPort, topic: str) -> MetadataResponseTopic:
    """Return the metadata of a topic, without creating it."""
    (result,) = _call(port, metadata_request([topic]), MetadataResponse).topics
    check(result.error_code, f"topic {topic}")
    return result


def list_offset(leader: LeaderEndpoint, timestamp: int, isolation: int = 0) -> int:
    """Return the offset for a timestamp, EARLIEST or LATEST."""
    wanted = ListOffsetsPartition(partition_index=leader.partition, timestamp=timestamp)
    request = ListOffsetsRequest(
        replica_id=-1,
        isolation_level=isolation,
        topics=[ListOffsetsTopic(name=leader.topic, partitions=[wanted])],
    )
    (result,) = _call(leader.port, request, ListOffsetsResponse).topics[0].partitions
    check(result.error_code, str(leader))
    return result.offset


def read(
    leader: LeaderEndpoint, offset: int, end: int, isolation: int = 0, *, first_only: bool = False
) -> list[Record]:
    """Return the records from `offset` to at least `end`. With `first_only`, stop at the first fetch with records."""
    codecs = Compression()
    records: list[Record] = []
    empty_fetches = 0
    while offset < end and not (first_only and records):
        wanted = FetchPartition(
            partition=leader.partition, fetch_offset=offset, partition_max_bytes=FETCH_BYTES
        )
        topic = FetchTopic(topic=leader.topic, topic_id=leader.topic_id, partitions=[wanted])
        request = FetchRequest(
            max_wait_ms=LOAD_WAIT_MS if empty_fetches else 0,
            min_bytes=1,
            max_bytes=FETCH_BYTES,
            isolation_level=isolation,
            session_epoch=-1,
            topics=[topic],
        )
        (data,) = _call(leader.port, request, FetchResponse).responses[0].partitions
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            start = list_offset(leader, EARLIEST)
            if offset < start:  # the records were deleted meanwhile
                offset = start
                continue
        check(data.error_code, str(leader))
        batches = bytes(data.records or b"")  # type: ignore[arg-type]  # received records are one buffer
        if not batches:
            visible = visible_end(data, isolation)
            # Compaction may have left no records between the offset and an open transaction.
            may_be_gap = empty_fetches and visible < data.high_watermark
            if offset >= visible or (may_be_gap and offset >= list_offset(leader, EARLIEST_LOCAL)):
                break
            # The broker is loading the records from the object store, or limiting its checks of old records.
            empty_fetches += 1
            if empty_fetches == LOAD_FETCHES:
                raise Unanswered(f"{leader}: the broker has not delivered offset {offset}")
            continue
        empty_fetches = 0
        fetched, offset = records_from(
            memoryview(batches), offset, codecs, data.aborted_transactions, data.high_watermark
        )
        records += fetched
    return records


def append(leader: LeaderEndpoint, records: Sequence[Record], timestamp: int) -> int:
    """Write records as one batch, with acks=all; return the offset of the first."""
    data = PartitionProduceData(index=leader.partition, records=build_batch(records, timestamp=timestamp))
    topic = TopicProduceData(name=leader.topic, topic_id=leader.topic_id, partition_data=[data])
    request = ProduceRequest(acks=-1, timeout_ms=REQUEST_MS, topic_data=[topic])
    (result,) = _call(leader.port, request, ProduceResponse).responses[0].partition_responses
    check(result.error_code, str(leader), result.error_message)
    return result.base_offset


def produce(
    port: HelperPort,
    topic: str,
    records: Sequence[tuple[bytes | None, bytes | None]],
    topic_partition: int = 0,
) -> int:
    """Write (key, value) pairs as one batch to the node at a port; return the offset of the first."""
    (described,) = _call(port, metadata_request([topic], may_create=True), MetadataResponse).topics
    leader = LeaderEndpoint(-1, port, topic, described.topic_id, topic_partition)
    return append(leader, [Record(key, value) for key, value in records], wall_ns() // 1_000_000)


def find_coordinator(port: HelperPort, group: str) -> int:
    """Return the node id of a group's coordinator."""
    (result,) = _call(
        port, FindCoordinatorRequest(coordinator_keys=[group]), FindCoordinatorResponse
    ).coordinators
    check(result.error_code, f"group {group}", result.error_message)
    return result.node_id


def committed(port: HelperPort, group: str) -> dict[tuple[str, int], int]:
    """Return a group's committed offsets, from its coordinator. Those of open transactions do not count."""
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=None)])
    (result,) = _call(port, request, OffsetFetchResponse).groups
    check(result.error_code, f"group {group}")
    names = {bytes(topic.topic_id): topic.name for topic in topics(port)}  # newer versions give only the id
    offsets = {
        (name, partition.partition_index): partition.committed_offset
        for topic in result.topics
        if (name := topic.name or names.get(bytes(topic.topic_id)))
        for partition in topic.partitions
        if partition.committed_offset >= 0
    }
    return dict(sorted(offsets.items()))


def share_start_offsets(port: HelperPort, group: str) -> dict[tuple[str, int], int]:
    """Return the offsets of a share group's oldest incomplete records, from its coordinator."""
    request = DescribeShareGroupOffsetsRequest(
        groups=[DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=None)]
    )
    (result,) = _call(port, request, DescribeShareGroupOffsetsResponse).groups
    if result.error_code != ErrorCode.GROUP_ID_NOT_FOUND:
        check(result.error_code, f"group {group}")
    return {
        (topic.topic_name, partition.partition_index): partition.start_offset
        for topic in result.topics
        for partition in topic.partitions
        if partition.start_offset >= 0
    }


def ask(port: HelperPort, *requests: Message) -> list[Message]:
    """Send requests over a new connection and return the responses. Raises Unanswered if the node closes it."""
    number, security = port if isinstance(port, SecurePort) else (port, None)
    with closing(DirectConnection((HOST, number), HELPER_CLIENT_ID, TIMEOUT_S, security)) as connection:
        try:
            connection.handshake()
            return connection.exchange(*requests)
        except EOFError as error:
            raise Unanswered(str(error)) from error


def _perform(port: HelperPort, script: Steps[T]) -> T:
    """Run a client script that only sends single requests. All of them go to the node at `port`."""
    try:
        step = next(script)
        while True:
            assert isinstance(step, RequestStep)
            step = script.send(_call(port, step.request, Message))
    except StopIteration as end:
        return cast("T", end.value)


def _call(port: HelperPort, request: Message, response_type: type[R]) -> R:
    try:
        (response,) = ask(port, request)
    except OSError as error:
        raise Unanswered(f"{HOST}:{port}: {error.strerror or error}") from error
    assert isinstance(response, response_type)
    return response
