"""Answers a Metadata request for all topics over many turns, if the cluster has many partitions.

A million partitions take many seconds to describe. In a single turn, that would cost the broker its session.
"""

from collections import deque

from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseBroker, MetadataResponseTopic
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.message import encode
from rafka.core.message.base import EncodedArray, replaced
from rafka.core.metadata.controller import Controller
from rafka.core.metadata.topics.descriptions import asks_for_all
from rafka.core.shape import evolve
from rafka.core.sweep import SWEEP_NS, Sweep
from rafka.core.types import ConnId, MonoNs, Now

UNDIVIDED_PARTITIONS_MAX = 5_000
"""A listing of up to so many partitions is answered in one turn."""
PARTITIONS_A_STEP = 1_000
"""A step describes whole topics until it has reached so many partitions."""


class TopicListings:
    """The large listings of one node. They are served one after another, because each takes much memory.

    Each topic is described as it is in its turn. A topic that is deleted before its turn is left out.
    """

    def __init__(self, out: Outbox, controller: Controller) -> None:
        self._out, self._controller = out, controller
        self._requests: deque[tuple[Requested, ClientIdentity]] = deque()
        """The listing that is being served, and those that wait."""
        self._sweep: Sweep[list[str]] = Sweep(out, "topic listings", self._describe, self._finish)
        self._topics: list[MetadataResponseTopic] = []
        self._brokers: dict[int, MetadataResponseBroker] = {}
        """Every broker that was running in any of the turns, so that the response has the address of each leader."""

    def take(self, event: Requested, client: ClientIdentity) -> bool:
        """Queue a Metadata request if it is a large listing, and return whether it is one."""
        request = event.body
        assert isinstance(request, MetadataRequest)
        # A client of Rafka's native protocol gets topics without their partitions, so its listing is small.
        if not asks_for_all(request, event.api_version) or client.listener.is_native:
            return False
        if sum(size for _, size in self._sizes(client)) <= UNDIVIDED_PARTITIONS_MAX:
            return False
        self._requests.append((event, client))
        if len(self._requests) == 1:
            self._out.alarms.set(self._begin, MonoNs(0))
        return True

    def disconnected(self, conn: ConnId) -> None:
        """Drop the listings of a closed connection."""
        if self._requests and self._requests[0][0].conn == conn:
            self._sweep.cancel()
            self._out.alarms.set(self._begin, MonoNs(0))
        self._requests = deque(entry for entry in self._requests if entry[0].conn != conn)

    def _sizes(self, client: ClientIdentity) -> list[tuple[str, int]]:
        """Return the name and the number of partitions of each topic in a client's listing."""
        topics = self._controller.image.topics.values()
        return [
            (topic.name, len(topic.partitions)) for topic in topics if topic.name.startswith(client.tenant)
        ]

    def _begin(self, now: Now) -> None:
        self._topics, self._brokers = [], {}
        if not self._requests:
            return
        parts: list[list[str]] = []
        room = 0
        _, client = self._requests[0]
        for name, size in self._sizes(client):
            if room <= 0:
                parts.append([])
                room = PARTITIONS_A_STEP
            parts[-1].append(name)
            room -= size
        self._sweep.begin(parts, now)

    def _describe(self, names: list[str], now: Now) -> int:
        """Describe one part of the listing. Return its cost as a whole turn's budget, so that the `Sweep` pauses."""
        event, _ = self._requests[0]
        version = event.api_version
        for topic in self._response_for(names, now).topics:
            if topic.error_code == ErrorCode.NONE:
                # Encoding all partitions at the end would take one long turn.
                data = b"".join([encode(partition, version) for partition in topic.partitions])
                topic.partitions = EncodedArray(topic.partitions, version, data)
                self._topics.append(topic)
        return SWEEP_NS

    def _response_for(self, names: list[str], now: Now) -> MetadataResponse:
        """Have the controller describe some topics to the client whose listing is being served."""
        event, client = self._requests[0]
        assert isinstance(event.body, MetadataRequest)
        topics = [MetadataRequestTopic(name=name) for name in names]
        request = replaced(event.body, topics=topics, allow_auto_topic_creation=False)
        # In version 0, a request without topics would ask for all.
        part = evolve(
            event, body=request, api_version=event.api_version if names else max(event.api_version, 1)
        )
        response = self._controller.handle(part, client, now).replies[0].body
        assert isinstance(response, MetadataResponse)
        self._brokers |= {broker.node_id: broker for broker in response.brokers}
        return response

    def _finish(self, now: Now) -> None:
        response = self._response_for([], now)
        response.brokers, response.topics = list(self._brokers.values()), self._topics
        event, _ = self._requests.popleft()
        self._out.effects.append(Reply(event.conn, event.correlation, response))
        self._out.alarms.set(self._begin, MonoNs(0))
