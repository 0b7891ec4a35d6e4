"""What the commands of one native connection share: its output, its requests to the node, and its timers.

A command acts as a client of its own node. It sends requests of Kafka's protocol, which pass the same *stages*
(quotas, tenants, audit, ACLs) as any other. A *correlation* is the number that links such a request to its reply.
Timers and reads also end as a `Reply`, so all of a session's code runs inside a call of the server, and its output
and requests leave with that call.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

from rafka.core.api import APIS
from rafka.core.append import FRESH_MS, AppendOptions
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import bind
from rafka.core.message import Message
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.node.context import NodeContext
from rafka.core.node.routing.produce_messages import requested
from rafka.core.node.services import services_of
from rafka.core.plain_produce import PlainHead, PlainProduce
from rafka.core.replication.partition import Partition
from rafka.core.script import run
from rafka.core.shape import evolve, field, mutable
from rafka.core.time_units import MS
from rafka.core.types import ZERO_UUID, ConnId, MonoNs, Now
from rafka.net.native.arguments import PartitionName
from rafka.net.native.syntax import sentence
from rafka.net.session import ClientRequest
from rafka.speedups import hot

TIMEOUT_MS: Final = 30_000
_PRODUCE_VERSION: Final = 12
_AT_END: Final = AppendOptions(compares_repeats=True)
"""The options of an APPEND without an expected offset.

The command itself compares a repeated APPEND with the stored one, because the timestamps of the records count too.
"""
_VERSIONS: Final = {"Fetch": 10, "OffsetCommit": 9, "OffsetFetch": 9, "InitProducerId": 5}
"""The request versions to use in place of the newest.

