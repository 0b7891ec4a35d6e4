"""The rules that differ between kinds of partitions.

Each partition has one policy, which follows from its topic's settings (`node/services.py` chooses it). The request
handlers and the replica manager ask the policy, and never test the kind themselves. `PartitionPolicy` has the rules
of an ordinary partition. The services for mirrors and for diskless topics each supply a subclass.

Tiered storage needs no policy. It changes where old records are kept, which `Log` hides, and it combines with every
kind.
"""

from typing import ClassVar, Final

from rafka.core.errors import ErrorCode
from rafka.core.log.log import Log
from rafka.core.replication.leader import StoreCommits
from rafka.core.types import Now


class PartitionPolicy:
    """The rules of an ordinary partition: clients write to its leader, and the in-sync replicas commit the records.

    A policy keeps no state of a partition, so a change of the topic's settings can replace it at any time.
    """

    __slots__ = ()

    commits_by_replication: ClassVar[bool] = True
    """Whether the replicas' disks commit a record. If not, `append_refusal` replaces the check of the ISR's size,
    and acks=1 waits for the high watermark too. This is a constant, so that an ordinary produce makes no call.
    """
    needs_takeover: ClassVar[bool] = False
    """Whether the log is only a cache, as that of a diskless partition is.

    Before this broker leads, a service must then rebuild the log from the object store. That is the takeover.
    """
    has_local_writers: ClassVar[bool] = True
    """Whether the records originate in this cluster. If not, their leader epochs, their transactions, the gaps
    between their offsets and the log start offset are all decided elsewhere.
    """

    def append_refusal(self, _stored: StoreCommits | None, _now: Now, /) -> ErrorCode | None:
        """Return why the leader cannot commit more records now. This is asked only if `commits_by_replication` is
        false.

        `_stored` has the state of a diskless partition's commits to the object store.
        """
        return None

    def may_lead(self, _stored: StoreCommits | None, _leader_epoch: int, /) -> bool:
        """Return whether the takeover for a leader epoch is complete. Asked only if `needs_takeover`."""
        return True

    def takeover_changed(self, _log: Log, _now: Now, /) -> None:
        """Have the role of a log's partition assigned again, because `may_lead` may have another answer now."""

    def prepare_for_role(self, _topic: str, _index: int, _log: Log, /) -> int | None:
        """Prepare an intact log for its next role. Return the offset to which it must be truncated first, if any."""
        return None

    def rewind_offset(self, _topic: str, _index: int, /) -> int | None:
        """Return the offset to which the partition is being truncated, on its disks and in the object store, if any."""
        return None

    def is_recopying(self, _topic: str, _index: int, /) -> bool:
        """Return whether a truncation has gone back further than the history that the partition keeps."""
        return False

    def epoch_at_end(self, _log: Log, leader_epoch: int, _end_offset: int, /) -> int:
        """Return the leader epoch that ListOffsets reports with the partition's latest offset."""
        return leader_epoch


ORDINARY: Final = PartitionPolicy()
