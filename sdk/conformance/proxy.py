"""A real cluster behind proxies that cut connections at chosen points."""

import re
import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from threading import Lock, Thread
from typing import Final

import rafka.testing
from sdk.conformance.listener import Listener, cut
from sdk.conformance.wire import read_frame

SETTINGS: Final = {
    **{
        f"group.{kind}.{name}.interval.ms": ms
        for kind in ("consumer", "share")
        for name, ms in {"heartbeat": 100, "min.heartbeat": 100, "assignment": 0}.items()
    },
    "share.coordinator.state.topic.replication.factor": 3,
}
_ADDRESS: Final = re.compile(rb"\A((?:\S+ NO \[REFERRAL|\* \S+ BROKER) (\d+) \S+ )\d+")


@dataclass
class Cut:
    """A cut that is waiting for its place: `passes` more frames that match go through before it."""

    pattern: re.Pattern[bytes]
    passes: int
    then: Callable[[], None]


class FaultyCluster:
    """Three brokers. real: the cluster, for Kafka's protocol; servers: the proxies, which all referrals lead to."""

    def __init__(self) -> None:
        self.real = rafka.testing.cluster(settings=SETTINGS, native=True)
        self.real.__enter__()
        self.pending: list[Cut] = []
        self._lock = Lock()
        self._numbers = count(1)
        self._proxies = {node.id: Listener(partial(self._relay, node.native)) for node in self.real.nodes}
        self.servers = [proxy.address for proxy in self._proxies.values()]

    def topic(self, partitions: int = 1, replicas: int = 3, **configs: str) -> str:
        """Create a topic, and forget the cuts of earlier checks."""
        self.pending.clear()
        name = f"topic{next(self._numbers)}"
        self.real.create_topic(name, partitions, replication_factor=replicas, **configs)
        return name

    def cut_at(self, pattern: bytes, *places: int, then: Callable[[], None] = lambda: None) -> None:
        """Cut connections within commands or responses that match. places: which of those, counted from 1."""
        self.pending += [Cut(re.compile(pattern, re.IGNORECASE), place - 1, then) for place in places]

    def cut_all(self) -> None:
        for proxy in self._proxies.values():
            proxy.cut_all()

    def close(self) -> None:
        for proxy in self._proxies.values():
            proxy.close()
        self.real.__exit__()

    def _relay(self, address: str, client: socket.socket) -> None:
        host, _, port = address.rpartition(":")
        with socket.create_connection((host, int(port))) as broker:
            broker.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses = Thread(target=self._pump, args=(broker, client), daemon=True)
            responses.start()
            self._pump(client, broker, has_commands=True)
            responses.join()

    def _pump(self, source: socket.socket, sink: socket.socket, *, has_commands: bool = False) -> None:
        with suppress(OSError), source.makefile("rb") as stream:
            # Commands go line by line, so that the broker itself invites a literal.
            while frame := stream.readline() if has_commands else read_frame(stream):
                if due := self._due(frame):
                    sink.sendall(frame[: len(frame) // 2])
                    due.then()
                    break
                sink.sendall(frame if has_commands else _ADDRESS.sub(self._with_proxy, frame))
        cut(sink)
        cut(source)

    def _due(self, frame: bytes) -> Cut | None:
        with self._lock:
            matching = [one for one in self.pending if one.pattern.match(frame)]
            for one in matching:
                one.passes -= 1
            due = next((one for one in matching if one.passes < 0), None)
            if due:
                self.pending.remove(due)
            return due

    def _with_proxy(self, found: re.Match[bytes]) -> bytes:
        return found[1] + b"%d" % self._proxies[int(found[2])].port
