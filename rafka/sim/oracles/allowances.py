"""The table of allowances: every reason for which a checker of the simulator skips a check or accepts a loss.

A checker never relaxes silently. It passes a row of this table to `AllowanceUses.allows` (usually through the run's
main checker, `ledger.py`), so that the run's outcome counts the use. A sweep over many seeds can then tell in how
many runs a promise was checked to the end. docs/internals/allowances.md has the same table, and a test compares the
two.

A promise is an invariant with a code such as LO1; `sim/report/invariants.py` explains the codes. A holder is a
replica without which nothing can have been committed (`holders.py`).
"""

from typing import Final

from rafka.core.shape import value

EVERY_PROMISE: Final = "all"
"""Stands in `Allowance.weakens` for all the promises of a run."""


@value
class Allowance:
    """One reason for which the checkers accept less than a promise says."""

    name: str
    reason: str
    """One sentence: when the allowance applies, and what is accepted then."""
    weakens: tuple[str, ...]
    """The names of the promises whose checks it can skip."""
    is_temporary: bool
    """Whether the checks resume afterwards, so that the promises still count as checked to the end."""
    loss: str
    """The key under which `Outcome.excused` counts the losses that it excuses; "" if they are not counted."""


ALLOWANCES: Final[dict[str, Allowance]] = {}
"""All allowances by name, in the order of the manual."""


class AllowanceUses:
    """Counts how often one run has used each allowance."""

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}

    def allows(self, allowance: Allowance, *, when: bool = True) -> bool:
        """Count a use of an allowance if its condition `when` holds, and return that condition."""
        if when:
            self.counts[allowance.name] = self.counts.get(allowance.name, 0) + 1
        return when


def _define(name: str, reason: str, weakens: str, *, is_temporary: bool = False, loss: str = "") -> Allowance:
    """Add an allowance to the table, and return it. `weakens` has the codes of promises, separated by spaces."""
    allowance = ALLOWANCES[name] = Allowance(name, reason, tuple(weakens.split()), is_temporary, loss)
    return allowance


_RECORDS: Final = "GR5 LB2 LO1 LO2 LO3 LO7 TX1"
"""The promises about a partition's records. They cannot be checked once its offsets may have been reused."""
_COMPACTION: Final = "CO1 CO2 CO3"
_REPLICAS: Final = "IS3 IS5 IS6 IS7 IS8 IS9"

# ---- a single broker -------------------------------------------------------------------------------------

UNSYNCED_WRITES: Final = _define(
    "unsynced-writes",
    "A single broker with `flush=os` may lose the records and group state that it had not synced when the "
    "power failed.",
    f"{_COMPACTION} GR1 {_RECORDS} LO5",
    loss="power loss with flush=os",
)
LYING_DISK: Final = _define(
    "lying-disk",
    "A single broker whose disk ignores syncs may lose acknowledged records and group state when the power fails.",
    f"{_COMPACTION} GR1 {_RECORDS}",
    loss="a disk that lies",
)
DAMAGED_LOG: Final = _define(
    "damaged-log",
    "A single broker may lose any record of a partition once a fault has corrupted the journal, the metadata log, "
    "or a file of that partition other than an index, but it may not cut off batches below the recorded durable end.",
    f"{_COMPACTION} {_RECORDS} LO5",
    loss="damage",
)
LOST_GROUP_STATE: Final = _define(
    "lost-group-state",
    "A single broker may forget commits and generations after a power loss without real syncs, or after corruption "
    "of the offsets topic, the journal or the metadata log.",
    "GR1 GR3 GR4",
)
DAMAGED_METADATA: Final = _define(
    "damaged-metadata",
    "A single broker may forget topics and partitions once its metadata log or its journal is corrupt.",
    "LB1 MD1",
)
STUCK_AFTER_DAMAGE: Final = _define(
    "stuck-after-damage",
    "If the clients of a single broker with a corrupt file cannot finish, the run ends without its last checks.",
    EVERY_PROMISE,
    loss="unavailable after damage",
)

# ---- one broker or several -------------------------------------------------------------------------------

