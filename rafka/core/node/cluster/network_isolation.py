"""Disconnects the clients of a broker that is cut off from the cluster, so that they find the new leaders.

A broker suspects isolation if, for a whole session timeout, no controller has responded and no follower has fetched.
Any active controller has then fenced it and elected other leaders, and it cannot commit a write with acks=all. It
probes the other brokers: one that refuses the connection is down, and any other may be the new leader.

An isolated broker serves stale metadata, which many clients believe for minutes: few check leader epochs, and some
stay with a broker as long as it responds. Every client tries another broker after a disconnect. The broker therefore
closes all client connections, and then each connection that sends Metadata or FindCoordinator.

The broker may also be the last one alive, and should then still serve its committed records. The interval between
disconnects therefore grows, and a client that keeps returning evidently has no other broker and is served.

Stable offsets cannot wait for a session timeout: a stale one makes a transactional consumer process records twice.
They are refused as soon as neither the broker's session nor its followers show that it still leads, and otherwise
wait for a proof (`stable_offsets.py`).

A broker that is fenced while its disk hangs is treated as isolated too. It cannot store metadata, so it never learns
who has replaced it.

None of this happens while only the controllers are unreachable, because followers still fetch. Apache Kafka's brokers
let such clients time out.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.backoff import Backoff
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Close
from rafka.core.events import PeerEvent, Requested, Unanswered
from rafka.core.machine import Outbox
from rafka.core.metadata.features import versions_request
from rafka.core.metadata.image import Image
from rafka.core.node import channels
from rafka.core.node.cluster.broker_lifecycle import BrokerLifecycle
from rafka.core.node.partitions import Partitions
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.time_units import SECOND
from rafka.core.types import ConnId, MonoNs, Now, Token

BACKOFF_NS: Final = Backoff(SECOND, 60 * SECOND)
PROBE_NS: Final = channels.ISOLATION_PROBE.timeout_ms * 1_000_000
"""A broker that has not refused a probe within this time counts as silent."""
ATTEMPTS_MAX: Final = 5
"""After this many attempts a client is served. Random choice among three brokers gets there once in 243 times."""
CLIENTS_MAX: Final = 10_000
FOLLOWED_NS: Final = 1_500_000_000
"""How long a follower's fetch shows that this broker still leads.

