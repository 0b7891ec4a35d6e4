"""Numbers a node's audit entries, and sends them to the audit topic's leader until they are committed.

Client requests never wait for the audit log. Events that find the queue full are dropped, and their number is
recorded in an entry of its own.
"""

from collections import Counter, deque
from itertools import islice
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.metadata.topics.names import AUDIT_TOPIC
from rafka.core.node import channels
from rafka.core.node.audit.appender import AuditAppender
from rafka.core.node.topic_writer import TopicWriter
from rafka.core.security.audit.entry import LOST, AuditEntry
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now

CHAINED_ACKS: Final = -2
"""The `acks` of a Produce that carries entries for the leader to add to the audit log's hash chain.

A broker without an audit log refuses this value, and so never stores the entries outside the chain.
"""
QUEUE_BYTES_MAX: Final = 8 << 20
"""The limit of the queue.

Important entries may fill twice as much, so that a flood of denials cannot push them out.
"""
BATCH_BYTES: Final = 64 << 10
_LOGGED_MAX: Final = 1_000
_NO_LISTENER: Final = (
    "give this controller the brokers' inter.broker.listener.name, with its settings of TLS and SASL"
)


@mutable(repr=False)
class AuditSender(TopicWriter):
    """The queue of one node's audit entries, and the writer that empties it."""

    WARNING = "audit log unavailable"
    ACKS = CHAINED_ACKS
    TIMEOUT_MS = 0  # the leader's audit stage has none
    CHANNEL = channels.AUDIT

    appender: AuditAppender
    incarnation: str
    """A random name of this process, which tells its sequence numbers from those before a restart."""
    queue: deque[bytes] = field(factory=deque)
    counts: Counter[str] = field(factory=Counter)
    """The number of events of each kind. Dropped events are counted under LOST."""
    is_open: bool = False
    _queue_bytes: int = 0
    _sequence: int = 0
    _lost: int = 0
    """The number of dropped events that no entry reports yet."""
    _is_busy: bool = False
    """Whether a request is in flight, or an alarm is set for the next."""
    _in_flight: int = 0
    """How many of the first entries of the queue the current request has."""

    def add(self, entry: AuditEntry, now: Now, *, is_important: bool = False) -> None:
        """Queue an entry, or count it as lost."""
        bytes_max = 2 * QUEUE_BYTES_MAX if is_important else QUEUE_BYTES_MAX
        if self._queue_bytes >= bytes_max:
            self._lost += entry.times
            self.counts[LOST] += entry.times
        else:
            self.counts[entry.event] += entry.times
            self._enqueue(entry, now)

    def open(self) -> None:
        """Begin to send, once the node serves."""
        self.is_open = True
        self._schedule()

    def close(self) -> None:
        """Stop sending, and write the remaining entries to the node's log output instead."""
        self.is_open = False
        self.stop()
        out = self.brokers.out
        for entry in islice(self.queue, _LOGGED_MAX):
            out.note("warning", "audit entry not stored", entry=entry.decode())
        if others := max(0, len(self.queue) - _LOGGED_MAX) + self._lost:
            out.note("error", "audit entries lost", count=others)

    def _enqueue(self, entry: AuditEntry, now: Now) -> None:
        node = self.brokers.image.node_id
        data = entry._replace(
            time_ms=now.wall, node=node, incarnation=self.incarnation, sequence=self._sequence
        ).encoded()
        self._sequence += 1
        self._queue_bytes += len(data)
        self.queue.append(data)
        self._schedule()

    def _schedule(self) -> None:
        if self.is_open and self.queue and not self._is_busy:
            self._is_busy = True
            self.brokers.out.alarms.set(self._resume, MonoNs(0))

    def _resume(self, now: Now) -> None:
        """Send the next batch. `TopicWriter` also calls this after the backoff that follows a failure."""
        if not self.is_open or (topic := self.find_topic(creation().topics[0])) is None:
            return
        image = self.brokers.image
        entries = self._next_batch()
        leader = topic.partitions[0].leader
        self._in_flight = len(entries)
        if leader == image.node_id:
            self.appender.append(entries, f"node {leader}", self._appended, now)
        elif (broker := image.brokers.get(leader)) is None or not broker.address(self.brokers.listener):
            self._request.retry("the topic has no leader", now)
        elif not self.brokers.listener and broker.endpoints[0].security_protocol:
            # This node has no inter-broker listener, and the leader's first listener is not PLAINTEXT (0).
            self._request.retry(_NO_LISTENER, now)
        else:
            self.produce(topic, 0, entries, now)

    def _next_batch(self) -> list[bytes]:
        entries, size_bytes = [], 0
        for entry in self.queue:
            entries.append(entry)
            if (size_bytes := size_bytes + len(entry)) >= BATCH_BYTES:
                break
        return entries

    def _written(self, now: Now, /) -> None:
        """Remove the entries of a committed batch from the queue, and report the events that were dropped."""
        for _ in range(self._in_flight):
            self._queue_bytes -= len(self.queue.popleft())
        self._is_busy = False
        if self._lost:
            self._enqueue(AuditEntry(LOST, times=self._lost), now)
            self._lost = 0
        self._schedule()

    def _details(self) -> dict[str, str | int]:
        return {"queued": len(self.queue)}


def creation() -> CreateTopicsRequest:
    """Return the request for the topic. The controller supplies its layout and settings."""
    return CreateTopicsRequest(topics=[CreatableTopic(name=AUDIT_TOPIC)])
