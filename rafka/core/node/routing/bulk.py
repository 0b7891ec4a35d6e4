"""Serves a request with many independent entries in parts, one after another, and joins their responses.

A request for thousands of topics or groups would otherwise occupy one turn of the event loop for a long time, and
delay every other client.

    whole ─▶ request log ─▶ admission ─▶ quota ─┬▶ part ─▶ the other stages ─▶ checks ─▶ handler or controller
                                                └─ in a later turn ◀─ response ◀────────────┘

A part has the connection and correlation id of the whole request. An amendment (`stages.py`) intercepts the part's
response before it reaches the client. The stages that may delay a connection see only the whole request, so a quota
never stalls a request in its middle. A request is not divided if an entry repeats, or if its entries can affect
each other's results.
"""

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain
from operator import attrgetter
from typing import Any, Final

from rafka.core.api_rules import API_KEYS, EXCLUSIVE, RULES
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.settings import Settings
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode, LocalProtocolError
from rafka.core.events import Requested
from rafka.core.message import encode
from rafka.core.message.base import EncodedArray, replaced
from rafka.core.metadata.topics.creation import PARTITIONS_MAX, USE_DEFAULT
from rafka.core.node.routing.stages import TAKEN, RequestStages, StageOrder
from rafka.core.scheduler import Account
from rafka.core.shape import field, mutable, value
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now
from rafka.core.work_costs import LARGE_STEP_NS

DIVIDING_MS: Final = 5_000
"""How long a request without a timeout is served in parts; one with a timeout gets half of that timeout.

The rest is then served as one part, so that slow parts do not add up.
"""
_FOR_WHOLE: Final = [position for position in StageOrder if position <= StageOrder.QUOTA]
_FOR_PARTS: Final = [position for position in StageOrder if position > StageOrder.QUOTA]


def _creates_within_limit(request: Any, settings: Settings) -> bool:
    """Require that each part sees the topics of those before, and that the whole is within the limit of a request."""
    counts = [len(topic.assignments) or topic.num_partitions for topic in request.topics]
    total = sum(count for count in counts if count > 0) + counts.count(USE_DEFAULT) * settings.num_partitions
    return not request.validate_only and total <= PARTITIONS_MAX


def _names_one_way(request: Any, _settings: Settings) -> bool:
    """Require only names or only ids: a name and an id may mean the same topic."""
    return len({topic.name is None for topic in request.topics}) <= 1


def _has_only_topics(request: Any, _settings: Settings) -> bool:
    """Require topics: the other kinds of resources have rules for the whole request."""
    return {resource.resource_type for resource in request.resources} == {TOPIC}


@value
class BulkArray:
    """Describes an array of a request that can be divided into parts."""

    asked: str
    """The array's name in the request."""
    answered: str
    """The name of the corresponding array in the response."""
    size: int
    """The number of entries in a part. If the entries are topics with partitions, the number of partitions."""
    key: tuple[str, ...] = ()
    """The fields that identify an entry; empty if the entries are plain values."""
    results: str = ""
    """The name of the array of partitions in each topic of the response; empty if there is none."""
    index: tuple[str, ...] = ()
    """The fields that identify a partition."""


_RESOURCE, _INDEX = ("resource_name",), ("partition_index",)
_TABLE: Final = {
    "CreateTopics": [BulkArray("topics", "topics", 30, ("name",))],
    "DeleteTopics": [
        BulkArray("topic_names", "responses", 100),
        BulkArray("topics", "responses", 100, ("name", "topic_id")),
    ],
    "DescribeConfigs": [BulkArray("resources", "results", 100, _RESOURCE)],
    "AlterConfigs": [BulkArray("resources", "responses", 100, _RESOURCE)],
    "IncrementalAlterConfigs": [BulkArray("resources", "responses", 100, _RESOURCE)],
    "DeleteGroups": [BulkArray("groups_names", "results", 100)],
    "DescribeGroups": [BulkArray("groups", "groups", 200)],
    "OffsetFetch": [BulkArray("groups", "groups", 100, ("group_id",))],
    "ListOffsets": [BulkArray("topics", "topics", 200, ("name",), "partitions", _INDEX)],
    "AlterPartitionReassignments": [BulkArray("topics", "responses", 100, ("name",), "partitions", _INDEX)],
    "ElectLeaders": [
        BulkArray("topic_partitions", "replica_election_results", 100, ("topic",), "partition_result")
    ],
}
BULK_ARRAYS: Final = {API_KEYS[name]: arrays for name, arrays in _TABLE.items()}
"""The arrays of each API with the trait DIVIDED. A version fills at most one of them."""
_CONDITIONS: Final[dict[str, Callable[[Any, Settings], bool]]] = {
    "CreateTopics": _creates_within_limit,
    "DeleteTopics": _names_one_way,
    **dict.fromkeys(("DescribeConfigs", "AlterConfigs", "IncrementalAlterConfigs"), _has_only_topics),
}