RESTART_AFTER_DISK_FAULT: Final = _define(
    "restart-after-disk-fault",
    "After a disk fault a broker may fail to start or keep a log offline, and the run then restarts it. With the knob "
    "`awaits_reopening`, a single broker must first reopen its sound logs by itself, unless its metadata log "
    "has failed.",
    "LV",
    is_temporary=True,
)
FAILED_REQUEST: Final = _define(
    "failed-request",
    "A client's request may fail for good once a file is corrupt, or if a single broker's writes are not "
    "really synced.",
    "LB1 LB2 LV",
)
CORRUPT_BATCH: Final = _define(
    "corrupt-batch",
    "A client may get an error, or a batch with a wrong checksum, from a partition that has a corrupt file.",
    "CO4 LB1 LB2 LO3",
    is_temporary=True,
)
MOVED_CLOCK: Final = _define(
    "moved-clock",
    "If faults move the wall clocks, tombstones and tokens need not expire on time.",
    "AU3 CO3",
)
DELETED_RECORDS: Final = _define(
    "deleted-records",
    "A group may miss records of a partition to which retention or a DeleteRecords request applies.",
    "GR5",
)
DELETED_BEFORE_CHECK: Final = _define(
    "deleted-before-check",
    "An acknowledged record need not be on disk if retention or a DeleteRecords request may have removed it.",
    "LO1",
    is_temporary=True,
)
DELETED_GROUPS: Final = _define(
    "deleted-groups",
    "Generations are not compared in a run whose empty groups are deleted, because they start again from zero.",
    "GR1",
)
HISTORY_WITH_LOSSES: Final = _define(
    "history-with-losses",
    "The clients' history may show the symptoms of lost records if the run has `flush=os`, faults that corrupt "
    "files or ignore syncs, or an excused loss.",
    "history",
)
HISTORY_WITH_DELETIONS: Final = _define(
    "history-with-deletions",
    "The clients' history may have unread records or forgotten commits if the run deletes records or lets "
    "commits expire.",
    "history",
)

# ---- clusters --------------------------------------------------------------------------------------------

ALL_HOLDERS_LOST: Final = _define(
    "all-holders-lost",
    "A partition may lose records once faults have taken committed records from every holder with a working disk.",
    f"{_REPLICAS} {_RECORDS}",
    loss="nobody who may lead has it",
)
HIDDEN_LOSS: Final = _define(
    "hidden-loss",
    "A partition may lose records once a replica whose disk does not show its loss is elected while no complete "
    "holder can be asked.",
    f"{_REPLICAS} {_RECORDS}",
    loss="nobody who may lead has it",
)
UNCLEAN_ELECTION: Final = _define(
    "unclean-election",
    "A partition may lose records after an unclean election that its topic permits.",
    f"{_REPLICAS} {_RECORDS}",
    loss="nobody who may lead has it",
)
LOST_OFFSETS_PARTITION: Final = _define(
    "lost-offsets-partition",
    "A group may lose its commits once its partition of the offsets topic has lost records or is corrupt "
    "on every holder.",
    "GR3",
)
COMPACTED_AFTER_LOSS: Final = _define(
    "compacted-after-loss",
    "A cluster's compacted topic may lose records once any host has lost files or has a corrupt one, because the "
    "replication oracle does not watch that topic.",
    f"{_COMPACTION} LO7 TX1",
)
REPLICA_AFTER_LOSS: Final = _define(
    "replica-after-loss",
    "A replica that a crash or a replaced disk may have shortened need not be complete until its broker "
    "registers again.",
    "IS3 IS5 IS7 IS9",
    is_temporary=True,
)
CORRUPT_REPLICA: Final = _define(
    "corrupt-replica",
    "A replica with a corrupt file other than an index is not compared with the other replicas, and its partition's "
    "final content is not compared with the acknowledgements.",
    "IS3 IS5 IS6 IS13 LO1",
    loss="on no disk that is well",
)
CORRUPT_STRAY: Final = _define(
    "corrupt-stray",
    "A node may keep a moved or deleted replica that has a corrupt file, because the topic's id may be unreadable.",
    "LV",
    is_temporary=True,
)
UNREADABLE_PARTITION: Final = _define(
    "unreadable-partition",
    "A partition need not be served or replicated while only corrupt replicas are sure to have all its records.",
    "GR5 IS6 LB2 LV",
)
CORE_LACKS_RECORDS: Final = _define(
    "core-lacks-records",
    "The healthy majority need not serve a partition whose records may be only on the other hosts.",
    "LV",
    is_temporary=True,
)
DEPOSED_LEADER: Final = _define(
    "deposed-leader",
    "An end offset may be stale while a deposed leader of the partition still answers.",
    "LO7",
    is_temporary=True,
)
DEPOSED_COORDINATOR: Final = _define(
    "deposed-coordinator",
    "An answer about a group may be stale if it can have come from a deposed coordinator.",
    "CG2 GR3 SG1 SG2 SG3",
    is_temporary=True,
)

