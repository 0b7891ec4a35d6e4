"""Broker sessions: each broker's last heartbeat, metadata offset and clock, and the time since it was fenced.

Only the active controller keeps this state, in memory; a new controller gives every unfenced broker a full
session. A session belongs to one incarnation, identified by its broker epoch. Fencing and controlled shutdown
are recorded only in the image.

A clock's *reading* is the number of ms by which that wall clock is ahead of the controller's monotonic clock. It
stays the same as time passes, so readings from different moments can be compared.

Source: `BrokerHeartbeatManager` and `BrokerHeartbeatTracker` of Kafka 4.4; KIP-631.
"""

from enum import IntEnum

from rafka.core.metadata.image import BrokerImage, Image
from rafka.core.metadata.nodes.clock_majority import APART_MS, agreed
from rafka.core.types import MonoNs

Incarnation = tuple[int, int]
"""Node id and broker epoch."""
CLOCKS_PER_HEARTBEAT = 16
"""A vote among more clocks than this serves several heartbeats, so that a heartbeat costs the same in any cluster."""


class DiskState(IntEnum):
    """What a broker's heartbeats say about its disk (`node/disk_watchdog.py`). Apache Kafka says WORKING."""

    WORKING = 0
    STALLED = 1
    """Operations wait, but not yet for so long that the disk counts as failed."""
    HANGING = 2