@mutable(repr=False)
class BulkRequests:
    """Divides the large requests of one node, and tracks those that are being served."""

    stages: RequestStages
    settings: Settings
    serve: Callable[[Requested, ClientIdentity, Now], None]
    """Passes a part through the checks to its handler."""
    route: Callable[[Requested, Now], None]
    """Routes a request that was held."""
    is_stopping: bool = False
    """Set by the node when it begins to shut down. No further part is served then."""
    open: dict[ConnId, dict[int, "_BulkRequest"]] = field(factory=dict)
    """The divided requests in progress, by connection and correlation id."""
    _held: dict[ConnId, list[Requested]] = field(factory=dict)
    """The writes that wait behind a divided request of their connection."""

    def holds(self, request: Requested) -> bool:
        """Hold a write behind its connection's divided requests, whose later parts must not see it.

        The router calls this only if the connection has such a request. A write is an API with the trait EXCLUSIVE.
        """
        if not RULES[request.api_key].has(EXCLUSIVE):
            return False
        self._held.setdefault(request.conn, []).append(request)
        return True

    def finished(self, request: Requested, now: Now) -> None:
        """Forget a request that has its response, and route the writes that were held behind it."""
        del self.open[request.conn][request.correlation]
        for held in self._held.pop(request.conn, ()):
            if not self.is_stopping:
                self.route(held, now)

    def take(self, request: Requested, client: ClientIdentity, now: Now) -> bool:
        """Serve a request in parts, or return False.

        A controller divides nothing: after NOT_CONTROLLER for one part, the sender would repeat them all.
        """
        if client.is_forwarded or client.listener.is_controller:
            return False
        for array in BULK_ARRAYS[request.api_key]:
            entries = getattr(request.body, array.asked) or ()
            count = sum(map(len, map(attrgetter("partitions"), entries))) if array.results else len(entries)
            if count > array.size and self._is_independent(request, array, entries):
                if self.stages.admit_at(_FOR_WHOLE, request, client, now) is not None:
                    whole = _BulkRequest(self, request, client, array, deque(_cut(array, entries)), now.mono)
                    self.open.setdefault(request.conn, {})[request.correlation] = whole
                    self.stages.out.alarms.set(whole.give_way, MonoNs(0))
                return True
        return False

    def disconnected(self, conn: ConnId, now: Now) -> None:
        """Serve the rest of a write at once, since a client need not wait for its response. Drop all else."""
        self._held.pop(conn, None)
        for whole in self.open.pop(conn, {}).values():
            self.stages.out.alarms.clear(whole.give_way)
            self.stages.out.cancel(whole.account, whole.proceed)
            if whole.parts and RULES[whole.request.api_key].has(EXCLUSIVE) and not self.is_stopping:
                whole.serve(whole.rest(), now)
                # Serving the rest has made the stages create state for the closed connection again.
                self.stages.disconnected(conn)

    def _is_independent(self, request: Requested, array: BulkArray, entries: Sequence[Any]) -> bool:
        if array.results and not all(_are_distinct(topic.partitions, array.index) for topic in entries):
            return False
        condition = _CONDITIONS.get(RULES[request.api_key].api.name)
        return _are_distinct(entries, array.key) and (not condition or condition(request.body, self.settings))


