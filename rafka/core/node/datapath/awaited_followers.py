"""Shortens the waits of the followers whose next fetch a leader needs.

When this broker becomes the leader of a partition, nothing is committed there until the followers fetch it. But a
follower cannot add the partition to its fetch while that is parked. So for AWAITED_NS after such a change, the
fetches of those followers wait at most SOON_NS. The same happens when a request waits for proof that this broker
still leads. The idle followers of a large cluster interrupt their own fetches instead (`idle_followers.py`).
"""

from collections.abc import Callable
from typing import Final

from rafka.core.node.datapath.delayed_fetch import DelayedFetch
from rafka.core.node.datapath.idle_followers import IdleFollowers
from rafka.core.node.purgatory import Purgatory
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS, SECOND
from rafka.core.types import Now, Ticket
from rafka.speedups import hot

AWAITED_NS: Final = SECOND
SOON_NS: Final = 20 * MS


@hot
@mutable(repr=False)
class AwaitedFollowers:
    """The followers whose fetches wait at most SOON_NS."""

    purgatory: Purgatory
    idle_followers: IdleFollowers
    retry: Callable[[Ticket], None]
    """Schedules another attempt of a parked fetch."""
    _until_ns: dict[int, int] = field(factory=dict)
    """By follower id: the time until which it is awaited."""

    def add(self, partition: Partition, now: Now) -> None:
        """Wake the parked fetches of a partition's followers, and shorten their waits for AWAITED_NS."""
        until = now.mono + AWAITED_NS
        deadlines = {} if partition.leading is None else dict.fromkeys(partition.leading.copies, until)
        if all(self._until_ns.get(node) == until for node in deadlines):
            return  # already woken in this turn
        self._until_ns |= deadlines
        for parked in self.purgatory.all():
            if (
                isinstance(parked, DelayedFetch)
                and parked.replica_id in deadlines
                and not self.idle_followers.will_interrupt(parked, now)
            ):
                self.retry(parked.ticket)

    @hot
    def shorten_wait(self, fetch: DelayedFetch, now: Now) -> None:
        """Shorten the wait of a follower's fetch that is about to be parked, if the follower is awaited."""
        is_awaited = now.mono < self._until_ns.get(fetch.replica_id, 0)
        if is_awaited and not self.idle_followers.will_interrupt(fetch, now):
            fetch.until_ns = min(fetch.until_ns, now.mono + SOON_NS)
