"""Sends requests to a broker by its node id, for coordinators and the parts that call them.

A request for another broker leaves through the *channel* of its API, which has the connection and the timeout
(`channels.py`). A request for this broker goes straight to its handler on a virtual connection, without encoding,
and its `Reply` is taken out of the node's outgoing effects. The sender sees no difference: it gets one Answered or
Unanswered, and never during `send`. Sender and handler share the messages of a local request, so neither may modify
them.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.api import APIS
from rafka.core.api_rules import API_KEYS
from rafka.core.client_identity import ClientIdentity, ClientListener
from rafka.core.coordinator.group.partitioner import partition_for
from rafka.core.effects import Effect, Reply
from rafka.core.events import Answered, PeerEvent, Requested, Unanswered
from rafka.core.machine import Asker, Outbox, Timeouts
from rafka.core.message import Message
from rafka.core.metadata.image import NO_LEADER, Image
from rafka.core.node import channels
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, MonoNs, Now, Ticket, Token
from rafka.speedups import hot

LOCAL_CONN: Final = ConnId(-(1 << 62) - 1)
"""The virtual connection of local requests. Its id is below those of the forwarder's virtual connections."""
LOCAL_TIMEOUT_MS: Final = 30_000
_THIS_BROKER: Final = ClientIdentity(ClientListener("", 0), "127.0.0.1")
_CHANNELS: Final = {
    api: channel
    for channel in (
        channels.TRANSACTION_PARTITIONS,
        channels.TRANSACTION_MARKERS,
        channels.SHARE_STATE,
        channels.SCHEMA_IDS,
        channels.TENANT_USAGE,
    )
    for api in channel.apis
}


@hot
@mutable(repr=False)
class BrokerClient:
    """The client through which one node sends requests to brokers, itself included."""

    out: Outbox
    image: Image
    listener: str | None
    """The name of the inter-broker listener."""
    serve: Callable[[Requested, ClientIdentity, Now], bool]
    """Passes a local request to its handler, or returns False if this broker is not serving."""
    is_busy: bool = False
    """Whether any request is open, so that the node must call `step` and `end_turn` in each turn."""
    _open: dict[Token, tuple[Asker, int]] = field(factory=dict)
    """The sender and the version of each open request that uses no channel."""
    _unserved: list[Requested] = field(factory=list)
    """The local requests that have not been passed to their handlers yet."""
    _results: list[PeerEvent] = field(factory=list)
    """The responses and failures that have not been delivered to their senders yet."""
    _timeouts: Timeouts = field(factory=Timeouts)
    _unanswered: int = 0
    """Local requests whose handlers have yet to reply, including those that timed out."""

    def coordinator_of(self, topic: str, key: str) -> int:
        """Return the leader of the internal topic's partition for a key; -1 if there is none."""
        topic_image = self.image.topic(topic)
        if topic_image is None or not topic_image.partitions:
            return NO_LEADER
        return topic_image.partitions[partition_for(key, len(topic_image.partitions))].leader

    def send(
        self, sender: Asker, node_id: int, request: Message, channel: channels.Channel | None = None
    ) -> Token:
        """Send a request. `sender` gets the response or the failure, with the returned token.

        `channel` replaces the usual channel of the request's API.
        """
        name = type(request).__name__.removesuffix("Request")
        is_local = node_id == self.image.node_id
        broker = None if is_local else self.image.brokers.get(node_id)
        address = None if broker is None else broker.address(self.listener)
        if address is not None:
            return (channel or _CHANNELS[name]).send(self.out, sender, address, request)
        # The request is for this broker, or for one without an address. Its token doubles as its correlation id.
        self.out.last_token += 1
        token, api_key = Token(self.out.last_token), API_KEYS[name]
        version = APIS[api_key].last_stable_version
        self._open[token] = sender, version
        self.is_busy = True
        if is_local:
            self._unserved.append(Requested(LOCAL_CONN, token, api_key, version, None, request))
        else:
            self._results.append(Unanswered(token, f"broker {node_id} is not registered"))
        return token

    def step(self, now: Now) -> bool:
        """Serve the local requests, and deliver the results so far. Return whether there were any."""
        requests, self._unserved = self._unserved, []
        for request in requests:
            if self.serve(request, _THIS_BROKER, now):
                self._unanswered += 1
                self._timeouts.start(Ticket(request.correlation), now.mono, LOCAL_TIMEOUT_MS)
            else:
                self._results.append(Unanswered(Token(request.correlation), "this broker is not serving"))
        self._take_replies()
        results, self._results = self._results, []
        for result in results:
            if (sender_and_version := self._open.pop(result.token, None)) is not None:
                try:
                    sender_and_version[0].answered(result, now)
                except Exception as error:
                    # An exception that has interrupted only an optional service is contained, and the node goes on.
                    if not self.out.contains(error):
                        raise
        return bool(requests or results)

    def end_turn(self) -> None:
        """Keep local replies from leaving the node, and ask for a turn if work is left."""
        self._take_replies()
        self.is_busy = bool(self._open or self._unanswered)
        if self._unserved or self._results:
            self.out.alarms.set(self._expire, MonoNs(0))
        elif self._expire not in self.out.alarms and (timeout_at := self._timeouts.next()) is not None:
            self.out.alarms.set(self._expire, timeout_at)

    def _expire(self, now: Now) -> None:
        for ticket in self._timeouts.pop_due(now.mono):
            self._results.append(Unanswered(Token(ticket), f"no answer within {LOCAL_TIMEOUT_MS} ms"))

    @hot
    def _take_replies(self) -> None:
        """Turn the replies to local requests into results, and remove them from the outgoing effects."""
        others: list[Effect] = []
        for effect in self.out.effects:
            if not isinstance(effect, Reply) or effect.conn != LOCAL_CONN:
                others.append(effect)
                continue
            self._unanswered -= 1
            token = Token(effect.correlation)
            self._timeouts.finish(Ticket(token))
            if (sender_and_version := self._open.get(token)) is not None:
                assert isinstance(effect.body, Message)
                self._results.append(Answered(token, sender_and_version[1], effect.body))
        self.out.effects[:] = others
