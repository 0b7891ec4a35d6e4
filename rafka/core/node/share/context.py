"""The parts of a node that its share partitions use, and their counters."""

from collections import Counter
from typing import Final

from rafka.core.backoff import Backoff
from rafka.core.history.store import HistoryStore
from rafka.core.machine import Outbox
from rafka.core.metadata.image import Image
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.script_pool import ScriptPool
from rafka.core.record.compression import Codecs
from rafka.core.shape import field, mutable
from rafka.core.share.in_flight import InFlightRange
from rafka.core.share.session import ShareSessions
from rafka.core.share.state import SharePartitionKey
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now

_BACKOFF_NS: Final = Backoff(20 * MS, 1_280 * MS)
SCANS_AT_ONCE: Final = 32
"""Each scan of a local log may hold a batch in memory."""
_REMEMBERED_PARTITIONS_MAX: Final = 1000


@mutable
class ShareCounters:
    """The numbers of offsets that a node's share partitions have handled since the start, for metrics."""

    acquired: int = 0
    acknowledged: Counter[int] = field(factory=Counter)
    """By acknowledgement type."""
    expired: int = 0
    dead_letters: int = 0
    dropped_dead_letters: int = 0


@mutable(repr=False)
class ShareContext:
    """The parts of a node that all its share partitions use."""

    out: Outbox
    image: Image
    brokers: BrokerClient
    codecs: Codecs
    history: HistoryStore
    sessions: ShareSessions = field(factory=ShareSessions)
    counters: ShareCounters = field(factory=ShareCounters)
    pauses: dict[SharePartitionKey, list[InFlightRange]] = field(factory=dict)
    """The released ranges of share partitions that were unloaded, oldest first.

    A share partition is unloaded when its last consumer leaves. If each load began the pauses again, consumers that
    run only briefly would never get a waiting record.
    """
    scans: ScriptPool = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.scans = ScriptPool(
            self.out,
            SCANS_AT_ONCE,
            self.out.scheduler.task("share groups' reads", self.out.scheduler.old_reads),
        )

    def reads_all_committed(self, group_id: str, setting: str) -> bool:
        """Return whether a member's `wants_all_committed` replaces the default of a group's setting."""
        is_wanted = self.sessions.wants_all_committed(group_id)
        return is_wanted and setting not in self.image.group_configs.get(group_id, {})

    def remember_pauses(self, key: SharePartitionKey, released: list[InFlightRange]) -> None:
        """Keep a share partition's released ranges for its next load."""
        if released:
            self.pauses[key] = released
        if len(self.pauses) > _REMEMBERED_PARTITIONS_MAX:
            del self.pauses[next(iter(self.pauses))]


def retry_time(failures: int, now: Now) -> MonoNs:
    """Return the time of the next attempt after consecutive failures."""
    return MonoNs(now.mono + _BACKOFF_NS.pause(failures))
