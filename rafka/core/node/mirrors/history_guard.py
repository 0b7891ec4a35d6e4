"""Decides when a mirrored log must be compared with its source, and holds fetched records back until it has been.

Equal epochs do not prove equal records, so a `HistoryCheck` compares batches after each interruption and each new
leader epoch of the source. A check also follows a response that names an older epoch which reaches this log's end,
because the source may have forgotten the later epochs.

    unchecked ──a response──▶ checking ──equal batches──▶ checked ──an interruption or a new epoch──▶ unchecked
                                  └──────different batches──▶ the copier has diverged

The copier is the object that appends the source's records to one local partition. A check is *unproven* if compaction
or erasure has changed the batch to compare. Copying then goes on, once the controller has stored a *fact* that tells
the operator so. A *rewind* truncates a diverged log to the history that it shares with the source.
"""

from typing import Protocol

from rafka.core.node.mirrors.copy_facts import CopyFacts
from rafka.core.node.mirrors.history_check import HistoryCheck, HistoryFinding
from rafka.core.node.mirrors.source_partition import SourcePartition
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.replication.follower import NO_EPOCH
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable
from rafka.core.types import Buffer, Now


class GuardedCopier(Protocol):
    """The part of `PartitionCopier` that its guard uses."""

    partition: Partition
    source: SourcePartition
    facts: CopyFacts
    problem: str

    def report_divergence(self, offset: int, now: Now) -> None: ...
    def pause(self, now: Now) -> None: ...
    def own_batch_read(self, now: Now) -> None: ...


@mutable(repr=False)
class HistoryGuard:
    """Knows whether one partition's history has been checked, and runs the check if it has not."""

    rewound_to: int | None = None
    """The offset to which a rewind has truncated the log after comparing the histories. None without a rewind."""
    check: HistoryCheck | None = None
    """The check that is in progress."""
    _asked_epoch: int = NO_EPOCH
    """The source's leader epoch in the last fetch."""
    _checked_epoch: int | None = None
    """The source's leader epoch in the last check; None after an interruption."""
    _begun_epoch: int | None = None
    """The source's leader epoch in the fetch that began `check`; None after an interruption.

    That fetch was the last one in which the source compared epochs.
    """

    @property
    def is_checked(self) -> bool:
        """Whether the histories have been compared since the last interruption."""
        return self._checked_epoch is not None and self.check is None

    @property
    def checked_epoch(self) -> int | None:
        """The source's leader epoch in which the histories were found to agree; None unless `is_checked`."""
        return self._checked_epoch if self.check is None else None

    @property
    def is_reading(self) -> bool:
        """Whether a check waits for this broker's disk."""
        return self.check is not None and self.check.is_reading

    def interrupted(self) -> None:
        """Note that the source may have restarted since its last answer."""
        self._checked_epoch = self._begun_epoch = None

    def begin_fetch(self, log_end: int, source_epoch: int) -> int | None:
        """Note a new fetch. Return the offset that a check needs from it, or None if no check is in progress."""
        self._asked_epoch = source_epoch
        if self.check is not None and self.check.end != log_end:
            self.check = None
        return None if self.check is None else self.check.offset

    def begin_check(self, copier: GuardedCopier, offset: int, differs_at: int | None = None) -> None:
        """Begin to compare the logs, with the batch at `offset`."""
        log = copier.partition.log
        self.check = HistoryCheck(
            log, _common_start(copier), log.log_end_offset, offset, copier.own_batch_read, differs_at
        )
        self._begun_epoch = self._asked_epoch
        self.check.read()

    def begin_search(self, copier: GuardedCopier, differs_at: int) -> bool:
        """Begin to look for a difference below a known one. Return False if there is no earlier record to compare."""
        if differs_at <= _common_start(copier):
            return False
        self.begin_check(copier, differs_at - 1, differs_at)
        return True

    def new_records(self, copier: GuardedCopier, records: Buffer, now: Now) -> Buffer | None:
        """Return the fetched records that continue the copier's log, or None while that is unknown.

        This begins or advances a check where one is needed. The log must not have changed since the fetch began.
        """
        log = copier.partition.log
        # Only a record that both logs still have can be compared.
        if log.log_end_offset <= _common_start(copier):
            return self._without_common_records(copier, records, now)
        if self.check is not None:
            return self._continue_check(copier, self.check, records, now)
        source_has_last_record = copier.source.end_offset >= log.log_end_offset
        if self._checked_epoch != self._asked_epoch and source_has_last_record:
            self.begin_check(copier, log.log_end_offset - 1)
            return None
        return records

    def _without_common_records(self, copier: GuardedCopier, records: Buffer, now: Now) -> Buffer | None:
        """End any check, since nothing is left to compare. The histories agree unless it has found a difference."""
        check = self.check
        self.check = None
        if check is not None:
            if check.has_difference:
                copier.report_divergence(check.start, now)
                return None
            # Batches that were fetched for the check need not continue the log. A response without batches is
            # passed on, because an incremental fetch session would not repeat it.
            if len(records) >= HEADER_BYTES:
                return None
        self._checked_epoch = self._asked_epoch
        return records

    def _continue_check(
        self, copier: GuardedCopier, check: HistoryCheck, records: Buffer, now: Now
    ) -> Buffer | None:
        """Advance a check, which needs both the local batch and the source's."""
        if not check.is_read:
            check.read()
            return None
        if len(records) >= HEADER_BYTES:
            return self._compare(copier, check, memoryview(records), now)
        if not check.has_difference:
            copier.problem = ""
            if copier.source.end_offset < copier.partition.log.log_end_offset:
                self.check = (
                    None  # the epochs in the next fetch tell whether the source lags or has lost records
                )
        return None

    def _compare(
        self, copier: GuardedCopier, check: HistoryCheck, records: memoryview, now: Now
    ) -> Buffer | None:
        """Give the first fetched batch to the check. Return the records to append if the check has passed."""
        first = Header(records)
        finding = check.compare(first)
        if finding is HistoryFinding.PARTED:
            copier.report_divergence(check.offset, now)
        elif finding is HistoryFinding.UNDECIDED:
            copier.problem = "its records are being compared with the source's"
        elif finding is HistoryFinding.UNPROVEN and self._begun_epoch != self._asked_epoch:
            # An unproven history rests on the source's comparison of epochs, which is now out of date. Start again.
            self.check = None
            self._checked_epoch = None
        elif finding is HistoryFinding.SAME or self._may_pass_unproven(copier, check, first):
            self.check = None
            self._checked_epoch = self._asked_epoch
            has_first_batch = first.base_offset < check.end
            return records[first.size_bytes :] if has_first_batch else records
        else:
            copier.pause(now)  # until the fact is recorded
        return None

    def _may_pass_unproven(self, copier: GuardedCopier, check: HistoryCheck, first: Header) -> bool:
        """Whether copying may go on although the check could not prove that the histories are equal.

        It may if a rewind has just compared the logs and truncated this compacted log to its present end. Otherwise
        the controller must first record that the records are unproven.
        """
        is_at_cut = first.base_offset < check.end or (first.is_control and first.base_offset == check.end)
        if is_at_cut and check.end == self.rewound_to and copier.partition.log.config.cleanup_compact:
            return True
        return copier.facts.is_unproven_recorded(check.offset, check.end)


def _common_start(copier: GuardedCopier) -> int:
    """Return the first offset that both logs have."""
    return max(copier.partition.log.earliest_offset, copier.source.start_offset)
