"""Sends the requests of a health check to all brokers in parallel.

A broker that does not answer is waited for only once, and is left out of the later requests.
"""

from collections.abc import Mapping
from typing import Any, TypeVar

from rafka.client.errors import ClientError, NotAuthorized, Unsupported
from rafka.client.network.topology import Topology
from rafka.client.script import PROBE_MS, RequestStep, Steps
from rafka.core.message import Message
from rafka.core.shape import evolve

T = TypeVar("T")
R = TypeVar("R", bound=Message)


class BrokerProber:
    """The state of one health check: which brokers can still be asked, and what could not be checked."""

    def __init__(self, topology: Topology) -> None:
        self.topology = topology
        self.silent: set[int] = set()
        """The brokers that have not answered."""
        self.unchecked: dict[str, str] = {}
        """Each thing that could not be checked, with the reason."""

    @property
    def brokers(self) -> list[int]:
        """The brokers that can be asked."""
        return sorted(self.topology.addresses.keys() - self.silent)

    def ask(self, requests: Mapping[int, Message], answer: type[R]) -> Steps[dict[int, R]]:
        """Send each broker its request, and return the responses. A broker that lacks the API has none."""
        nodes = [node for node in self.brokers if node in requests]
        steps = [RequestStep(requests[node], node, timeout_ms=PROBE_MS) for node in nodes]
        replies = dict(zip(nodes, (yield steps) if steps else [], strict=True))
        self.silent |= {
            node
            for node, reply in replies.items()
            if isinstance(reply, ClientError) and not isinstance(reply, Unsupported | NotAuthorized)
        }
        return {node: reply for node, reply in replies.items() if isinstance(reply, answer)}


def impatient(script: Steps[T]) -> Steps[T]:
    """Run a script, but limit each of its requests to a specific broker to PROBE_MS, since that broker may be down."""
    reply: Any = None
    while True:
        try:
            step = script.throw(reply) if isinstance(reply, ClientError) else script.send(reply)
        except StopIteration as end:
            result: T = end.value
            return result
        if isinstance(step, RequestStep) and step.node is not None:
            step = evolve(step, timeout_ms=PROBE_MS)
        elif isinstance(step, list):
            step = [evolve(request, timeout_ms=request.timeout_ms or PROBE_MS) for request in step]
        try:
            reply = yield step
        except ClientError as error:
            reply = error