They name topics, where later ones take ids. Fetch stays at 10, because from version 11 on a follower would answer
it.
"""

Continuation = Callable[[Any], None]
"""Takes a response, or None from a timer. It is a bound method, because machines are pickled."""


class Waiter(Protocol):
    """The owner of a request or a timer."""

    def resume(self, then: Continuation, response: object) -> None:
        """Call one of its own methods with the response, unless it has ended."""


class StandingCommand(Protocol):
    """A command that runs beside the others."""

    def stop(self) -> None:
        """Complete with OK."""


@mutable
class CommandOutcomes:
    """Counts how the commands on all connections of a listener have completed."""

    appended: int = 0
    """The successful APPENDs of the fast path."""
    others: Counter[tuple[str, str]] = field(factory=Counter)
    """All other completions, by command and by status or code."""

    def totals(self) -> Counter[tuple[str, str]]:
        """Return the counts of all completions, by command and by status or code."""
        return self.others + Counter({("APPEND", "OK"): self.appended})


@hot
@mutable(repr=False)
class NativeConnection:
    """The state of one client of the native protocol."""

    conn: ConnId
    node: NodeContext
    has_plain: bool
    """Whether the node takes a `PlainProduce`, the compact form of a Produce request that its fast path uses."""
    outcomes: CommandOutcomes
    client_id: str | None = None
    selected: PartitionName | None = None
    """The partition of the commands that name none."""
    commands: int = 0
    """The number of commands begun so far."""
    appends: int = 0
    """The number of running APPENDs, which may run beside each other."""
    others: int = 0
    """The number of other running commands, which make the next command wait."""
    standing: dict[str, StandingCommand] = field(factory=dict)
    """By tag, the commands that stay open beside the others, such as IDLE."""
    on_line: tuple[Waiter, Continuation] | None = None
    """The command that takes the client's next line."""
    heard_ns: int = 0
    """When the client last sent something."""
    has_ended: bool = False
    output: list[bytes] = field(factory=list)
    requests: list[ClientRequest] = field(factory=list)
    waiting: dict[int, tuple[Waiter, Continuation]] = field(factory=dict)
    """By correlation, who gets the reply."""
    last_correlation: int = 0
    _timers: set[int] = field(factory=set)

    @property
    def client(self) -> ClientIdentity:
        """The client's identity. It includes the tenant once a request has been answered."""
        return self.node.router.clients[self.conn]

    @property
    def now(self) -> Now:
        """The current time.

        Input arrives before the node's tick, so the node may still have the time of the last turn.
        """
        last = self.node.router.stages.now
        return last.at(MonoNs(self.heard_ns)) if self.heard_ns > last.mono else last

    def partitions_of(self, topic: str) -> Sequence[PartitionImage]:
        """Return the metadata of the partitions of a topic that the client has named. No stage checks this access."""
        topic_image = self.node.image.topic(self.client.tenant + topic)
        return [] if topic_image is None else topic_image.partitions

    @hot
    def hosted(self, topic: str, number: int) -> Partition | None:
        """Return the local replica of a partition that the client has named, once its tenant is known."""
        tenants = services_of(self.node)["tenants"]
        if tenants is not None and not tenants.admission.has_admitted(self.conn):
            return None
        return self.node.partitions.find(self.client.tenant + topic, number)

    def expect(self, owner: Waiter, then: Continuation) -> int:
        """Return a new correlation, whose reply goes to a method of `owner`."""
        self.last_correlation += 1
        self.waiting[self.last_correlation] = owner, then
        return self.last_correlation

    def ask(self, request: Message, owner: Waiter, then: Continuation) -> None:
        """Send a request to the node."""
        self.tell(request, self.expect(owner, then))

    def tell(self, request: Message, correlation: int = 0) -> None:
        """Send a request to the node. Without a correlation its response is dropped."""
        if not correlation:
            correlation = self.last_correlation = self.last_correlation + 1
        key: int = request.API_KEY  # type: ignore[attr-defined]  # every request has one
        version = _VERSIONS.get(APIS[key].name, self.node.served[key][1])
        self.requests.append(Requested(self.conn, correlation, key, version, self.client_id, request))

    def produce_head(self, partition: PartitionName, expected_offset: int | None = None) -> PlainHead:
        """Return the fields of a Produce besides its partition and batch."""
        return PlainHead(
            _PRODUCE_VERSION,
            self.client_id,
            -1,
            TIMEOUT_MS,
            partition.topic,
            ZERO_UUID,
            is_built_here=True,
            options=_AT_END if expected_offset is None else evolve(_AT_END, expected_offset=expected_offset),
        )

    @hot
    def is_old(self, time_ms: int) -> bool:
        """Return whether the node must compare a record's time with its topic's retention."""
        return self.now.wall - time_ms > FRESH_MS

    @hot
    def produce(
        self, head: PlainHead, index: int, batch: bytearray, correlation: int, oldest_ms: int
    ) -> None:
        """Send a Produce to the node. `oldest_ms` is the earliest time of its records."""
        if self.is_old(oldest_ms):
            head = evolve(head, options=evolve(head.options or _AT_END, oldest_ms=oldest_ms))
        produce = PlainProduce()
        produce.conn = self.conn
        produce.correlation = correlation
        produce.head = head
        produce.batches = [(index, memoryview(batch))]
        self.requests.append(produce if self.has_plain else requested(produce))

    def sleep(self, delay_ms: int, owner: Waiter, then: Continuation) -> int:
        """Start a timer, and return it. With a delay of 0, other clients are served in between."""
        timer = self.expect(owner, then)
        self._timers.add(timer)
        self.node.out.alarms.set(bind(self._ring, timer), MonoNs(self.now.mono + delay_ms * MS))
        return timer

    def read_batch(self, partition: PartitionName, offset: int, owner: Waiter, then: Continuation) -> None:
        """Read the batch at an offset from the local log, and pass it to `then`.

        No stage checks this read, so the batch must not be sent to the client.
        """
        read = self.expect(owner, then), self.client.tenant + partition.topic, partition.number, offset
        self.node.out.alarms.set(bind(self._start_read, read), MonoNs(0))

    def cancel(self, timer: int) -> None:
        """Stop a timer, unless it is over."""
        if self.waiting.pop(timer, None) is not None:
            self._timers.discard(timer)
            self.node.out.alarms.clear(bind(self._ring, timer))

    def log_out(self, reason: str) -> None:
        """Complete the standing commands, and end."""
        for command in list(self.standing.values()):
            command.stop()
        self.end(reason)

    def end(self, reason: str) -> None:
        """Say BYE, and close the connection in the next turn."""
        if not self.has_ended:
            self.has_ended = True
            self.output.append(b"* BYE %b\r\n" % sentence(reason))
            self.node.out.alarms.set(bind(self._close, reason), MonoNs(self.now.mono + 1))

    def cancel_timers(self) -> None:
        """Stop all timers."""
        for timer in sorted(self._timers):
            self.cancel(timer)

    def _ring(self, timer: int, now: Now) -> None:
        self._timers.discard(timer)
        self._reply(timer, None, now)

    def _start_read(self, read: tuple[int, str, int, int], now: Now) -> None:
        correlation, topic, number, offset = read
        partition = self.node.partitions.find(topic, number)
        if partition is None:
            self._reply(correlation, ErrorCode.NOT_LEADER_OR_FOLLOWER, now)
        else:
            run(partition.log.read_batch_at(offset), self.node.out, bind(self._reply, correlation))

    def _reply(self, correlation: int, result: object, _now: Now) -> None:
        self.node.out.effects.append(Reply(self.conn, correlation, result))

    def _close(self, reason: str, _now: Now) -> None:
        self.node.out.effects.append(Close(self.conn, reason))
