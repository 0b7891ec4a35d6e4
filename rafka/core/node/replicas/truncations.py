"""Decides whether a follower keeps a copy of the records that it truncates, and logs the truncation."""

from typing import Final

from rafka.core.log.cut_files import cut_prefix
from rafka.core.machine import Outbox
from rafka.core.replication.partition import LostRecords, Partition

COMMITTED: Final = "the leader lacks records that were committed, and may have been acknowledged"
DOUBTFUL: Final = "the leader lacks records that this replica did not know to be committed"


def announce_cut(out: Outbox, partition: Partition, offset: int) -> str | None:
    """Log a follower's truncation at `offset`, and note the loss if the records were known to be committed.

    Return the path prefix for copies of the records (`log/cut_files.py`), or None if they were never committed.
    """
    log, following = partition.log, partition.following
    assert following is not None
    is_committed = offset < partition.once_committed
    if not (is_committed or following.is_unclean):
        out.note("info", "log cut", log=log.directory, offset=offset, leader=following.leader_id)
        return None
    if is_committed:
        end = max(partition.once_committed, 0 if partition.lost is None else partition.lost.end)
        partition.lost = LostRecords(offset, end, last_epoch=-1)
    copies = cut_prefix(log, following.leader_epoch)
    out.note(
        "error" if is_committed else "warning",
        "log cut",
        log=log.directory,
        offset=offset,
        leader=following.leader_id,
        end=log.log_end_offset,
        reason=COMMITTED if is_committed else DOUBTFUL,
        kept_in=f"{copies}*",
    )
    return copies
