"""Reads the entries of a fetch in order, and adds a row to the attempt for each result.

An entry is one partition of a fetch (`replication/fetch_context.py`). This module finds its `Partition`, and
`partition_reader.py` reads that.

Limits apply in the order of the entries: `partition_max_bytes` each, and `max_bytes` (at most fetch.max.bytes) in
total. The first partition with data returns at least one whole batch, so that no client is stuck.

An error ends the fetch's wait, unless its partition was already missing or denied on arrival. A consumer of a deleted
topic would otherwise spin.

Source: KIP-74.
"""

from rafka.core.api.fetch_response import PartitionData
from rafka.core.errors import ErrorCode
from rafka.core.node.datapath.delayed_fetch import SLOW_WORK, DelayedFetch, FetchAttempt
from rafka.core.node.datapath.fetch_results import PartitionRead, refused_partition
from rafka.core.node.datapath.partition_reader import PartitionReader
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.replication.fetch_context import SessionEntry, SessionKey
from rafka.core.replication.partition import Partition
from rafka.core.work_costs import DATA_REQUEST_NS, FETCH_UNIT_NS
from rafka.speedups import hot


@hot
def read_entries(
    reader: PartitionReader, hints: LeaderHints, fetch: DelayedFetch, attempt: FetchAttempt, work_max: int
) -> None:
    """Read the attempt's next entries, until all are read or `work_max` is spent."""
    missing: dict[SessionKey, None] = fetch.missing or {}
    fetch.missing = missing
    entries, denied = attempt.entries, attempt.denied
    attempt.work = 0
    while attempt.position < len(entries) and attempt.work < work_max:
        entry = entries[attempt.position]
        attempt.position += 1
        attempt.work += 1
        partition = entry.partition
        if partition is None or partition.is_closed or denied:
            partition = find_partition(reader.partitions, entry, denied)
        if missing and partition is not None:
            missing.pop(entry.key, None)  # it exists now, so a later error ends the wait
        data: PartitionData | None
        if partition is None:
            data = _refuse_missing(hints, entry.key, missing, attempt)
        elif fetch.replica_id >= 0:
            data = reader.read_for_follower(fetch, entry, partition, attempt)
        else:
            data = reader.read_for_consumer(fetch, entry, partition, attempt)
        if data is None:
            continue
        row = PartitionRead(entry, partition, data)
        row.is_loaded = attempt.loads is not None and attempt.loads[-1].data is data
        if row.is_refused:
            attempt.work += SLOW_WORK
            attempt.is_urgent = attempt.is_urgent or entry.key not in missing
        attempt.rows.append(row)
        attempt.size_bytes += row.size_bytes
    fetch.account.spend(DATA_REQUEST_NS + attempt.work * FETCH_UNIT_NS)
    if attempt.size_bytes and attempt.size_bytes >= attempt.limit_bytes:
        attempt.is_urgent = True  # more than max_bytes can never come, whatever min_bytes says


@hot
def find_partition(
    partitions: Partitions, entry: SessionEntry, denied: dict[str | bytes, ErrorCode] | None
) -> Partition | None:
    """Return an entry's partition, unless it is denied or not here. The entry of a session becomes its reader."""
    topic, index = entry.key
    partition = None if denied and topic in denied else partitions.by_key(topic, index)
    if partition is None:
        entry.leave()
    elif entry.session is not None:
        entry.join(partition)
    return partition


def _refuse_missing(
    hints: LeaderHints, key: SessionKey, missing: dict[SessionKey, None], attempt: FetchAttempt
) -> PartitionData:
    """Return the error for a partition that is denied to the client, or has no replica here."""
    topic, index = key
    code = (attempt.denied or {}).get(topic) or hints.refusal(topic, index)
    if attempt.is_first and code is not ErrorCode.NOT_LEADER_OR_FOLLOWER:
        missing[key] = None
    return refused_partition(index, code)
