"""Pushes records for all IDLE commands of a connection, as far as their shared credit goes.

IDLE is the native protocol's subscription, and *credit* is its flow control: the client grants credit, and each
pushed response uses some. A subscriber is *hungry* when it has pushed all that it has fetched, and *loaded* while
it has more.

    hungry ──▶ in a fetch ──▶ loaded ──▶ hungry

One Fetch waits for all hungry subscribers. The next is sent only once all loaded ones are drained, and only while
there is credit, so a client that does not read costs bounded memory. The driver stops reading from such a client,
and so no further credit arrives.
"""

from typing import Final, Protocol

from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.errors import ErrorCode
from rafka.core.machine import bind
from rafka.core.types import MonoNs
from rafka.net.native.arguments import PartitionName
from rafka.net.native.connection import Continuation, NativeConnection
from rafka.net.native.cursor import STEP_ITEMS, fetch_of

CREDIT_MAX: Final = 16_384
WAIT_MS: Final = 10_000
SUBSCRIBERS_MAX: Final = 16
"""The most subscribers that one partition, or share groups, may have on a connection.

Each of them needs a request of its own, and may hold a batch in memory.
"""


class FeedSubscriber(Protocol):
    """A running IDLE command, as the feed sees it. A failure in one of its methods completes the command."""

    def __hash__(self) -> int: ...

    @property
    def is_done(self) -> bool:
        """Whether its command has been completed."""

    @property
    def is_drained(self) -> bool:
        """Whether it has pushed all that it has fetched."""

    def push(self, credit: int) -> int:
        """Send while this credit lasts, and return the cost."""

    def wanted(self, credit: int, /) -> tuple[PartitionName, int] | None:
        """Return its partition and offset for the shared Fetch, or send a request of its own and return None."""

    def fetched(self, data: PartitionData, /) -> None:
        """Take its part of the shared response, and call `Feed.add` when it is ready to go on."""


class Feed:
    """The credit and the subscribers of one connection."""

    def __init__(self, connection: NativeConnection) -> None:
        self._connection = connection
        self._credit = 0
        self.hint = b' "records come only with credit, as in: c1 CREDIT 100"'
        """The end of a READY line, until the client has given any credit."""
        self._loaded: dict[FeedSubscriber, None] = {}
        self._hungry: dict[FeedSubscriber, None] = {}
        self._fetches = 0
        """The number of Fetch requests in flight."""
        self._is_paused = False
        """Whether a later call of `_go_on` is certain."""

    def grant(self, credit: int) -> None:
        """Add credit. Pushing begins in the next turn, so that one receive cannot spend it again and again."""
        was_spent = self._credit <= 0
        if credit:
            self.hint = b""
        self._credit = min(self._credit + credit, CREDIT_MAX)
        if was_spent:
            self._rest()

    def add(self, subscriber: FeedSubscriber) -> None:
        """Take a subscriber that has begun, or whose fetch has been answered."""
        (self._hungry if subscriber.is_drained else self._loaded)[subscriber] = None
        if not self._is_paused:
            self._go_on()

    def remove(self, subscriber: FeedSubscriber) -> None:
        """Forget a subscriber that has ended."""
        self._loaded.pop(subscriber, None)
        self._hungry.pop(subscriber, None)
        self.regroup()

    def regroup(self) -> None:
        """Have the waiting fetches answered, so that their subscribers share the next one with a newcomer."""
        if self._fetches:
            node = self._connection.node
            node.out.alarms.set(bind(node.fetches.answer_connection, self._connection.conn), MonoNs(0))

    def resume(self, then: Continuation, response: object) -> None:
        """See `Waiter`."""
        then(response)

    def _rest(self) -> None:
        """Continue in the next turn, so that other clients are served in between."""
        if not self._is_paused:
            self._is_paused = True
            self._connection.sleep(0, self, self._wake)

    def _wake(self, _: None) -> None:
        self._is_paused = False
        self._go_on()

    def _go_on(self, *, may_fetch: bool = True) -> None:
        """Push loaded records for at most one turn's work, then fetch more if all are pushed and credit is left."""
        work = 0
        while self._loaded and self._credit > 0 and work < STEP_ITEMS:
            subscriber = next(iter(self._loaded))
            cost = subscriber.push(min(self._credit, STEP_ITEMS))
            self._credit -= cost
            # A push that cost nothing has spent its step on decoding, so it counts as a whole turn's work.
            work += cost + 10 if cost else STEP_ITEMS
            if not subscriber.is_done and subscriber.is_drained:
                del self._loaded[subscriber]
                self._hungry[subscriber] = None
        if self._credit > 0:
            if self._loaded or not may_fetch:
                self._rest()
            else:
                self._fetch()

    def _fetch(self) -> None:
        """Send one Fetch, and a further one for each further subscriber of the same partition."""
        hungry, self._hungry = self._hungry, {}
        rounds: list[dict[PartitionName, tuple[FeedSubscriber, int]]] = []
        for subscriber in hungry:
            if (wanted := subscriber.wanted(self._credit)) is not None:
                partition, offset = wanted
                free_round = next(
                    (fetch_round for fetch_round in rounds if partition not in fetch_round), None
                )
                if free_round is None:
                    free_round = {}
                    rounds.append(free_round)
                free_round[partition] = subscriber, offset
        for fetch_round in rounds:
            request = fetch_of({partition: offset for partition, (_, offset) in fetch_round.items()}, WAIT_MS)
            asked = tuple((partition, subscriber) for partition, (subscriber, _) in fetch_round.items())
            self._fetches += 1
            self._connection.ask(request, self, bind(self._fetched, asked))

    def _fetched(
        self, asked: tuple[tuple[PartitionName, FeedSubscriber], ...], response: FetchResponse
    ) -> None:
        self._fetches -= 1
        parts = {
            (topic.topic, partition_data.partition_index): partition_data
            for topic in response.responses
            for partition_data in topic.partitions
        }
        # `fetched` calls `add`, which must not start a fetch before every subscriber has its part.
        was_paused, self._is_paused = self._is_paused, True
        for partition, subscriber in asked:
            data = parts.get(partition)
            if data is None:
                data = PartitionData(error_code=response.error_code or ErrorCode.TOPIC_AUTHORIZATION_FAILED)
            subscriber.fetched(data)
        self._is_paused = was_paused
        if not was_paused:
            # Other fetches may be answered in this turn too, and their subscribers should share the next one.
            self._go_on(may_fetch=not self._fetches)
