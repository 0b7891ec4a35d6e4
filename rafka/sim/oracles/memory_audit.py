"""Checks a simulated broker's in-memory state against the data that it was built from.

    LO5   after a start: producer state and leader epochs match the batches on disk
    LO7   after a start: no log starts below a log start offset that a client has seen
    GR1   after a start: no group has an older generation, and static members keep their member ids
    MD1   after a start: acknowledged partitions exist
    LO9   a log with damage in the middle is not opened as if it ended there, and synced batches are not cut off as torn
    LV    every group member and pending member id has a timer; no fetch stays parked once its data is available

The ledger (`ledger.py`) knows what clients have seen, and which losses the faults excuse. A turn is one iteration
of the broker's event loop, and a parked request waits in the purgatory.
"""

from collections.abc import Sequence
from typing import cast

from rafka.core.log.formats.log_ends import LOG_ENDS
from rafka.core.log.log import Log
from rafka.core.log.producer_table import BATCHES_KEPT, BatchMetadata
from rafka.core.log.producers import Producers
from rafka.core.log.segment import base_offset_of
from rafka.core.node.datapath.delayed_fetch import DelayedFetch, FetchState
from rafka.core.node.node import Node
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.replication.fetch_context import SessionEntry
from rafka.core.replication.partition import Partition
from rafka.core.types import Uuid
from rafka.sim.oracles.allowances import UNSYNCED_WRITES
from rafka.sim.oracles.journals import written_bytes
from rafka.sim.oracles.ledger import Ledger, Violation


def audit_start(node: Node, ledger: Ledger) -> None:
    """Check every log of a node that is about to listen, before any new append. Raises: Violation."""
    ledger.count("starts audited")
    for partition in node.partitions:
        log = partition.log
        if log.is_offline:
            continue
        key = log.directory
        if ledger.may_be_damaged(key):
            _check_not_truncated(log, ledger)
            _check_not_taken_for_torn(log, ledger)
            continue
        book = ledger.book(key)
        if log.log_start_offset < book.log_start:
            raise Violation(
                "LO7", f"{key}: begins at {log.log_start_offset}, and was seen to begin at {book.log_start}"
            )
        _check_rebuilt_state(log, ledger)
    ledger.recorded_ends = None
    _check_restored_groups(node, ledger)
    for topic, count in ledger.grown.items():
        if len(node.partitions.by_name(topic) or ()) < count and not ledger.may_lose_metadata():
            raise Violation("MD1", f"{topic} has fewer than its {count} acknowledged partitions")


def _check_restored_groups(node: Node, ledger: Ledger) -> None:
    for group_id, generation in ledger.generations.items():
        for shard in node.groups.shards.values():
            group = shard.groups.get(group_id)
            if group is not None and group.generation < generation:
                raise Violation("GR1", f"{group_id} is in generation {group.generation} after {generation}")
    for (group_id, instance_id), member_id in ledger.static_ids.items():
        for shard in node.groups.shards.values():
            group = shard.groups.get(group_id)
            current_id = None if group is None else group.instances.get(instance_id)
            if current_id not in (None, member_id):
                raise Violation(
                    "GR1", f"{group_id}: {instance_id} is {current_id} again, and was told it is {member_id}"
                )


def _check_not_truncated(log: Log, ledger: Ledger) -> None:
    """Check that opening a damaged log has not discarded the segments after the damage."""
    ledger.count("damaged logs opened")
    bases = [
        base
        for name in ledger.disk.names_in(log.directory)
        if (base := base_offset_of(name.rpartition("/")[2])) is not None
    ]
    if bases and log.log_end_offset < max(bases):
        raise Violation(
            "LO9", f"{log.directory}: ends at {log.log_end_offset}, and a segment begins at {max(bases)}"
        )


def _check_not_taken_for_torn(log: Log, ledger: Ledger) -> None:
    """Check that opening a damaged log has not cut off batches that were on record as synced."""
    if ledger.recorded_ends is None or LOG_ENDS in ledger.damaged:
        return
    synced_end = ledger.recorded_ends.synced_end_cut_from(log)
    if synced_end is not None:
        raise Violation(
            "LO9",
            f"{log.directory}: was cut at {log.log_end_offset}, although it was synced up to {synced_end}",
        )


