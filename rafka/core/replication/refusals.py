"""Why a replica refuses appends although it can be read. DescribeLogDirs tells it, in a tagged field of Rafka's own."""

from typing import TYPE_CHECKING, Final

from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.replication.partition import Partition

NO_SPACE: Final = "no space"
NO_KEY: Final = "no key"
NO_STORE: Final = "no store"
REMEMBERED_NS: Final = 10_000_000_000
"""Only a write can show that there is space again, so an idle log is not blamed for longer than this."""


def refusal_of(partition: "Partition", now: Now) -> str:
    """Return NO_SPACE, NO_KEY, NO_STORE, or "" if nothing is known against an append."""
    log, stored = partition.log, partition.stored
    if log.failed is not None and not log.is_offline and now.mono < log.retry_at + REMEMBERED_NS:
        return NO_SPACE
    if stored is not None and (stored.is_failing or stored.is_stalled(now)):
        return NO_STORE
    return NO_KEY if log.lacks_key else ""
