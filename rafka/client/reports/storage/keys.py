"""Which encryption keys a topic's records need, on every replica and in the object store."""

from typing import NamedTuple

from rafka.client.capabilities import ask_is_rafka
from rafka.client.errors import ClientError, Unanswered, Unsupported, check, check_exists
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.script import RequestStep, Steps
from rafka.core.api.describe_storage_request import DescribeStorageRequest
from rafka.core.api.describe_storage_response import DescribeStorageResponse


class KeyUse(NamedTuple):
    """The records of one partition that have one key, in one place."""

    partition: int
    place: str
    key_id: str
    """Empty for unencrypted records."""
    records: int


def count_keys(topology: Topology, topic: str) -> Steps[list[KeyUse]]:
    """Have all replicas count their records, and wait for them. Raises ClientError rather than leave any out."""
    (metadata,) = (yield from fetch_metadata([topic], topology)).topics
    check_exists(metadata.error_code, topic)
    brokers = sorted({broker for partition in metadata.partitions for broker in partition.replica_nodes})
    for broker in brokers:
        yield from _need_support(topology, broker)
    finished: dict[int, DescribeStorageResponse] = {}
    while counting := [broker for broker in brokers if broker not in finished]:
        replies = yield [
            RequestStep(DescribeStorageRequest(keys_of_topic=topic), broker) for broker in counting
        ]
        for broker, reply in zip(counting, replies, strict=True):
            if isinstance(reply, ClientError):
                raise reply
            check(reply.error_code, "the use of storage")
            if reply.problem:
                raise ClientError(f"on broker {broker}, {reply.problem}")
            if not reply.is_counting:
                finished[broker] = reply
    if len({index for reply in finished.values() for index in reply.led_partitions}) < len(
        metadata.partitions
    ):
        raise Unanswered(f"a partition of {topic} has no leader")
    return sorted(
        KeyUse(
            row.partition_index, "store" if row.is_in_store else f"broker {broker}", row.key_id, row.records
        )
        for broker, reply in finished.items()
        for row in reply.key_usage
    )


def _need_support(topology: Topology, broker: int) -> Steps[None]:
    if broker not in topology.addresses:
        raise Unanswered(f"broker {broker} has a replica, but is not running")
    if not (yield from ask_is_rafka(broker)):
        raise Unsupported(f"broker {broker} cannot count records by key, as it runs Apache Kafka")