@mutable(repr=False)
class _BulkRequest:
    """A request that is being served in parts."""

    owner: BulkRequests
    request: Requested
    client: ClientIdentity
    array: BulkArray
    parts: deque[Sequence[Any]]
    """The entries of each part that has not started."""
    begun: MonoNs
    responses: list[Any] = field(factory=list)

    @property
    def account(self) -> Account:
        """The connection's queue at the scheduler, where each part waits for its share of the node's thread."""
        return self.owner.stages.out.scheduler.account_of(self.request.conn)

    def give_way(self, _now: Now) -> None:
        """Schedule the first part for the next turn. This alarm fires in the turn that has decoded the request."""
        self.owner.stages.out.soon(self.account, self.proceed)

    def proceed(self, now: Now) -> None:
        """Start the next part, or send the joined response."""
        owner, request = self.owner, self.request
        self.account.spend(LARGE_STEP_NS)
        if self.parts and (owner.is_stopping or self._has_timed_out()):
            from rafka.core.node.routing.forward_errors import unanswered

            rest, code = self._body(self.rest(), now), ErrorCode.REQUEST_TIMED_OUT
            self.responses.append(unanswered(request.api_key, request.api_version, rest, code))
        if self.parts:
            timeout_ms = getattr(request.body, "timeout_ms", 0)
            dividing_ms = timeout_ms // 2 if timeout_ms > 0 else DIVIDING_MS
            is_late = now.mono - self.begun > dividing_ms * MS
            owner.stages.amend(request, self._answered)
            self.serve(self.rest() if is_late else self.parts.popleft(), now)
            return
        response = _joined(self.array, self.responses)
        owner.stages.out.effects.append(Reply(request.conn, request.correlation, response))
        owner.finished(request, now)

    def rest(self) -> list[Any]:
        """Remove and return the entries of all parts that have not started."""
        parts, self.parts = self.parts, deque()
        return list(chain.from_iterable(parts))

    def serve(self, entries: Sequence[Any], now: Now) -> None:
        """Serve some of the entries."""
        whole, body = self.request, self._body(entries, now)
        part = Requested(
            whole.conn, whole.correlation, whole.api_key, whole.api_version, whole.client_id, body
        )
        admitted = self.owner.stages.admit_at(_FOR_PARTS, part, self.client, now)
        if admitted is not None:
            self.owner.serve(admitted, self.client, now)

    def _body(self, entries: Sequence[Any], now: Now) -> Any:
        whole: Any = self.request.body
        body = replaced(whole, **{self.array.asked: entries})
        if getattr(whole, "timeout_ms", 0) > 0:
            body.timeout_ms = max(1, whole.timeout_ms - (now.mono - self.begun) // MS)
        return body

    def _answered(self, response: Any, _now: Now) -> object:
        """Keep a part's response, and schedule the next part.

        Its entries are encoded now, because encoding those of all parts at the end would take one long turn.
        """
        entries, version = getattr(response, self.array.answered), self.request.api_version
        with suppress(LocalProtocolError):  # the session deals with that
            entries = EncodedArray(entries, version, b"".join([encode(entry, version) for entry in entries]))
        self.responses.append(replaced(response, **{self.array.answered: entries}))
        self.owner.stages.out.soon(self.account, self.proceed)
        return TAKEN  # the client does not get this response

    def _has_timed_out(self) -> bool:
        """Whether no controller has answered the last part. The response says so at its top, or in every entry."""
        return any(
            getattr(struct, "error_code", 0) == ErrorCode.REQUEST_TIMED_OUT
            for last in self.responses[-1:]
            for struct in (last, *getattr(last, self.array.answered)[:1])
        )


def _are_distinct(entries: Sequence[Any], key: tuple[str, ...]) -> bool:
    return len(set(map(attrgetter(*key), entries) if key else entries)) == len(entries)


def _cut(array: BulkArray, entries: Sequence[Any]) -> list[Sequence[Any]]:
    """Return the entries of each part. Only a topic that exceeds a part is cut."""
    size = array.size
    if not array.results:
        return [entries[start : start + size] for start in range(0, len(entries), size)]
    parts: list[Any] = []
    room = -1
    for topic in entries:
        for start in range(0, len(topic.partitions) or 1, size):
            piece = topic.partitions[start : start + size]
            if len(piece) > room:
                parts.append([])
                room = size
            parts[-1].append(replaced(topic, partitions=piece) if len(topic.partitions) > size else topic)
            room -= len(piece)
    return parts


def _joined(array: BulkArray, responses: list[Any]) -> object:
    """Return the entries of all responses, with the first top-level error and the longest throttle time."""
    pieces = [getattr(response, array.answered) for response in responses]
    entries = list(chain.from_iterable(pieces))
    if array.results:
        topics: dict[object, Any] = {}
        for name, piece in zip(map(attrgetter(*array.key), entries), entries, strict=True):
            if (first := topics.setdefault(name, piece)) is not piece:
                results = getattr(first, array.results) + getattr(piece, array.results)
                topics[name] = replaced(first, **{array.results: results})
        entries = list(topics.values())
    elif all(isinstance(encoded, EncodedArray) for encoded in pieces):
        entries = EncodedArray(entries, pieces[0].version, b"".join([encoded.data for encoded in pieces]))
    head = next((response for response in responses if getattr(response, "error_code", 0)), responses[0])
    throttle_ms = max(response.throttle_time_ms for response in responses)
    return replaced(head, throttle_time_ms=throttle_ms, **{array.answered: entries})
