"""The client of Rafka's native protocol, as a state machine without I/O.

It has the interface of `rafka.client.machine.DrivenMachine`, so the drivers of the Kafka client run it too. Each
call of the application checks its arguments at once, and returns a `Pending` result or a reader. A reader receives
the records that brokers push, for a subscription or for a member of a group.
"""

from collections.abc import Callable, Sequence
from typing import TypeVar

import attrs

from rafka.client.errors import ClientError, Closed
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import ClientOutbox, Output, Pending
from rafka.client.settings import ClientSettings, topic_names
from rafka.core.machine import Entropy
from rafka.core.receipts.documents import ProofDocument
from rafka.core.types import MonoNs, Now
from rafka.native.machine import maps, queries
from rafka.native.machine.connection import NativeContext
from rafka.native.machine.consumer import GroupConsumer
from rafka.native.machine.encoding import bytes_of, partition_atom, string_of, topic_of, whole
from rafka.native.machine.inbox import ReaderSignal
from rafka.native.machine.proofs import ProofChecker
from rafka.native.machine.routing import NativeRouter
from rafka.native.machine.scheduler import Procedure, ProcedureScheduler
from rafka.native.machine.sharing import ShareGroupConsumer
from rafka.native.machine.subscriber import TopicSubscriber
from rafka.native.machine.writer import NativeWriter
from rafka.native.settings import NativeClientSettings
from rafka.native.values import PartitionMap, Position, ReadingStart, Record, Where

T = TypeVar("T")
NativeReader = TopicSubscriber | GroupConsumer | ShareGroupConsumer


