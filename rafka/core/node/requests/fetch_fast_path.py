"""The fast path of Fetch: one pass over the partitions of a consumer that follows the ends of its logs.

It gives the same result as the general path (`fetch.py`) for the usual fetch, in which each partition either has
nothing new, or has new batches that the log can locate in memory and that all fit into the response. If any partition
needs more than that, the whole attempt is left to the general path.

Of a fetch session, only the partitions that have changed are read. A client without sessions, such as librdkafka,
names all its partitions in every request, and every response lists them all.
"""

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse, PartitionData
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.delayed_fetch import DelayedFetch
from rafka.core.node.requests.fetch_results import (
    READ_COMMITTED,
    aborted_transactions,
    fetch_response,
    served_partition,
    topic_entry,
)
from rafka.core.node.requests.repeated_fetches import RepeatedFetches
from rafka.core.replication.fetch_session import SessionEntry
from rafka.core.replication.partition import Partition
from rafka.core.types import FileSlice, Now
from rafka.speedups import hot

ConsumerRead = tuple[SessionEntry, Partition, int, int, FileSlice | None]
"""An entry, its partition, the high watermark, the last stable offset, and the new batches, if there are any."""


@hot
def read_for_consumer(
    fetch: DelayedFetch, entries: list[SessionEntry], partitions: Partitions, slices_max: int, now: Now
) -> tuple[list[ConsumerRead], int] | None:
    """Return the result for each entry, and the size of all their batches.

    A session's entries whose client knows everything become idle, and have no result. The function returns None if
    the general path is needed, also if more than `slices_max` partitions have new batches.
    """
    reads: list[ConsumerRead] = []
    size_bytes = 0
    topic: str | bytes | None = None
    hosted: dict[int, Partition] = {}
    is_committed_only = fetch.request.isolation_level == READ_COMMITTED
    for entry in entries:
        if entry.key[0] != topic:
            topic = entry.key[0]
            hosted = partitions.by_name_or_id(topic) or {}
        wanted = entry.wanted
        partition = hosted.get(wanted.partition)
        if partition is None or partition.following is not None:
            return None
        log, role, offset = partition.log, partition.role, wanted.fetch_offset
        if (
            wanted.current_leader_epoch not in (partition.leader_epoch, -1)
            or (wanted.last_fetched_epoch >= 0 and _has_diverged(partition, wanted))
            or wanted.verify
            or log.is_offline
        ):
            return None
        high_watermark = stable_offset = log.durable_offset if role is None else role.high_watermark
        # Only an entry of a session can match: the offsets of any other entry are still -1.
        if (
            offset == high_watermark == entry.high_watermark
            and entry.log_start_offset == log.log_start_offset
        ):
            entry.rest(partition, None)
            continue
        if log.transactions is not None:
            stable_offset = partition.last_stable_offset
            if fetch.hides_fillers and log.may_have_fillers(offset, fetch.version):
                return None
        end_offset = stable_offset if is_committed_only else high_watermark
        piece = None
        if offset < end_offset:
            piece = log.newest_slice(offset, end_offset, now)
            if piece is None or piece.length > wanted.partition_max_bytes or not slices_max:
                return None
            size_bytes += piece.length
            slices_max -= 1
        elif not log.log_start_offset <= offset <= high_watermark or log.config.is_restoring:
            return None
        reads.append((entry, partition, high_watermark, stable_offset, piece))
    return reads, size_bytes


def _has_diverged(partition: Partition, wanted: FetchPartition) -> bool:
    return partition.consumer_diverging_epoch(wanted.last_fetched_epoch, wanted.fetch_offset) is not None


@hot
def response_for_consumer(
    fetch: DelayedFetch, reads: list[ConsumerRead], repeats: RepeatedFetches, now: Now
) -> FetchResponse:
    """Build the response, and record in the session, if there is one, what the client has been sent."""
    topics: list[FetchableTopicResponse] = []
    topic: str | bytes | None = None
    results: list[PartitionData] = []
    is_committed_only = fetch.request.isolation_level == READ_COMMITTED
    for entry, partition, high_watermark, stable_offset, piece in reads:
        log, key = partition.log, entry.key
        if entry.session is not None:
            if piece is not None:
                entry.served(high_watermark, log.log_start_offset)
            elif not entry.tell(high_watermark, log.log_start_offset):
                continue  # an incremental response leaves out the partitions that have nothing new
        if key[0] != topic:
            topic, results = key[0], topic_entry(topics, key).partitions
        start_offset = log.earliest_offset if log.log_start_offset else 0
        data = served_partition(key[1], high_watermark, stable_offset, start_offset)
        if is_committed_only:
            data.aborted_transactions = []
        results.append(data)
        if piece is not None:
            offset = entry.wanted.fetch_offset
            data.records = [piece]
            if is_committed_only and log.transactions is not None:
                data.aborted_transactions = aborted_transactions(log, offset, piece, stable_offset)
            log.traffic.fetched_bytes += piece.length
            # A repeated fetch may mean corrupt data.
            if repeats.is_repeat(fetch.conn, -1, key, offset):
                log.verify(offset, piece.length, now)
    return fetch_response(fetch.context.session_id, topics, [])