A fetch only proves leadership at the time of the previous fetch, so for an idle follower the proof is up to two
fetch waits old.
"""
CLOSE_REASON: Final = "cut off from the other brokers"
REASON: Final = (
    "neither a controller nor another replica has been heard of: others may lead by now what is led here"
)
DISK_REASON: Final = "the disk hangs and the broker is fenced, so clients are sent to the other brokers"


@mutable(repr=False)
class IsolationDetector:
    """Detects that a broker is cut off from the cluster."""

    out: Outbox
    image: Image
    partitions: Partitions
    lifecycle: BrokerLifecycle
    clients: Mapping[ConnId, ClientIdentity]
    listener: str
    """The name of the inter-broker listener."""
    session_ns: int
    """broker.session.timeout.ms, in ns."""
    is_cut_off: bool = False
    _probes: dict[Token, int] = field(factory=dict)
    """The probes in flight, and the ids of their brokers."""
    _probed_ns: MonoNs | None = None
    """When the current round of probes began; None: there is none."""
    _silent: set[int] = field(factory=set)
    """The brokers that have not refused the probe, and so may be leaders."""
    _pause_ns: int = BACKOFF_NS.first
    """The interval after the next round of disconnects."""
    _questions: dict[tuple[str, str | None], int] = field(factory=dict)
    """Discovery requests since the last round of disconnects, by host and client id."""

    def tick(self, now: Now) -> None:
        """Check for recent contact, start a round of probes, or evaluate one and disconnect the clients."""
        since = MonoNs(now.mono - self.session_ns)
        pause_ns = self._pause_ns
        if self._has_contact(now):
            self._set_cut_off(is_cut_off=False)
            self._probed_ns, self._pause_ns = None, BACKOFF_NS.first
            pause_ns = max(self.lifecycle.heard_ns - since, BACKOFF_NS.first)
        elif self.lifecycle.is_fenced_for_disk:
            self._set_cut_off(is_cut_off=True)
            self._probed_ns, self._pause_ns = None, BACKOFF_NS.after(self._pause_ns)
        elif self._probed_ns is None:
            self._probe(now)
            pause_ns = PROBE_NS
        else:
            self._set_cut_off(is_cut_off=bool(self._silent))
            self._probed_ns, self._pause_ns = None, BACKOFF_NS.after(self._pause_ns)
        self.out.alarms.set(self.tick, MonoNs(now.mono + pause_ns))

    def _has_contact(self, now: Now) -> bool:
        if self.lifecycle.is_fenced_for_disk:
            return False
        since = MonoNs(now.mono - self.session_ns)
        return self.lifecycle.heard_ns > since or not self._is_alone(since)

    def _is_alone(self, since: MonoNs) -> bool:
        """Whether this broker leads replicated partitions and no follower has fetched after the given time."""
        led = [partition.leading for partition in self.partitions if partition.leading is not None]
        return bool(led) and all(leader.is_alone(since) for leader in led)

    def may_be_replaced(self, partition: Partition, now: Now) -> bool:
        """Whether another broker may have become the leader of a partition that this broker believes it leads.

        A heartbeat is answered within half a session timeout, so the session lasts for at least another half after
        the response.
        """
        has_session = (
            not self.lifecycle.is_fenced and now.mono < self.lifecycle.heard_ns + self.session_ns // 2
        )
        leading = partition.leading
        return not has_session and leading is not None and leading.proven_ns < now.mono - FOLLOWED_NS

    def needs_followers_from(self) -> int:
        """Return the time from which followers must fetch often for `may_be_replaced`, if no controller responds."""
        return self.lifecycle.heard_ns + self.session_ns // 2 - FOLLOWED_NS

    def _probe(self, now: Now) -> None:
        """Send ApiVersions to all other active brokers."""
        self._probed_ns = now.mono
        self._silent = set()
        for broker in self.image.brokers.values():
            address = broker.address(self.listener)
            if broker.node_id != self.image.node_id and broker.is_active and address is not None:
                request = versions_request("1")
                self._probes[channels.ISOLATION_PROBE.send(self.out, self, address, request)] = broker.node_id
                self._silent.add(broker.node_id)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Record a refused probe. A failure at the timeout counts as silence."""
        node_id = self._probes.pop(event.token)
        in_time = self._probed_ns is not None and now.mono < self._probed_ns + PROBE_NS
        if isinstance(event, Unanswered) and in_time:
            self._silent.discard(node_id)

    def _set_cut_off(self, *, is_cut_off: bool) -> None:
        if is_cut_off:
            self._disconnect_clients()
        if is_cut_off != self.is_cut_off:
            self.is_cut_off = is_cut_off
            if is_cut_off:
                self.out.note(
                    "warning", "cut off", reason=DISK_REASON if self.lifecycle.is_fenced_for_disk else REASON
                )
            else:
                self.out.note("info", "not cut off any more")

    def _disconnect_clients(self) -> None:
        self._questions.clear()
        for conn, client in self.clients.items():
            if not client.listener.is_controller:
                self.out.effects.append(Close(conn, CLOSE_REASON))

    def sends_away(self, event: Requested, client: ClientIdentity, now: Now) -> bool:
        """Close the connection of a discovery request if this broker is isolated. Return whether it did."""
        if not self.is_cut_off or client.listener.is_controller:
            return False
        if len(self._questions) >= CLIENTS_MAX:
            self._questions.clear()
        client_key = client.host, client.client_id
        attempts = self._questions[client_key] = self._questions.get(client_key, 0) + 1
        if attempts >= ATTEMPTS_MAX:
            return False
        if self._has_contact(now):  # the next tick may be a minute away
            self.tick(now)
            return False
        self.out.effects.append(Close(event.conn, CLOSE_REASON))
        return True
