"""A command's requests to the coordinator of a group or transactional id, retried when the coordinator moves."""

from collections.abc import Callable, Mapping
from typing import TypeVar

from rafka.cli.network.errors import Unavailable, check_transient
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.retry import persist
from rafka.cli.network.scripts import explained_errors, run
from rafka.client.group.requests import (
    GROUP_KEY,
    commit_request,
    find_coordinator,
    offset_fetch_request,
    read_offsets,
)
from rafka.client.offsets import Position, TopicPartition
from rafka.client.script import Steps
from rafka.core.api.offset_commit_response import OffsetCommitResponse
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.errors import ErrorCode
from rafka.core.message import Message

R = TypeVar("R", bound=Message)
T = TypeVar("T")

NO_GENERATION = -1


class CoordinatorConnection:
    """The connection to the current coordinator of a group or a transactional id.

    The attributes `node` and `address` are the coordinator's id and its advertised address.
    """

    def __init__(self, cluster: ConnectionPool, group: str, key_type: int = GROUP_KEY) -> None:
        """Find the coordinator. Raises RafkaError when there is none."""
        self.cluster = cluster
        self.group = group
        self._key_type = key_type
        self.node, self.address = cluster.persist(self._find)

    def _find(self) -> tuple[int, str]:
        node = run(self.cluster, lambda topology: find_coordinator(topology, self.group, self._key_type))
        return node, self.cluster.addresses[node]

    def ask(self, request: Message, answer: type[R], code_of: Callable[[R], int]) -> R:
        """Send a request, and retry at the new coordinator while the old one is unavailable or has moved.

        Raises RafkaError if no coordinator is found in time. The caller handles all other error codes. `code_of`
        extracts the error code from a response.
        """

        def ask() -> R:
            connection = self.cluster.at(self.node, self.address)
            response = connection.call(request, answer)
            check_transient(code_of(response), self.group)
            return response

        return persist(ask, self._learn)

    def _learn(self) -> None:
        self.cluster.learn()
        self.node, self.address = self._find()

    def perform(self, script: Callable[[int], Steps[T]]) -> T:
        """Run a script that takes the coordinator's node id, with the retries of `ask`. Raises RafkaError."""

        def attempt() -> T:
            if self.node not in self.cluster.topology.addresses:
                raise Unavailable(f"node {self.node}, the coordinator of {self.group}, is gone")
            return run(self.cluster, lambda _: script(self.node))

        return persist(attempt, self._learn)

    def committed(self) -> dict[PartitionKey, int]:
        """Return every offset that the group has committed, of topics that still exist. Raises RafkaError."""
        request = offset_fetch_request(self.cluster.topology, self.group, None, require_stable=False)
        response = self.ask(request, OffsetFetchResponse, lambda fetched: fetched.groups[0].error_code)
        with explained_errors():
            positions = read_offsets(self.cluster.topology, response, self.group)
        return {partition: position.offset for partition, position in positions.items()}

    def commit(self, offsets: Mapping[PartitionKey, int | Position]) -> int:
        """Commit offsets as an administrator of an empty group; return the first error code.

        Raises RafkaError when there is no coordinator.
        """
        if not offsets:
            return ErrorCode.NONE
        positions = {
            TopicPartition(*partition): offset if isinstance(offset, Position) else Position(offset)
            for partition, offset in sorted(offsets.items())
        }
        request = commit_request(self.cluster.topology, self.group, positions, "", NO_GENERATION)
        return first_error(self.ask(request, OffsetCommitResponse, first_error))


def first_error(answer: OffsetCommitResponse) -> int:
    """Return the first error code in an answer to a commit."""
    codes = (partition.error_code for topic in answer.topics for partition in topic.partitions)
    return next(filter(None, codes), ErrorCode.NONE)