class NativeMachine:
    """The state of one native client.

    The application calls `at(now)` before each use of the machine, of its `writer` or of a reader, to set the time.
    """

    def __init__(self, settings: ClientSettings, native: NativeClientSettings, entropy: Entropy) -> None:
        # A single attempt gets only a part of the operation's timeout, so that there is time for another.
        operation_ms = settings.operation_timeout_ms
        self.settings: ClientSettings = attrs.evolve(  # type: ignore[misc]  # a value is an attrs class
            settings,
            request_timeout_ms=min(settings.request_timeout_ms, operation_ms // 2),
            connect_timeout_ms=min(settings.connect_timeout_ms, operation_ms // 3),
        )
        native = attrs.evolve(native, topic_timeout_ms=min(native.topic_timeout_ms, operation_ms // 4))  # type: ignore[misc]
        self.is_closed = False
        self.unsent_bytes: Callable[[], int] = lambda: 0
        self._scheduler = ProcedureScheduler()
        self._router = NativeRouter(NativeContext(self.settings, native, self._scheduler, entropy))
        self._proofs = ProofChecker(self._router)
        self._signals: list[ReaderSignal] = []
        self.writer = NativeWriter(self._router, self._proofs)

    def at(self, now: Now) -> "NativeMachine":
        """Set the time of the application's next call. Raises Closed."""
        if self.is_closed:
            raise Closed("the client is closed")
        self._scheduler.now = now
        return self

    # ---- the driver ----------------------------------------------------------------------------------

    @property
    def out(self) -> ClientOutbox:
        return self._scheduler.out

    @property
    def has_unsent_writes(self) -> bool:
        return self.writer.is_busy

    def renew_identity(self) -> None:
        """Do nothing: a member draws its id when it joins."""

    def finish_writes(self) -> Pending[None]:
        """Wait for the open appends."""
        return self.writer.flush()

    def wind_down(self, now: Now) -> Pending[None]:
        """Wait for the open appends. Readers end with their connections."""
        return self.at(now).finish_writes()

    def connected(self, link: int, now: Now) -> None:
        """Do nothing: the broker speaks first."""

    def received(self, link: int, data: memoryview, now: Now) -> None:
        """Handle bytes from a link."""
        self._scheduler.now = now
        connection = self._router.links.get(link)
        if connection is not None and connection.error is None:
            connection.received(data)

    def lost(self, link: int, now: Now, reason: str = "the connection ended") -> None:
        """Handle a closed connection, or a failure to connect."""
        self._scheduler.now = now
        if link in self._router.links:
            self._router.links[link].lost(reason)

    def token_fetched(self, link: int, token: str, now: Now) -> None:
        """Handle the result of FetchToken."""
        self._scheduler.now = now
        if link in self._router.links:
            self._router.links[link].token_fetched(token)

    def failed(self, link: int, error: ClientError, now: Now) -> None:
        """Handle a failure of TLS or of FetchToken."""
        self._scheduler.now = now
        if link in self._router.links:
            self._router.links[link].close(error)

    def tick(self, now: Now) -> None:
        """Do the work that is due."""
        self._scheduler.now = now
        if not self.is_closed:
            self._scheduler.tick()

    def drain(self) -> list[Output]:
        """Return and clear the outputs."""
        out = self._scheduler.out
        outputs = out.outputs
        out.outputs = []
        return outputs

    def deadline(self) -> MonoNs | None:
        """Return the time of the next turn, unless an event comes first."""
        return None if self.is_closed and not self._scheduler.out.outputs else self._scheduler.deadline()

    def abandon(self) -> None:
        """Close all links at once. Pending calls fail with Closed, and readers end."""
        self.is_closed = True
        error = Closed("the client was closed")
        self.writer.abandon(error)
        for signal in self._signals:
            signal.fail(error)
        for task in list(self._scheduler.tasks):
            task.stop(error)
        self._router.close(error)

    # ---- questions -----------------------------------------------------------------------------------

    def ping(self) -> Pending[None]:
        """Reach any broker, and log in."""
        return self._run(queries.perform(self._router, b"NOOP"))

    def create(self, topic: str, partitions: int | None = None) -> Pending[None]:
        """Create a topic."""
        count = b"" if partitions is None else b" PARTITIONS %d" % whole(partitions, "partitions")
        return self._run(queries.perform(self._router, b"CREATE " + topic_of(topic) + count))

    def partition_map(self, pattern: str = "*") -> Pending[PartitionMap]:
        """Return the brokers, and the leaders of the topics that match a pattern."""
        return self._run(maps.partition_map(self._router, string_of(pattern)))

    def offsets(self, place: TopicPartition) -> Pending[range]:
        """Return the offsets from a partition's start to its end."""
        return self._run(queries.bounds(self._router, place, partition_atom(place)))

    def fetch(self, place: TopicPartition, start: Where, limit: int) -> Pending[list[Record]]:
        """Return `limit` records from a position on, or all up to the end."""
        atom = partition_atom(place)
        position = Position.of(start)
        return self._run(queries.fetch(self._router, place, atom, position, whole(limit, "limit")))

    def search(
        self,
        place: TopicPartition,
        key: bytes | str | None,
        since: int | None,
        before: int | None,
        start: int,
        limit: int,
    ) -> Pending[list[int]]:
        """Return the offsets of the records with a key, or a time from `since` to just before `before`."""
        text = partition_atom(place)
        text += b"" if key is None else b" KEY " + string_of(bytes_of(key) or b"")
        text += b"" if since is None else b" SINCE %d" % whole(since, "since")
        text += b"" if before is None else b" BEFORE %d" % whole(before, "before")
        return self._run(
            queries.search(self._router, place, text, whole(start, "start"), whole(limit, "limit"))
        )

    def position(self, group: str, place: TopicPartition) -> Pending[Position | None]:
        """Return a group's stored position."""
        arguments = b"%b %b" % (partition_atom(place), string_of(group))
        return self._run(queries.stored_position(self._router, group, arguments))

    def store(self, group: str, place: TopicPartition, position: Where) -> Pending[None]:
        """Set a position of a group that has no members."""
        arguments = b"%b %b" % (partition_atom(place), string_of(group))
        return self._run(queries.store_position(self._router, group, arguments, Position.of(position)))

    # ---- proofs --------------------------------------------------------------------------------------

    def keys(self) -> Pending[set[str]]:
        """Return the public keys that the cluster lists."""
        return self._run(self._proofs.cluster_keys())

    def head(self, place: TopicPartition) -> Pending[ProofDocument]:
        """Return the verified head of a partition's tree."""
        return self._run(self._proofs.head(place, partition_atom(place)))

    def prove(
        self, place: TopicPartition, offset: int, size: int | None, *, with_record: bool
    ) -> Pending[ProofDocument]:
        """Return the verified receipt of a record, in the present tree or in that of an earlier size."""
        text = b"PROVE %b %d" % (partition_atom(place), whole(offset, "offset"))
        text += b"" if size is None else b" SIZE %d" % whole(size, "size")
        return self._run(self._proofs.prove(place, text + (b" RECORD" if with_record else b""), offset))

    def consist(self, earlier: ProofDocument) -> Pending[ProofDocument]:
        """Return the verified proof that a partition's tree extends an earlier head of it."""
        if earlier.get("type") != "head":
            raise ValueError('the earlier document must be a head, such as receipt["head"]')
        topic_partition = TopicPartition(earlier["topic"], earlier["partition"])
        text = b"CONSIST %b %d" % (partition_atom(topic_partition), whole(earlier["size"], "the head's size"))
        return self._run(self._proofs.consist(topic_partition, text, earlier))

    # ---- readers -------------------------------------------------------------------------------------

    def subscribe(
        self, topic: str, partition: int | None, start: ReadingStart, credit: int
    ) -> TopicSubscriber:
        """Read one partition, or all that the topic has now."""
        reader = TopicSubscriber(self._router, topic, partition, start, credit)
        self._enrol(reader.inbox.signal)
        return reader

    def join(
        self, group: str, topics: Sequence[str], start: Where, credit: int, *, auto_store: bool
    ) -> GroupConsumer:
        """Read topics as a member of a consumer group."""
        reader = GroupConsumer(self._router, group, topic_names(topics), start, credit, auto_store=auto_store)
        self._enrol(reader.inbox.signal)
        return reader

    def share(self, group: str, topics: Sequence[str], credit: int) -> ShareGroupConsumer:
        """Read topics as a member of a share group."""
        reader = ShareGroupConsumer(self._router, group, topic_names(topics), credit)
        self._enrol(reader.inbox.signal)
        return reader

    def follow_map(self, pattern: str = "*") -> maps.MapFollower:
        """Follow the changes of the partition map."""
        follower = maps.MapFollower(self._router, pattern)
        self._enrol(follower.signal)
        return follower

    def _enrol(self, signal: ReaderSignal) -> None:
        """Keep a reader's signal so that `abandon` can end the reader, and drop those of readers that have ended."""
        self._signals = [existing for existing in self._signals if existing.error is None] + [signal]

    def _run(self, procedure: Procedure[T]) -> Pending[T]:
        return self._scheduler.start(procedure, self.settings.operation_timeout_ms).pending
