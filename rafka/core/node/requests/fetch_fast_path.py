"""The fast path of Fetch: one pass over the changed partitions of a consumer that follows the ends of its logs.

It gives the same result as the general path (`fetch.py`) for the usual fetch, in which each partition either has
nothing new, or has new batches that the log can locate in memory and that all fit into the response. If any partition
needs more than that, the whole attempt is left to the general path.
"""

from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.delayed_fetch import DelayedFetch
from rafka.core.node.requests.fetch_results import (
    READ_COMMITTED,
    fetch_response,
    served_partition,
    topic_entry,
)
from rafka.core.node.requests.repeated_fetches import RepeatedFetches
from rafka.core.replication.fetch_session import SessionEntry
from rafka.core.replication.partition import Partition
from rafka.core.types import FileSlice, Now

NewBatches = tuple[SessionEntry, Partition, int, FileSlice]
"""An entry, its partition, the high watermark, and the batches from the fetch offset up to that."""


def find_new_batches(
    entries: list[SessionEntry], partitions: Partitions, bytes_min: int, bytes_max: int, now: Now
) -> list[NewBatches] | None:
    """Return the new batches of a session's entries, and let the entries without any become idle.

    The result is None if the general path is needed, also if there are batches but fewer than `bytes_min` or more than
    `bytes_max` bytes of them.
    """
    found: list[NewBatches] = []
    size_bytes = 0
    topic: str | bytes | None = None
    hosted: dict[int, Partition] | None = None
    for entry in entries:
        if entry.key[0] != topic:
            topic = entry.key[0]
            hosted = partitions.by_name_or_id(topic)
        wanted = entry.wanted
        partition = None if hosted is None else hosted.get(wanted.partition)
        if partition is None or partition.following is not None:
            return None
        log, role = partition.log, partition.role
        if (
            wanted.current_leader_epoch not in (partition.leader_epoch, -1)
            or wanted.last_fetched_epoch >= 0
            or wanted.verify
            or log.is_offline
        ):
            return None
        high_watermark = log.durable_offset if role is None else role.high_watermark
        if wanted.fetch_offset == high_watermark:
            if entry.high_watermark != high_watermark or entry.log_start_offset != log.log_start_offset:
                return None  # the client must be told
            entry.rest(partition, None)
            continue
        piece = log.newest_slice(wanted.fetch_offset, high_watermark, now)
        if piece is None or piece.length > wanted.partition_max_bytes:
            return None
        found.append((entry, partition, high_watermark, piece))
        size_bytes += piece.length
    return found if not found or bytes_min <= size_bytes <= bytes_max else None


def response_with(
    fetch: DelayedFetch, found: list[NewBatches], repeats: RepeatedFetches, now: Now
) -> FetchResponse:
    """Build the response with new batches, and record in the session what the client has been sent."""
    topics: list[FetchableTopicResponse] = []
    topic: str | bytes | None = None
    results = []
    is_committed_only = fetch.request.isolation_level == READ_COMMITTED
    for entry, partition, high_watermark, piece in found:
        log, key, offset = partition.log, entry.key, entry.wanted.fetch_offset
        if key[0] != topic:
            topic, results = key[0], topic_entry(topics, key).partitions
        start_offset = log.earliest_offset if log.log_start_offset else 0
        data = served_partition(key[1], high_watermark, high_watermark, start_offset)
        data.records = [piece]
        if is_committed_only:
            data.aborted_transactions = []
        results.append(data)
        entry.served(high_watermark, log.log_start_offset)
        log.traffic.fetched_bytes += piece.length
        # A repeated fetch may mean corrupt data.
        if repeats.is_repeat(fetch.conn, -1, key, offset):
            log.verify(offset, piece.length, now)
    return fetch_response(fetch.context.session_id, topics, [])
