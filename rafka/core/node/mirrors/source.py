"""One broker's view of a mirror's source: its brokers and topics, and the channels to them.

A broker that has lost its controller may go on answering, as the leader of partitions that have moved. So the brokers
take turns at being asked. Only such a broker lists itself, so the turn leaves it and does not come back.
"""

from collections.abc import Callable, Mapping
from typing import Final

from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.config.quorum import address_of
from rafka.core.effects import ForeignLogin
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Address, Asker, Outbox
from rafka.core.message import Message
from rafka.core.metadata.mirrors.model import Mirror
from rafka.core.node.channels import ForeignChannel
from rafka.core.shape import field, mutable
from rafka.core.types import ZERO_UUID, Now, Token, Uuid

TIMEOUT_MS: Final = 10_000
REFRESH_NS: Final = 200_000_000
"""The least time between two requests for the leaders."""
TURN_NS: Final = 5_000_000_000
IF_RESTORED: Final = (
    ": if this lasts, it was restored from older files, and `rafka mirror verify` tells what differs"
)
"""Ends the report of a leader epoch that has gone back. A broker with stale metadata shows one for a moment."""


def all_topics() -> MetadataRequest:
    """Return the request for the source's brokers and topics."""
    return MetadataRequest(topics=None, allow_auto_topic_creation=False)


def login_of(given: Mapping[str, str]) -> ForeignLogin:
    """Return the TLS and SASL of a mirror with these settings."""
    protocol = given.get("security.protocol", "")
    tls = tuple(sorted(pair for pair in given.items() if pair[0].startswith("ssl.")))
    mechanism, user, password = (
        given.get(f"sasl.{name}", "") for name in ("mechanism", "username", "password")
    )
    return ForeignLogin(tls if protocol.endswith("SSL") else None, mechanism, user, password)


@mutable(repr=False)
class SourceCluster:
    """own_id: this cluster's id. problem: why the last request for metadata has failed, or empty."""

    out: Outbox
    mirror: Mirror
    own_id: str
    on_learned: Callable[[Now], None]
    cluster_id: str = ""
    brokers: dict[int, Address] = field(factory=dict)
    topics: dict[str, MetadataResponseTopic] = field(factory=dict)
    by_id: dict[Uuid, MetadataResponseTopic] = field(factory=dict)
    problem: str = ""
    _position: int = 0
    _is_asked: bool = False
    _ask_at: int = 0
    _turn_at: int = 0
    _turns: int = 0
    _successor: tuple[Token, Address] | None = None
    """The request to the broker whose turn it is, while in flight."""

    def _known(self) -> list[Address]:
        servers = [found for one in self.mirror.servers if (found := address_of(one))]
        return list(dict.fromkeys([*servers, *self.brokers.values()]))

    @property
    def address(self) -> Address:
        """The broker to ask about the cluster. After a failure it is the next one."""
        known = self._known()
        return known[self._position % len(known)]

    def send(
        self, sender: Asker, to: Address, lane: str, request: Message, timeout_ms: int = TIMEOUT_MS
    ) -> Token:
        """Send a request to a broker of the source."""
        channel = ForeignChannel(f"mirror-{self.mirror.name}-{lane}", login_of(self.mirror.given))
        return channel.send(self.out, sender, to, request, timeout_ms)

    def refresh(self, now: Now) -> None:
        """Ask for the leaders, unless that has just been done."""
        if not self._is_asked and now.mono >= self._ask_at:
            self._is_asked = True
            self.send(self, self.address, "metadata", all_topics())

    def take_turns(self, now: Now) -> None:
        """Ask the next listed broker, if it is time. It takes over only if it answers."""
        if self._successor is not None or now.mono < self._turn_at:
            return
        self._turn_at = now.mono + TURN_NS
        if len(self.brokers) > 1:
            self._turns += 1
            to = sorted(self.brokers.values())[self._turns % len(self.brokers)]
            self._successor = self.send(self, to, "metadata", all_topics()), to

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take the outcome of `refresh` or `take_turns`."""
        outcome = event.body if isinstance(event, Answered) else event.reason
        if self._successor is None or self._successor[0] != event.token:
            self._is_asked = False
            self.learn(outcome, now)
            return
        to, self._successor = self._successor[1], None
        if not self._wrong_with(outcome):
            self.learn(outcome, now)
            if to in (known := self._known()):
                self._position = known.index(to)

    def learn(self, outcome: Message | str, now: Now) -> None:
        """Take a Metadata response, or the reason why there is none."""
        self._ask_at = now.mono + REFRESH_NS
        self.problem = self._wrong_with(outcome)
        if self.problem:
            self._position += 1
        else:
            assert isinstance(outcome, MetadataResponse)
            self.cluster_id = outcome.cluster_id or ""
            self.brokers = {one.node_id: (one.host, one.port) for one in outcome.brokers}
            self.topics = {one.name: one for one in outcome.topics if one.name and one.partitions}
            self.by_id = {one.topic_id: one for one in self.topics.values()}
            for topic in self.topics.values():
                topic.partitions.sort(key=lambda one: one.partition_index)
        self.on_learned(now)

    def _wrong_with(self, outcome: Message | str) -> str:
        if not isinstance(outcome, MetadataResponse):
            return f"the source cannot be reached: {outcome}"
        if outcome.error_code or not outcome.brokers or not outcome.cluster_id:
            return "the source names no brokers"
        if outcome.cluster_id == self.own_id:
            return "the source has this cluster's id"
        if self.mirror.source_cluster_id not in ("", outcome.cluster_id):
            return f"the source is now the cluster {outcome.cluster_id}, not {self.mirror.source_cluster_id}"
        if any(one.partitions and one.topic_id == ZERO_UUID for one in outcome.topics):
            return "the source's topics have no ids: it must be Kafka 3.1 or later"
        return ""

    def absence_of(self, name: str, topic_id: Uuid) -> str:
        """Return why a topic that is being mirrored cannot be found; empty if it can."""
        if topic_id in self.by_id:
            return ""
        if name in self.topics:
            return (
                f"the source has deleted {name} and created it again: delete this topic to mirror the new one"
            )
        return f"the source has deleted {name}, or does not let the mirror see it"
