"""The promise behind the name of a violation, as one sentence. The checkers' docstrings have the exact rules."""

PROMISES = {
    "AP1": "No request, valid or not, fails with UNKNOWN_SERVER_ERROR",
    "AP2": "Every request gets a response once the faults are over",
    "AL1": "The audit log is one chain, and keeps every record that was read",
    "AL2": "The audit log has every administrative request, except the last before a crash",
    "CG1": "No partition has two owners in a consumer group, whichever protocols its members speak",
    "CG2": "A member of a consumer group is not forgotten before its time is up",
    "CG3": "A member cannot commit with an old epoch for a partition that another has owned since",
    "CO1": "Compaction never moves a record to another offset",
    "CO2": "Compaction keeps the newest record of each key, except for expired tombstones",
    "CO3": "A key that a tombstone has deleted does not come back",
    "EN1": "No record of an encrypted topic is written in plain",
    "EN2": "No key and nonce encrypt two different messages",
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
    "IS7": "A leader's high watermark stays within its log, never falls, and rises only with enough in-sync replicas",
    "IS8": "Consumers read only committed records, and those are never lost",
    "IS9": "An acknowledged record is on as many disks as acks and min.insync.replicas require",
    "IS10": "All nodes apply the same metadata records, once each and in order",
    "IS11": "A broker gets a higher broker epoch at every start",
    "IS12": "The leader epochs of a log begin at rising offsets that match its batches",
    "LB1": "Every record that is given to the producer is eventually acknowledged",
    "LB2": "A consumer receives every record of its partitions once and in order",
    "LB3": "An exactly-once application copies each committed record once, in order",
    "LO1": "An acknowledged record is on disk and survives a crash",
    "LO2": "An offset holds one record, and a record keeps its offset",
    "LO3": "A consumer reads only records that were sent to that partition",
    "LO5": "After a restart, producer state and leader epochs match the batches on disk",
    "LO7": "The log start offset and the high watermark never fall, and a consumer skips no offset",
    "LO9": "A log with damage in the middle is not opened as if it ended there",
    "LV": "Every operation finishes once the faults are over",
    "MD1": "A partition that was created survives a restart",
    "NP1": "A command of the native protocol is understood, and completed at most once",
    "NP2": "An acknowledged append is in the log with its hash, and a refused one is not",
    "NP3": "Of the conditional appends at one position at most one wins",
    "NP4": "A subscriber gets each committed record once and in order",
    "NP5": "A group's stored position never passes a record that no member has processed",
    "NP6": "A record that a share group has accepted does not come back",
    "NP7": "A reader gets each committed record once, and no other, despite transactions and compaction",
    "NP8": "No native command is served without a valid session",
    "AU1": "A wrong credential is refused, and a connection without a login is not served",
    "AU2": "A valid password is never refused",
    "AU3": "No request is served after its session or token has expired",
    "AU4": "A broker that has applied the removal of a user never accepts it again",
    "AU5": "A request that outlasts its session is answered",
    "QU1": "A greedy client gets its quota within 10 %",
    "AC1": "A broker returns or appends records only by a right that its metadata grants",
    "AC2": "A broker denies no right that its metadata grants",
    "AC3": "Every unfenced broker applies a change of the ACLs within two sessions",
    "RE1": "Every head and receipt verifies, with a key that the metadata has",
    "RE2": "A receipt is for the record that was committed at its offset",
    "RE3": "No head or receipt is ever contradicted, unless an unclean election is reported",
    "RE4": "Every committed record that a topic with receipts keeps has a receipt",
    "RE5": "The hash trees of all replicas agree",
    "SG1": "No task of a streams group is active on two members",
    "SG2": "No process runs two replicas of one task",
    "SG3": "A member of a streams group and its epoch survive a change of coordinator",
    "SG4": "A member cannot commit with an old epoch for a task that it has given up",
    "SH1": "An acquired record of a share group has one holder",
    "SH2": "A record's delivery count never goes down, and stays within the limit",
    "SH3": "A share group never gets a record again after its acceptance or rejection was confirmed",
    "SH4": "A share group accepts every record, or finds it in its dead-letter queue",
    "TN1": "A tenant sees no name, record or topic id of another",
    "TN2": "A tenant has no data of an earlier tenant with its name",
    "TN3": "A tenant never has more partitions than its limit",
    "TN4": "Nothing remains of a deleted tenant",
    "TX1": "An idempotent producer's records are in the log once each, in the order in which they were sent",
    "TX2": "A producer epoch has one owner, and a fenced producer cannot commit",
    "TX3": "No record or offset of an aborted or open transaction is shown as committed",
    "TX4": "A committed transaction is whole in all its partitions",
    "TX5": "A replica's open and aborted transactions match its batches",
    "TX6": "A group's stable offset is that of its last committed transaction",
    "history": "The history that the clients saw has no anomaly",
}


def meaning(violation: str) -> str:
    """Return the promise that a violation (`NAME: details`) breaks; "" for an assertion or another exception."""
    return PROMISES.get(violation.partition(":")[0], "")


def headline(violation: str) -> str:
    """Return the verdict of a run as a sentence."""
    if not violation:
        return "Every promise was kept."
    promise = meaning(violation)
    return (
        f"Broken promise: {promise}." if promise else "The run ended with a failed assertion or an exception."
    )
