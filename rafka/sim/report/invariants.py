"""Explains the code of a violation, such as LO1, by the promise (invariant) that it breaks.

Each promise is one sentence here. The checkers' docstrings have the exact rules.
"""

from rafka.sim.workloads.table import workloads

PROMISES = {
    "CO1": "Compaction never moves a record to another offset",
    "CO2": "Compaction keeps the newest record of each key, except for expired tombstones",
    "CO3": "A key that a tombstone has deleted does not come back",
    "CO4": "A consumer gets no empty batches that would stop KafkaJS or kafka-go",
    "GR1": "A partition has one owner in each generation of a group, and generations survive a restart",
    "GR3": "An acknowledged offset commit is never lost, and only the current generation can commit",
    "GR4": "Committed offsets do not expire while their group has members",
    "GR5": "A group receives every acknowledged record at least once",
    "IS1": "The ISR includes the leader and only active replicas, and eligible leader replicas are outside it",
    "IS2": "An epoch has one leader, and partition epochs only grow",
    "IS3": "Every in-sync replica has all records below the high watermark",
    "IS4": "A leader waits for every replica in the ISR",
    "IS5": "Every replica that can be elected has all committed records",
    "IS6": "The replicas of a partition are identical below the high watermark",
    "IS7": "A leader's high watermark stays within its log, never falls, and needs enough in-sync replicas, or all",
    "IS8": "Consumers read only committed records, and those are never lost",
    "IS9": "An acknowledged record is on as many disks as acks and min.insync.replicas require",
    "IS10": "All nodes apply the same metadata records, once each and in order",
    "IS11": "A broker gets a higher broker epoch at every start",
    "IS12": "The leader epochs of a log begin at rising offsets that match its batches",
    "IS13": "The replicas of a compacted partition have the same committed values and open transactions",
    "IS14": "A follower keeps a copy of committed records that it truncates",
    "IS15": "A broker serves a read that names a leader epoch only while it is in that epoch",
    "LB1": "Every record that is given to the producer is eventually acknowledged",
    "LB2": "A consumer receives every record of its partitions once and in order",
    "LO1": "An acknowledged record is on disk and survives a crash",
    "LO2": "An offset holds one record, and a record keeps its offset",
    "LO3": "A consumer reads only records that were sent to that partition",
    "LO5": "After a restart, producer state and leader epochs match the batches on disk",
    "LO7": "The log start offset and the high watermark never fall, and a consumer skips no offset",
    "LO9": "A log with damage in the middle is not opened as if it ended there",
    "LO10": "The journal never has different bytes for one position of a segment",
    "LV": "Every operation finishes once the faults are over",
    "MD1": "A partition that was created survives a restart",
    "QV1": "No lost disk, and no address at which it does not answer, makes a node a voter",
    "RK1": "The replicas of a new partition are in as many racks as possible",
    "TX1": "An idempotent producer's records are in the log once each, in the order in which they were sent",
    "TX5": "A replica's open and aborted transactions match its batches",
    "history": "The history that the clients saw has no anomaly",
}
"""The promises of every run. Each workload has its own besides."""


def meaning(violation: str) -> str:
    """Return the promise that a violation (`NAME: details`) breaks; "" for an assertion or another exception."""
    name = violation.partition(":")[0]
    tables = (PROMISES, *(workload.promises for workload in workloads()))
    return next((promises[name] for promises in tables if name in promises), "")


def headline(violation: str) -> str:
    """Return the verdict of a run as a sentence."""
    if not violation:
        return "Every promise was kept."
    promise = meaning(violation)
    return (
        f"Broken promise: {promise}." if promise else "The run ended with a failed assertion or an exception."
    )
