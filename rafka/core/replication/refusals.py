"""The reasons why a replica refuses appends although it can be read, and the kinds of damage in its log.

DescribeLogDirs reports them in tagged fields of Rafka's own.
"""

from typing import TYPE_CHECKING, Final

from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.replication.partition import Partition

NO_SPACE: Final = "no space"
"""The disk is full, or has no more free space than the broker keeps from producers."""
NO_KEY: Final = "no key"
"""The topic's current encryption key is missing on this broker."""
NO_STORE: Final = "no store"
"""The object store of a diskless topic is failing or stalled."""
CORRUPT: Final = "corrupt"
"""The log has corrupt or unreadable batches, or cannot be opened."""
CUT_BEHIND_DAMAGE: Final = "cut behind damage"
"""The log's recovery has cut off sound batches behind what it took for a torn write."""
REMEMBERED_NS: Final = 10_000_000_000
"""How long NO_SPACE is reported after a failed write. An idle log has no later write to show that space is back."""


def refusal_of(partition: "Partition", now: Now) -> str:
    """Return NO_SPACE, NO_KEY, NO_STORE, or "" if nothing is known against an append."""
    log, stored = partition.log, partition.stored
    if log.failed is not None and not log.is_offline and now.mono < log.retry_at + REMEMBERED_NS:
        return NO_SPACE
    if log.lacks_space:
        return NO_SPACE
    if stored is not None and (stored.is_failing or stored.is_stalled(now)):
        return NO_STORE
    return NO_KEY if log.lacks_key else ""


def damage_of(partition: "Partition") -> str:
    """Return CORRUPT, CUT_BEHIND_DAMAGE, or "" if no damage is known.

    A cut counts only in the sole replica, because any other gets committed batches back from its leader.
    """
    if partition.log.is_damaged and not partition.log.lacks_space:
        return CORRUPT
    return CUT_BEHIND_DAMAGE if partition.log.salvaged and partition.role is None else ""