def _check_rebuilt_state(log: Log, ledger: Ledger) -> None:
    """Rebuild producer state and leader epochs from the batches, and compare."""
    producers, epoch = Producers(), -1
    for segment in log.segments:
        data = written_bytes(ledger.disk, log, segment.file)
        position = 0
        while position + HEADER_BYTES <= min(len(data), segment.size_bytes):
            header = Header(data, position)
            position += header.size_bytes
            producers.update(header, header.base_offset, 0)
            epoch = max(epoch, header.leader_epoch)
    log_states = log.producers.states()
    is_synced = not ledger.allows(UNSYNCED_WRITES, when=not ledger.fsync)
    for producer, (producer_epoch, batches, _) in producers.states().items():
        state = log_states.get(producer)
        # A producer's state begins with its epoch and its cached batches.
        if state is None or state[0] != producer_epoch or not _remembers(state[1], batches, fsync=is_synced):
            raise Violation("LO5", f"{log.directory}: producer {producer} is {state}, and wrote {batches}")
    if log.epochs.latest != epoch and log.log_start_offset < log.log_end_offset:
        raise Violation(
            "LO5", f"{log.directory}: the newest leader epoch is {log.epochs.latest}, not {epoch}"
        )


def _remembers(cached: Sequence[BatchMetadata], in_log: Sequence[BatchMetadata], *, fsync: bool) -> bool:
    """Return whether a producer's cached batches match its batches in the log. A snapshot can know of more.

    Compaction keeps the headers of the cached batches only. A crash can then remove the last batches, so that the
    cache again includes older ones that compaction has dropped. Without fsync, the lost batches may have been
    acknowledged, and any but the last cached batch may be missing.
    """
    if not in_log:  # only a marker
        return True
    # Element 2 of a batch is its base offset.
    still_cached = (
        [batch for batch in in_log if batch[2] >= cached[0][2]] if len(cached) == BATCHES_KEPT else in_log
    )
    if fsync:
        return bool(still_cached) and tuple(still_cached) == tuple(cached[-len(still_cached) :])
    return cached[-1] == in_log[-1] and set(still_cached) <= set(cached)


def check_groups(node: Node) -> None:
    """Assert the group invariants between turns: every awaited member has a timer."""
    for shard in node.groups.shards.values():
        shard.check()
        # A key of these timers has the kind of the timer, the group and the member id.
        due = shard.rebalancer.alarms._due  # noqa: SLF001 – only this check needs it
        for group in shard.groups.values():
            name = group.group_id
            for member in group.members.values():
                is_parked = member.joining is not None or member.syncing is not None
                assert is_parked or ("session", name, member.member_id) in due, "a member has a session"
            assert all(("pending", name, pending) in due for pending in group.pending), (
                "a pending member id has a timer"
            )


def check_stable_offset(partition: Partition) -> None:
    """Assert that the last stable offset has passed neither the high watermark nor an open transaction."""
    log = partition.log
    if log.transactions is not None:
        limits = [max(first, log.log_start_offset) for first in log.transactions.open.values()]
        if partition.last_stable_offset > min([*limits, partition.high_watermark]):
            raise Violation("TX5", f"{log.directory}: the last stable offset has passed an open transaction")


def check_readers(node: Node, partition: Partition) -> None:
    """Assert that no fetch stays parked once its data is available, and that no session skips such data."""
    # The fetch sessions' entries for this partition. A session skips an idle entry when it builds a response.
    readers = cast("list[SessionEntry]", partition.readers)
    for index, reader in enumerate(readers):
        assert (reader.partition, reader.reader_index) == (partition, index)
        if reader.is_idle:
            assert reader.wanted.fetch_offset >= partition.high_watermark, "an idle entry has data available"
    if partition.log.config.cleanup_compact and partition.last_stable_offset < partition.high_watermark:
        return  # compaction may have removed all records before the open transaction
    for fetch in node.purgatory.all():
        if not isinstance(fetch, DelayedFetch) or fetch.request.min_bytes > 1:
            continue
        is_from_follower = fetch.replica_id >= 0
        if is_from_follower or all(reader.fetch is not fetch.context for reader in readers):
            continue  # only the consumers of this partition are checked
        if fetch.state in (FetchState.MARKED, FetchState.POSTPONED):
            continue  # it is queued for a retry, and one turn retries only a limited number of fetches
        if fetch.doubted_ns is not None and any(
            _is_ahead(node, session_entry) for session_entry in fetch.context.entries()
        ):
            continue  # it asks beyond a log's end, and waits until the leader is sure that the offset is invalid
        for entry in fetch.context.entries():
            if entry.key in ((partition.topic, partition.index), (partition.topic_id, partition.index)):
                end = (
                    partition.last_stable_offset
                    if fetch.request.isolation_level == 1
                    else partition.high_watermark
                )
                offset = entry.wanted.fetch_offset
                assert offset >= end or partition.log.is_remote(offset), "a parked fetch has data available"


def _is_ahead(node: Node, entry: SessionEntry) -> bool:
    """Return whether an entry asks a leader for more than is committed. A new high watermark wakes its fetch."""
    topic, index = entry.key
    replicas = (
        node.partitions.by_name(topic) if isinstance(topic, str) else node.partitions.by_id(Uuid(topic))
    )
    partition = (replicas or {}).get(index)
    if partition is None or partition.leading is None:
        return False
    return entry.wanted.fetch_offset > partition.high_watermark
