"""A command's requests to the coordinator of a group or transactional id, retried when the coordinator moves."""

from collections.abc import Callable, Collection, Mapping
from typing import TypeVar

from rafka.cli.network.errors import Unavailable, check_transient
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.retry import persist
from rafka.cli.network.scripts import explain, run
from rafka.client.errors import BrokerError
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


class CommitPending(Unavailable):
    """The committed offset of a partition is about to change."""


class CoordinatorConnection:
    """The connection to the current coordinator of a group or a transactional id.

    The attributes `node` and `address` are the coordinator's id and its advertised address.
    """

    def __init__(self, cluster: ConnectionPool, group: str, key_type: int = GROUP_KEY) -> None:
        """Find the coordinator. Raises RafkaError when there is none."""
        self.cluster = cluster
        self.group = group
        self._key_type = key_type
        self.limit_s: float | None = None
        """The time to wait for an unavailable coordinator; None for that of --retry-for."""
        self.node, self.address = cluster.persist(self._find)

    def _find(self) -> tuple[int, str]:
        node = run(self.cluster, lambda topology: find_coordinator(topology, self.group, self._key_type))
        return node, self.cluster.addresses[node]

    def ask(
        self,
        request: Message,
        answer: type[R],
        code_of: Callable[[R], int],
        *,
        waits_for_others: bool = False,
    ) -> R:
        """Send a request, and retry at the new coordinator while the old one is unavailable or has moved.

        Raises RafkaError if no coordinator is found in time. The caller handles all other error codes. `code_of`
        extracts the error code from a response. For `waits_for_others`, see `BrokerConnection.call`.
        """

        def ask() -> R:
            connection = self.cluster.at(self.node, self.address)
            response = connection.call(request, answer, waits_for_others=waits_for_others)
            check_transient(code_of(response), self.group)
            return response

        return persist(ask, self._learn, self.limit_s)

    def _learn(self) -> None:
        self.cluster.learn()
        self.node, self.address = self._find()

    def perform(self, script: Callable[[int], Steps[T]]) -> T:
        """Run a script that takes the coordinator's node id, with the retries of `ask`. Raises RafkaError."""

        def attempt() -> T:
            if self.node not in self.cluster.topology.addresses:
                raise Unavailable(f"node {self.node}, the coordinator of {self.group}, is gone")
            return run(self.cluster, lambda _: script(self.node))

        return persist(attempt, self._learn, self.limit_s)

    def committed(self) -> dict[PartitionKey, int]:
        """Return every offset that the group has committed, of topics that still exist. Raises RafkaError."""
        return {partition: position.offset for partition, position in self._positions(None).items()}

    def stable_positions(self, places: Collection[PartitionKey]) -> dict[PartitionKey, Position]:
        """Return the committed positions of some partitions, for a member that is to read them.

        Raises CommitPending while a commit for one of them is under way or in an open transaction (KIP-447).
        """
        return self._positions(places) if places else {}

    def _positions(self, stable: Collection[PartitionKey] | None) -> dict[PartitionKey, Position]:
        partitions = None if stable is None else sorted(stable)
        request = offset_fetch_request(
            self.cluster.topology, self.group, partitions, require_stable=stable is not None
        )
        response = self.ask(request, OffsetFetchResponse, lambda fetched: fetched.groups[0].error_code)
        try:
            return dict(read_offsets(self.cluster.topology, response, self.group).items())
        except BrokerError as error:
            if error.code == ErrorCode.UNSTABLE_OFFSET_COMMIT:
                raise CommitPending(f"{error.resource} has an offset commit in progress") from error
            raise explain(error) from error

    def commit(
        self,
        offsets: Mapping[PartitionKey, int | Position],
        member_id: str = "",
        generation: int = NO_GENERATION,
    ) -> int:
        """Commit offsets, as a member or as an administrator of an empty group; return the first error code.

        Raises RafkaError when there is no coordinator.
        """
        if not offsets:
            return ErrorCode.NONE
        positions = {
            TopicPartition(*partition): offset if isinstance(offset, Position) else Position(offset)
            for partition, offset in sorted(offsets.items())
        }
        request = commit_request(self.cluster.topology, self.group, positions, member_id, generation)
        return first_error(self.ask(request, OffsetCommitResponse, first_error))


def first_error(answer: OffsetCommitResponse) -> int:
    """Return the first error code in an answer to a commit."""
    codes = (partition.error_code for topic in answer.topics for partition in topic.partitions)
    return next(filter(None, codes), ErrorCode.NONE)