# ---- workloads -------------------------------------------------------------------------------------------

UNSYNCED_ASSIGNMENTS: Final = _define(
    "unsynced-assignments",
    "With `flush=os` a coordinator may forget what it has assigned, so the members' assignments are not compared.",
    "CG1 CG2 SG1 SG2 SG3",
)
UNSYNCED_TRANSACTIONS: Final = _define(
    "unsynced-transactions",
    "With `flush=os` a coordinator may grant a producer epoch twice, so the workload runs no transactions.",
    "DL4 RE2 TI2",
)
UNSYNCED_RECEIPTS: Final = _define(
    "unsynced-receipts",
    "With `flush=os` the records of the topic whose receipts are switched off and on need not keep their receipts.",
    "RE2 RE4",
)
RECEIPTS_AFTER_LOSS: Final = _define(
    "receipts-after-loss",
    "A partition's receipts may be missing or contradict each other after a broker has reported a possible loss, or "
    "after corruption of its files or of a broker's key.",
    "RE2 RE3 RE4 RE5 RE6",
    loss="receipts after a reported loss",
)
LATE_OBJECT: Final = _define(
    "late-object",
    "An object whose delayed upload arrives after an erasure was requested may hold the erased value "
    "until the run ends.",
    "ER1",
    is_temporary=True,
)
LAST_SITE_LOST: Final = _define(
    "last-site-lost",
    "A partition may stay without a leader if the site that went on alone under a limit on racks is lost too.",
    "SI2",
    loss="the site that went on alone under a limit is lost too",
)
REWIND_AFTER_DELETION: Final = _define(
    "rewind-after-deletion",
    "During an upgrade a consumer may get deleted records again, because a new leader may not know of the deletion.",
    "LB2",
    is_temporary=True,
)
COMPACTED_AWAY: Final = _define(
    "mirror-compacted-away",
    "A mirror may lack a value that its source has compacted away in favour of a record that a failover or a restore "
    "has lost.",
    "MR1",
    loss="compacted at the source in favour of a record that a failover or restore has lost",
)
PARTED_UNSEEN: Final = _define(
    "mirror-parted-unseen",
    "A mirror may continue another history without a report if the source has deleted every record in "
    "which the two differ.",
    "MR2",
    is_temporary=True,
    loss="another history that ends exactly where the source now starts, and is deleted like the source's",
)
UNCONFIRMED: Final = _define(
    "mirror-unconfirmed",
    "A mirror of a compacted topic may keep records of a lost history after it has reported them as unconfirmed.",
    "MR1 MR2",
    loss="lost records of a compacted topic, which the mirror has reported as unconfirmed",
)
GAP_IN_CHAIN: Final = _define(
    "mirror-gap-in-chain",
    "The last of a chain of mirrors need not report a single missed record that the mirror before it reports.",
    "MR4",
    is_temporary=True,
    loss="one missed record that only the middle of a chain reports",
)
RECOPIED_IN_PART: Final = _define(
    "mirror-recopied-in-part",
    "After a failover with --allow-loss, while a tiered log was copied again, a committed transaction may be served "
    "in part.",
    "MR14",
    is_temporary=True,
    loss="a part of a committed transaction whose marker a rewind has dropped",
)
