"""A consumer group seen from a client: its coordinator, and the offsets committed to it."""

from collections.abc import Callable, Iterable, Mapping
from typing import TypeVar

from rafka.client.errors import (
    COORDINATOR_MOVED,
    BrokerError,
    ClientError,
    CommitFailed,
    Unanswered,
)
from rafka.client.group.requests import (
    GROUP_KEY,
    STALE_MEMBER,
    commit_request,
    find_coordinator,
    offset_fetch_request,
    read_offsets,
)
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.offset_lookup import await_metadata
from rafka.client.offsets import Position, TopicPartition
from rafka.client.script import Steps, call, persist
from rafka.core.api.offset_commit_response import OffsetCommitResponse
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.errors import ErrorCode

T = TypeVar("T")
GROUP_LANE = "group"
"""The lane for JoinGroup, SyncGroup and Heartbeat."""


class CoordinatorClient:
    """The client of one group. node: the coordinator, None while unknown; member_id, generation: set for a member."""

    requires_stable = False
    """Whether fetching offsets waits for commits in open transactions (KIP-447)."""

    def __init__(
        self,
        cluster: NetworkClient,
        group_id: str,
        instance_id: str | None = None,
        *,
        key_type: int = GROUP_KEY,
    ) -> None:
        """With TRANSACTION_KEY, `group_id` is a transactional id, and the client only finds its coordinator."""
        self._key_type = key_type
        self.cluster = cluster
        self.group_id = group_id
        self.instance_id = instance_id
        self.node: int | None = None
        self.member_id = ""
        self.generation = -1

    def coordinator(self) -> Steps[int]:
        """Return the coordinator's node; ask for it if it is unknown. Raises ClientError."""
        if self.node is None or self.node not in self.cluster.topology.addresses:
            self.node = yield from find_coordinator(self.cluster.topology, self.group_id, self._key_type)
        return self.node

    def note_error(self, error: ClientError) -> None:
        """Forget the coordinator after an error that may mean that it has moved."""
        is_elsewhere = isinstance(error, BrokerError) and error.code in COORDINATOR_MOVED
        if is_elsewhere or isinstance(error, Unanswered):
            self.node = None

    def persist(self, attempt: Callable[[], Steps[T]]) -> Steps[T]:
        """Retry a script, finding the coordinator again when necessary."""
        return persist(lambda: self.once(attempt))

    def once(self, attempt: Callable[[], Steps[T]]) -> Steps[T]:
        """Run a script once, and forget the coordinator if its error calls for that."""
        try:
            return (yield from attempt())
        except ClientError as error:
            self.note_error(error)
            raise

    # ---- offsets ---------------------------------------------------------------------------------------

    def commit(self, offsets: Mapping[TopicPartition, Position], *, is_final: bool = False) -> Steps[None]:
        """Commit offsets as the current member. is_final: do not retry. Raises CommitFailed in another generation."""
        if not offsets:
            return
        repeat = self.once if is_final else self.persist
        # A retry after a rebalance must not commit in the name of the new generation.
        member = self.member_id, self.generation
        left = dict(offsets)
        yield from repeat(lambda: self._commit_once(left, *member))

    def _commit_once(
        self, left: dict[TopicPartition, Position], member_id: str, generation: int
    ) -> Steps[None]:
        """Commit the offsets in `left`, and remove those that succeed. Raises the first error."""
        failure: ClientError | None = None
        names = list(dict.fromkeys(place.topic for place in left))
        try:
            yield from await_metadata(self.cluster, names)
        except BrokerError as error:
            failure = error  # a deleted topic does not block the others
        there = self.cluster.topology.counts(names)
        offsets = {place: offset for place, offset in left.items() if place.topic in there}
        if failure is not None and not offsets:
            raise failure
        node = yield from self.coordinator()
        request = commit_request(
            self.cluster.topology, self.group_id, offsets, member_id, generation, self.instance_id
        )
        answer = yield from call(request, OffsetCommitResponse, node=node)
        for reported in answer.topics:
            name = self.cluster.topology.name_of(reported.name, reported.topic_id)
            for result in reported.partitions:
                if result.error_code in STALE_MEMBER:
                    code = ErrorCode(result.error_code).name
                    raise CommitFailed(
                        f"group {self.group_id} refused the commit, its members have changed: {code}"
                    )
                place = TopicPartition(name, result.partition_index)
                if result.error_code:
                    failure = failure or BrokerError(result.error_code, f"the offset of {place}")
                else:
                    left.pop(place, None)
        if failure is not None:
            raise failure

    def committed(
        self, places: Iterable[TopicPartition] | None, *, is_final: bool = False
    ) -> Steps[dict[TopicPartition, Position]]:
        """Return the committed offsets that exist for these partitions, or for all. is_final: do not retry."""
        wanted = None if places is None else list(places)
        if wanted is not None and not wanted:
            return {}
        repeat = self.once if is_final else self.persist
        return (yield from repeat(lambda: self._committed_once(wanted)))

    def _committed_once(self, places: list[TopicPartition] | None) -> Steps[dict[TopicPartition, Position]]:
        if places is not None:
            yield from await_metadata(self.cluster, [place.topic for place in places])
        topology = self.cluster.topology
        request = offset_fetch_request(topology, self.group_id, places, require_stable=self.requires_stable)
        node = yield from self.coordinator()
        response = yield from call(request, OffsetFetchResponse, node=node)
        return read_offsets(topology, response, self.group_id)
