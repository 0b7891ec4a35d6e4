"""The fast path of a follower's Fetch: one pass over the changed partitions of a follower that keeps up.

It gives the same result as the general path (`fetch.py`) for the usual fetch, in which the follower knows the current
leader epoch, its log is a prefix of the leader's, and the batches that it lacks can be located in memory. If any
partition needs more than that, the whole attempt is left to the general path, before anything has changed.
"""

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse, PartitionData
from rafka.core.history.store import HistoryStore
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.delayed_fetch import DelayedFetch
from rafka.core.node.requests.fetch_results import fetch_response, served_partition, topic_entry
from rafka.core.node.requests.repeated_fetches import RepeatedFetches
from rafka.core.replication.fetch_session import SessionEntry
from rafka.core.replication.leader import LeaderState
from rafka.core.replication.partition import Partition
from rafka.core.types import FileSlice, Now

ReplicaRead = tuple[SessionEntry, Partition, LeaderState, FileSlice | None]
"""An entry, its partition and that partition's leader state, and the written batches that the follower lacks."""


def read_for_follower(
    fetch: DelayedFetch, entries: list[SessionEntry], partitions: Partitions, now: Now
) -> tuple[list[ReplicaRead], int] | None:
    """Return the result for each entry, and the size of all their batches; None if the general path is needed."""
    reads: list[ReplicaRead] = []
    size_bytes = 0
    topic: str | bytes | None = None
    hosted: dict[int, Partition] | None = None
    node_id, broker_epoch = fetch.replica_id, fetch.request.replica_state.replica_epoch
    for entry in entries:
        if entry.key[0] != topic:
            topic = entry.key[0]
            hosted = partitions.by_name_or_id(topic)
        wanted = entry.wanted
        partition = None if hosted is None else hosted.get(wanted.partition)
        leading = None if partition is None else partition.leading
        if partition is None or leading is None:
            return None
        log, offset, follower = partition.log, wanted.fetch_offset, leading.copies.get(node_id)
        if (
            follower is None
            or follower.broker_epoch != broker_epoch
            or wanted.current_leader_epoch != partition.leader_epoch
            # A log that ends in this log's newest epoch cannot have diverged from it.
            or (wanted.last_fetched_epoch >= 0 and wanted.last_fetched_epoch != log.epochs.latest)
            or offset < leading.high_watermark
            or offset < log.removals.offset
            or wanted.verify
            or log.is_offline
            or log.config.leader_quota is not None
        ):
            return None
        piece = None
        if offset != log.written_offset:
            piece = log.newest_slice(offset, log.written_offset, now)
            if piece is None or piece.length > wanted.partition_max_bytes:
                return None
            size_bytes += piece.length
        reads.append((entry, partition, leading, piece))
    return reads, size_bytes


def record_progress(
    fetch: DelayedFetch,
    partition: Partition,
    leading: LeaderState,
    wanted: FetchPartition,
    history: HistoryStore,
    now: Now,
) -> None:
    """Take a follower's fetch offset as its acknowledgement of all earlier records. Both paths use this."""
    log, node_id, offset = partition.log, fetch.replica_id, wanted.fetch_offset
    if offset > leading.copies[node_id].end_offset:
        history.replicated(log, partition.leader_epoch, node_id, offset, now)
    broker_epoch = fetch.request.replica_state.replica_epoch
    has_moved = leading.fetched(node_id, broker_epoch, offset, wanted.log_start_offset, now)
    # DeleteRecords requests (`purges`) and delayed produce errors (`doubts`) also wait for followers' fetches.
    if has_moved or partition.purges or partition.doubts:
        log.out.moved.append(log)


def response_for_follower(
    fetch: DelayedFetch, reads: list[ReplicaRead], repeats: RepeatedFetches, now: Now
) -> FetchResponse:
    """Build the response with the new batches and offsets, and record in the session what has been sent."""
    topics: list[FetchableTopicResponse] = []
    topic: str | bytes | None = None
    results: list[PartitionData] = []
    node_id = fetch.replica_id
    for entry, partition, leading, piece in reads:
        log, key, high_watermark = partition.log, entry.key, leading.high_watermark
        start_offset = log.log_start_offset
        if piece is not None or entry.tell(high_watermark, start_offset):
            if key[0] != topic:
                topic, results = key[0], topic_entry(topics, key).partitions
            stable_offset = high_watermark if log.transactions is None else partition.last_stable_offset
            results.append(served_partition(key[1], high_watermark, stable_offset, start_offset))
        if piece is None:
            entry.rest_if_settled(partition, node_id)
        else:
            results[-1].records = [piece]
            entry.served(high_watermark, start_offset)
            # A repeated fetch may mean corrupt data.
            if repeats.is_repeat(fetch.conn, node_id, key, entry.wanted.fetch_offset):
                log.verify(entry.wanted.fetch_offset, piece.length, now)
    return fetch_response(fetch.context.session_id, topics, [])
