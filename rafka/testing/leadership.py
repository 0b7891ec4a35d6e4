"""The requests that move the leadership of a partition.

Kafka has no request that names a new leader. So the wanted node is made the first replica, which is the preferred
leader, and then the preferred leader is elected. A later automatic rebalance of leaders keeps that choice.
"""

from collections.abc import Sequence

from rafka.client.errors import check
from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse
from rafka.core.api.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from rafka.core.api.elect_leaders_response import ElectLeadersResponse
from rafka.core.errors import ErrorCode, RafkaError

REQUEST_MS = 10_000


def reordered_replicas(
    name: str, leader: int, replicas: Sequence[int], isr: Sequence[int], to: int | None
) -> list[int]:
    """Return the replicas of the partition `name` with the new leader first. Raises RafkaError.

    If `to` is None, the new leader is the first in-sync replica after the present leader.
    """
    start = replicas.index(leader) + 1 if leader in replicas else 0
    followers = [node for node in (*replicas[start:], *replicas[:start]) if node in isr and node != leader]
    if to is None and not followers:
        raise RafkaError(f"{name} has no other replica in sync that could become its leader")
    if to is not None and to not in isr:
        raise RafkaError(f"node {to} cannot lead {name}: the replicas in sync are {sorted(isr)}")
    first = followers[0] if to is None else to
    return [first, *(node for node in replicas if node != first)]


def move_requests(
    topic: str, partition: int, replicas: list[int]
) -> tuple[AlterPartitionReassignmentsRequest, ElectLeadersRequest]:
    """Return the two requests that make the first of `replicas` the leader. Both can be repeated."""
    order = ReassignablePartition(partition_index=partition, replicas=replicas)
    elected = TopicPartitions(topic=topic, partitions=[partition])
    return (
        AlterPartitionReassignmentsRequest(
            timeout_ms=REQUEST_MS, topics=[ReassignableTopic(name=topic, partitions=[order])]
        ),
        ElectLeadersRequest(topic_partitions=[elected], timeout_ms=REQUEST_MS),
    )


def check_reordered(name: str, response: AlterPartitionReassignmentsResponse) -> None:
    """Raise BrokerError unless the replicas of the partition `name` have their new order."""
    about = f"cannot move the leader of {name}"
    check(response.error_code, about, response.error_message)
    (result,) = response.responses[0].partitions
    check(result.error_code, about, result.error_message)


def check_elected(name: str, response: ElectLeadersResponse) -> None:
    """Raise BrokerError unless the first replica leads the partition `name`."""
    about = f"cannot move the leader of {name}"
    check(response.error_code, about)
    (result,) = response.replica_election_results[0].partition_result
    if result.error_code != ErrorCode.ELECTION_NOT_NEEDED:
        check(result.error_code, about, result.error_message)
