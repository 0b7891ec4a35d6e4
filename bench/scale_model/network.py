"""The model's clock and network, which carry requests and responses between its hosts."""

import heapq
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Protocol

from rafka.core.api import APIS
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.message import Message, decode, encode
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now, WallMs
from rafka.net.kafka import fetch

LATENCY_NS = 200_000
"""The time that a message takes in each direction, whatever its size."""
HEADER_BYTES = 20
"""About the size of a message's length prefix and header."""
START_MS = 1_700_000_000_000
_APIS_BY_REQUEST = {f"{api.name}Request": api for api in APIS.values()}

OnResponse = Callable[[Message | None], None]
"""Receives the response to a request, or None if the request has failed or timed out."""


@dataclass(eq=False)
class Call:
    """One request on its way, with the callback that waits for the response."""

    conn: ConnId
    api_key: int
    version: int
    request_type: type[Message]
    data: bytes
    on_response: OnResponse | None
    """None once the call has ended."""

    def request(self) -> Message:
        """Decode the request, as its receiver must."""
        if APIS[self.api_key].name == "Fetch":
            return fetch.decode_request(self.version, memoryview(self.data))
        return decode(self.request_type, self.version, self.data)

    def encoded_size(self, response: Message) -> int:
        """Encode a response, as its sender must, and return its size."""
        if isinstance(response, FetchResponse):
            return sum(map(len, fetch.encode_response(self.version, response)))
        return len(encode(response, self.version))


class ModelHost(Protocol):
    """A controller or broker that accepts requests."""

    is_up: bool

    def receive(self, call: Call) -> None:
        """Take a request, and answer it sooner or later through `Network.respond`."""

    def disconnected(self, conn: ConnId) -> None:
        """Learn that an incoming connection has closed."""


@dataclass
class Network:
    """A queue of timed actions, and the connections between hosts. Hosts are known by their node ids."""

    hosts: dict[int, ModelHost] = field(default_factory=dict)
    time_ns: int = 0
    messages: Counter[int] = field(default_factory=Counter)
    """How many requests and responses each host has sent or received."""
    sent_bytes: Counter[int] = field(default_factory=Counter)
    _queue: list[tuple[int, int, Callable[[], None]]] = field(default_factory=list)
    _numbers: "count[int]" = field(default_factory=lambda: count(1))
    _conns: dict[int, dict[tuple[int, str], ConnId]] = field(default_factory=dict)
    """The open connections by sender, and then by receiver and lane."""
    _calls: dict[int, dict[Call, None]] = field(default_factory=dict)
    """The unanswered calls by receiver."""

    @property
    def now(self) -> Now:
        """The present time, as a node sees it."""
        return Now(MonoNs(self.time_ns), WallMs(START_MS + self.time_ns // MS))

    def after(self, delay_ns: int, action: Callable[[], None]) -> None:
        """Schedule an action."""
        heapq.heappush(self._queue, (self.time_ns + max(delay_ns, 0), next(self._numbers), action))

    def run_until(self, is_done: Callable[[], bool], limit_s: float = 600) -> None:
        """Run the actions in order until a condition holds. The condition is tested every ten milliseconds."""
        end_ns = self.time_ns + limit_s * 1000 * MS
        while not is_done():
            if self.time_ns > end_ns:
                raise TimeoutError(f"the cluster has not finished within {limit_s} simulated seconds")
            self.run_for(10 * MS)

    def run_for(self, duration_ns: int) -> None:
        """Run the actions of a period."""
        end_ns = self.time_ns + duration_ns
        while self._queue and self._queue[0][0] <= end_ns:
            self.time_ns, _, action = heapq.heappop(self._queue)
            action()
        self.time_ns = end_ns

    def call(
        self,
        sender: int,
        receiver: int,
        lane: str,
        request: Message,
        timeout_ms: int,
        on_response: OnResponse,
    ) -> None:
        """Send a request on the sender's connection for this lane. A timeout closes the connection."""
        conns = self._conns.setdefault(sender, {})
        conn = conns.setdefault((receiver, lane), ConnId(next(self._numbers)))
        api = _APIS_BY_REQUEST[type(request).__name__]
        version = api.last_stable_version
        call = Call(conn, api.key, version, type(request), encode(request, version), on_response)
        self._calls.setdefault(receiver, {})[call] = None
        self._count(sender, receiver, len(call.data))
        self.after(LATENCY_NS, partial(self._arrive, receiver, call))
        self.after(timeout_ms * MS, partial(self._time_out, sender, receiver, lane, call))

    def respond(self, responder: int, call: Call, response: Message, size_bytes: int) -> None:
        """Send the response to a call."""
        self.messages[responder] += 1
        self.sent_bytes[responder] += size_bytes + HEADER_BYTES
        self.after(LATENCY_NS, partial(self._end, responder, call, response))

    def kill(self, node_id: int) -> None:
        """End a host's process: its connections close, and the requests that it has not answered fail."""
        self.hosts[node_id].is_up = False
        for (receiver, _), conn in self._conns.pop(node_id, {}).items():
            self.after(LATENCY_NS, partial(self.hosts[receiver].disconnected, conn))
        for call in list(self._calls.get(node_id, ())):
            self.after(LATENCY_NS, partial(self._end, node_id, call, None))

    def _count(self, sender: int, receiver: int, size_bytes: int) -> None:
        self.messages[sender] += 1
        self.messages[receiver] += 1
        self.sent_bytes[sender] += size_bytes + HEADER_BYTES

    def _arrive(self, receiver: int, call: Call) -> None:
        if self.hosts[receiver].is_up:
            self.hosts[receiver].receive(call)
        else:
            self.after(LATENCY_NS, partial(self._end, receiver, call, None))

    def _time_out(self, sender: int, receiver: int, lane: str, call: Call) -> None:
        if call.on_response is not None:
            if self._conns.get(sender, {}).get((receiver, lane)) == call.conn:
                del self._conns[sender][receiver, lane]
                self.hosts[receiver].disconnected(call.conn)
            self._end(receiver, call, None)

    def _end(self, receiver: int, call: Call, response: Message | None) -> None:
        on_response, call.on_response = call.on_response, None
        if on_response is not None:
            del self._calls[receiver][call]
            on_response(response)