class Heartbeats:
    """The sessions of all brokers. A session expires after `session_timeout_ms` without a heartbeat."""

    __slots__ = (
        "_acls_due",
        "_away",
        "_clocks",
        "_contacts",
        "_leave_at",
        "_offsets",
        "_stopped",
        "_vote",
        "_vote_uses_left",
        "_working_disks",
        "session_timeout_ms",
    )

    def __init__(self, session_timeout_ms: int) -> None:
        self.session_timeout_ms = session_timeout_ms
        self._contacts: dict[Incarnation, MonoNs] = {}
        """The time of each broker's last heartbeat, oldest first."""
        self._offsets: dict[Incarnation, int] = {}
        """The metadata offset that each broker has reached."""
        self._acls_due: dict[Incarnation, int] = {}
        """The metadata offset that each broker must have reached at its next heartbeat: see `follows_acls`."""
        self._clocks: dict[Incarnation, tuple[int, int]] = {}
        """Each broker's clock reading, and the controller's at that time; see `clock_majority.py`."""
        self._vote: tuple[bool, int, int] = (False, 0, 0)
        """The last result of `reference_clock`, and the controller's reading at that time."""
        self._vote_uses_left = 0
        self._leave_at: dict[Incarnation, int] = {}
        """For a broker in controlled shutdown that leads nothing: the offset that all active brokers must reach."""
        self._stopped: dict[Incarnation, None] = {}
        """Brokers that were allowed to shut down. A successor need not wait for their session to expire."""
        self._away: dict[int, MonoNs] = {}
        """When each broker was first seen fenced; by node id, so that failed restarts do not reset the time."""
        self._working_disks: dict[Incarnation, int] = {}
        """How many heartbeats in a row have said that each broker's disk works."""

    def begin(self, image: Image, now: MonoNs) -> None:
        """Reset on becoming the active controller. Unfenced brokers are presumed alive."""
        self._contacts.clear()
        self._offsets.clear()
        self._acls_due.clear()
        self._clocks.clear()
        self._vote_uses_left = 0
        self._leave_at.clear()
        self._stopped.clear()
        self._away.clear()
        self._working_disks.clear()
        self.watch(image, now)

    def watch(self, image: Image, now: MonoNs) -> None:
        """Start a session for each unfenced broker that has none, and track the fenced brokers."""
        away, self._away = self._away, {}
        for node_id, broker in image.brokers.items():
            if broker.fenced:
                self._away[node_id] = away.get(node_id, now)
            else:
                self._contacts.setdefault((node_id, broker.epoch), now)

    def away(self, least_ms: int, now: MonoNs) -> list[int]:
        """Return the brokers that `watch` has seen fenced for at least `least_ms`."""
        return [node_id for node_id, since in self._away.items() if now - since >= least_ms * 1_000_000]

    def returned(self, node_id: int) -> None:
        """Reset an unfenced broker's absence, in case it is fenced again before the next `watch`."""
        self._away.pop(node_id, None)

    def slept(self, now: MonoNs) -> None:
        """Restart all absences after the controller itself was paused."""
        self._away = dict.fromkeys(self._away, now)

    def heard(self, incarnation: Incarnation, metadata_offset: int, now: MonoNs) -> None:
        """Record a heartbeat."""
        self._contacts.pop(incarnation, None)  # move it to the end
        self._contacts[incarnation] = now
        self._offsets[incarnation] = metadata_offset

    def disk_reported(self, incarnation: Incarnation, state: int) -> None:
        """Record the `DiskState` of a heartbeat."""
        count = self._working_disks.get(incarnation, 0)
        self._working_disks[incarnation] = count + 1 if state == DiskState.WORKING else 0

    def has_working_disk(self, incarnation: Incarnation) -> bool:
        """Whether a broker's last two heartbeats have said that its disk works.

        One would not do: when shared storage returns, the first broker to say so would have the others fenced.
        """
        return self._working_disks.get(incarnation, 0) > 1

    def follows_acls(self, incarnation: Incarnation, metadata_offset: int, changed_at: int) -> bool:
        """Return whether a broker has reached the ACLs that were current at its previous heartbeat.

        If it has, the ACL change at `changed_at` is expected next. A heartbeat renews the session only in that
        case, so a broker applies a change of the ACLs within two sessions or is fenced.
        """
        if metadata_offset < self._acls_due.get(incarnation, -1):
            return False
        self._acls_due[incarnation] = changed_at
        return True

    def read_clock(self, incarnation: Incarnation, reading: int, own: int) -> None:
        """Record a broker's clock reading, together with `own`, the controller's reading at the same time."""
        self._clocks[incarnation] = reading, own

    def clocks(self, own: int) -> dict[int, int]:
        """Return the valid clock readings by node id. `own` is the controller's current reading.

        A jump of the controller's clock invalidates older readings: its host, and with it the monotonic clock, may
        have been suspended.
        """
        return {
            node_id: reading
            for (node_id, _), (reading, own_at_the_time) in self._clocks.items()
            if abs(own - own_at_the_time) <= APART_MS
        }

    def reference_clock(self, controller_id: int, own: int) -> tuple[bool, int]:
        """Return whether most clocks agree, and their reading, or else the reading of the controller's host."""
        do_agree, reference, own_at_the_vote = self._vote
        if self._vote_uses_left > 0 and abs(own - own_at_the_vote) <= APART_MS:
            self._vote_uses_left -= 1
            return do_agree, reference
        readings = {controller_id: own, **self.clocks(own)}
        majority = agreed(readings.values())
        do_agree = majority is not None
        reference = readings[controller_id] if majority is None else majority
        self._vote = do_agree, reference, own
        self._vote_uses_left = len(readings) // CLOCKS_PER_HEARTBEAT
        return do_agree, reference

    def stopped(self, incarnation: Incarnation) -> None:
        """Record that a broker was allowed to shut down."""
        self._stopped[incarnation] = None

    def gone(self, incarnation: Incarnation, now: MonoNs) -> None:
        """Expire the session of a broker that is known to be dead; a later heartbeat renews it."""
        if self._contacts.pop(incarnation, None) is not None:
            # Date its last heartbeat back beyond the timeout, and put it first, because `_contacts` is in order of
            # time.
            over = MonoNs(now - self.session_timeout_ms * 1_000_000 - 1)
            self._contacts = {incarnation: over, **self._contacts}

    def is_alive(self, incarnation: Incarnation, now: MonoNs) -> bool:
        """Whether a broker has a valid session and has not been allowed to shut down."""
        last = self._contacts.get(incarnation)
        return last is not None and now <= self._end(last) and incarnation not in self._stopped

    def overdue(self, image: Image, now: MonoNs) -> BrokerImage | None:
        """Return the unfenced broker whose session expired first, and drop obsolete sessions."""
        for incarnation, last in list(self._contacts.items()):
            if now <= self._end(last):
                break  # the other sessions expire later
            broker = image.brokers.get(incarnation[0])
            if broker is not None and broker.epoch == incarnation[1] and not broker.fenced:
                return broker
            self._forget(incarnation)
        return None

    def _forget(self, incarnation: Incarnation) -> None:
        self._contacts.pop(incarnation, None)
        self._offsets.pop(incarnation, None)
        self._acls_due.pop(incarnation, None)
        self._clocks.pop(incarnation, None)
        self._leave_at.pop(incarnation, None)
        self._stopped.pop(incarnation, None)
        self._working_disks.pop(incarnation, None)

    def deadline(self) -> MonoNs | None:
        """Return the time at which the next session expires."""
        for last in self._contacts.values():
            return MonoNs(self._end(last) + 1)
        return None

    def may_stop(self, broker: BrokerImage, image: Image) -> bool:
        """Whether a broker without leaderships may stop: every active broker knows the new leaders."""
        leave_at = self._leave_at.setdefault((broker.node_id, broker.epoch), image.offset)
        return all(
            self._offsets.get((other.node_id, other.epoch), -1) >= leave_at
            for other in image.brokers.values()
            if other.is_active
        )

    def _end(self, last: MonoNs) -> int:
        """Return when a session expires whose last heartbeat was at `last`."""
        return last + self.session_timeout_ms * 1_000_000
