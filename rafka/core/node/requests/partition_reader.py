"""Reads one partition for the general path of Fetch (`fetch.py`).

Records are never read here: a response holds slices, which are byte ranges of segment files. The positions of the
newest batches are in memory. For older ones a lookup reads batch headers from the nearest index entry, if the
response has room for them (`lookups.py`). Sessions of the native text protocol, and consumers of encrypted or
erased logs, need the bytes in memory (`loaded_replies.py`). `remote_reads.py` serves the records that are only in
the object store.

A follower's fetch (replica_id >= 0) reports its log end offset. The leader records that once, at the first attempt,
and only if the follower's log is a prefix of its own. Followers read up to the written offset, and consumers up to
the high watermark. With read_committed, consumers read up to the last stable offset, and are told which
transactions to skip. From version 11 a consumer may read from a follower, up to that replica's high watermark; the
leader recommends one (`replica_selector.py`). A throttled follower outside the ISR gets no records while its quota
is spent (`replication/throttle.py`).

Sources: KIP-73, KIP-320, KIP-392, KIP-595; Kafka's `ReplicaManager.readFromLog`.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import PartitionData
from rafka.core.errors import ErrorCode
from rafka.core.log.segment import BatchLocation
from rafka.core.machine import Outbox
from rafka.core.metadata.image import Image
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.delayed_fetch import DelayedFetch, FetchAttempt, Lookup
from rafka.core.node.requests.fetch_results import (
    READ_COMMITTED,
    aborted_transactions,
    empty_partition,
    offset_refusal,
    records_size,
    refused_partition,
    with_diverging_epoch,
)
from rafka.core.node.requests.idle_followers import IdleFollowers
from rafka.core.node.requests.lookups import LookupScheduler
from rafka.core.node.requests.replica_fetch_fast_path import record_progress
from rafka.core.replication.fetch_session import SessionEntry, SessionKey
from rafka.core.replication.partition import NO_NODE, Partition
from rafka.core.replication.throttle import Throttle
from rafka.core.shape import field, mutable
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.requests.replica_selector import RackAwareSelector

FOLLOWERS_FROM = 11
"""The first version whose consumers may read from followers (KIP-392)."""


@mutable(repr=False)
class PartitionReader:
    """Finds what a consumer or a follower gets from one partition: slices and offsets, or an error."""

    out: Outbox
    image: Image
    partitions: Partitions
    nearest: "RackAwareSelector | None"
    """The selector of preferred read replicas, if one is configured."""
    idle_followers: IdleFollowers
    await_followers: Callable[[Partition, Now], None]
    """Makes a partition's followers fetch soon, which proves that this broker still leads it."""
    on_found: Callable[[DelayedFetch, Now], None]
    """Continues a fetch after its lookups on disk."""
    lookups: LookupScheduler = field(init=False)
    throttle: Throttle = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.lookups = LookupScheduler(self.out, self.partitions, self.on_found)
        self.throttle = Throttle(self.image.node_id)

    def read(
        self,
        fetch: DelayedFetch,
        key: SessionKey,
        partition: Partition,
        requested: FetchPartition,
        room_bytes: int,
        attempt: FetchAttempt,
        end: int = -1,
    ) -> PartitionData:
        """Return one partition's part of the response, with at most `room_bytes` of the records below `end`.

        A consumer's fetch passes -1 for `end`, which then follows from the isolation level.
        """
        log = partition.log
        # Only a follower's fetch comes with an end, and `read_for_follower` has already checked its offset.
        refusal = offset_refusal(partition, requested) if end < 0 else None
        if end < 0 and log.config.is_restoring:
            refusal = ErrorCode.NOT_LEADER_OR_FOLLOWER
        if refusal is None and partition.following is not None and not _may_read(fetch, partition):
            refusal = ErrorCode.NOT_LEADER_OR_FOLLOWER
        if refusal is not None:
            if refusal is ErrorCode.OFFSET_OUT_OF_RANGE and requested.fetch_offset > log.log_end_offset:
                if partition.leading is not None:
                    self.idle_followers.demand_proof(partition.leading, attempt.at)
                data = fetch.beyond_end(partition, requested, attempt)
                if attempt.is_doubtful:
                    self.await_followers(partition, attempt.at)
                return data
            return refused_partition(requested.partition, refusal)
        data = empty_partition(partition, requested)
        if fetch.request.isolation_level == READ_COMMITTED:
            data.aborted_transactions = []
        if end < 0 and requested.last_fetched_epoch >= 0:
            diverging_epoch = partition.consumer_diverging_epoch(
                requested.last_fetched_epoch, requested.fetch_offset
            )
            if diverging_epoch is not None:
                return with_diverging_epoch(data, diverging_epoch)
        if end < 0:
            end = data.high_watermark if data.aborted_transactions is None else data.last_stable_offset
            if self.nearest is not None:
                rack = fetch.request.rack_id
                data.preferred_read_replica = self.nearest.replica(partition, rack, requested.fetch_offset)
                if data.preferred_read_replica != NO_NODE:
                    attempt.is_urgent = True
                    return data
        if requested.fetch_offset >= end:
            return data
        log.review_trust(attempt.at)
        # A follower that has received corrupt batches sets `verify`. Only a lookup on disk checks them.
        location_in_memory = None if requested.verify else log.find(requested.fetch_offset)
        location = location_in_memory or _looked_up(fetch, key, partition)
        if isinstance(location, ErrorCode):
            return refused_partition(requested.partition, partition.read_refusal(location))
        if location is None:
            _plan_lookup(fetch, key, partition, requested, room_bytes, attempt)
        else:
            is_first = attempt.size_bytes == 0
            bytes_max = min(requested.partition_max_bytes, room_bytes)
            # A later partition returns no partial first batch, which the client could not use.
            if is_first or bytes_max >= location.size_bytes:
                pieces = log.slices(location, max(bytes_max, 0), end, at_least_one=is_first)
                data.records = pieces or b""
                if log.transactions is not None and pieces and data.aborted_transactions is not None:
                    data.aborted_transactions = aborted_transactions(
                        log, requested.fetch_offset, pieces[0], end
                    )
                enough_bytes = min(bytes_max, fetch.request.min_bytes)
                if pieces and pieces[0].length < enough_bytes and not log.reaches(pieces[0], end):
                    attempt.is_urgent = True  # the remaining records need another fetch
            else:
                attempt.is_urgent = True  # the batch will never fit into this response
        return data

    def read_into_memory(
        self,
        fetch: DelayedFetch,
        entry: SessionEntry,
        partition: Partition,
        limit: int,
        attempt: FetchAttempt,
    ) -> PartitionData:
        """Like `read`, and have the records loaded into memory before the response is sent."""
        data = self.read(fetch, entry.key, partition, entry.wanted, limit - attempt.size_bytes, attempt)
        if size_bytes := records_size(data):
            offset = entry.wanted.fetch_offset
            if fetch.hides_fillers and partition.log.may_have_fillers(offset, fetch.version):
                attempt.load_without_fillers(partition, data, offset, fetch.version)
            else:
                attempt.load(partition, data)
            attempt.is_urgent = attempt.is_urgent or attempt.size_bytes + size_bytes >= limit
        return data

    def read_for_follower(
        self,
        fetch: DelayedFetch,
        entry: SessionEntry,
        partition: Partition,
        requested: FetchPartition,
        room: int,
        attempt: FetchAttempt,
        now: Now | None,
    ) -> PartitionData:
        """Serve one partition of a follower's fetch, with the records that are written, whether committed or not.

        If `now` is given, the fetch offset is recorded as the follower's progress. It is None in later attempts.
        """
        leading = partition.leading
        if leading is None:
            return refused_partition(requested.partition, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        epoch = requested.current_leader_epoch
        state = fetch.request.replica_state
        refusal = partition.epoch_refusal(epoch) or leading.refusal(
            fetch.replica_id, state.replica_epoch, names_epoch=epoch >= 0
        )
        if refusal is None and requested.last_fetched_epoch >= 0:
            diverging_epoch = partition.diverging_epoch(requested.last_fetched_epoch, requested.fetch_offset)
            if diverging_epoch is not None:
                return with_diverging_epoch(empty_partition(partition, requested), diverging_epoch)
            if partition.is_unproven(requested.last_fetched_epoch, requested.fetch_offset):
                refusal = ErrorCode.OFFSET_OUT_OF_RANGE
        refusal = refusal or offset_refusal(partition, requested)
        if refusal is not None:
            return refused_partition(requested.partition, refusal)
        # Compaction may have removed tombstones or markers that a follower so far behind has never seen.
        if requested.fetch_offset < max(leading.high_watermark, partition.log.removals.offset):
            from rafka.core.node.requests.outdated_logs import outdated_refusal

            if outdated_result := outdated_refusal(fetch, partition, requested, self.image, attempt.at):
                return outdated_result
        if now is not None:
            record_progress(fetch, partition, leading, requested, self.partitions.history, now)
        quota = partition.log.config.leader_quota
        if self.throttle.spent_until(quota, partition.index, attempt.at) and leading.can_spare(
            fetch.replica_id
        ):
            return empty_partition(partition, requested)
        data = self.read(fetch, entry.key, partition, requested, room, attempt, partition.log.written_offset)
        if partition.log.is_damaged and data.records:
            attempt.load(partition, data)
        if self.nearest is not None and not fetch.context.is_told(entry, data.high_watermark):
            attempt.is_urgent = True  # the follower's own consumers wait for the new high watermark
        return data


def _looked_up(
    fetch: DelayedFetch, key: SessionKey, partition: Partition
) -> BatchLocation | ErrorCode | None:
    """Return the result of an earlier lookup of the fetch offset, if it still holds."""
    location = fetch.places.get(key)
    if isinstance(location, BatchLocation) and not partition.log.is_current(location):
        del fetch.places[key]  # the log was cleaned or truncated since
        return None
    return location


def _plan_lookup(
    fetch: DelayedFetch,
    key: SessionKey,
    partition: Partition,
    requested: FetchPartition,
    room_bytes: int,
    attempt: FetchAttempt,
) -> None:
    """Add a lookup to the attempt, unless the partitions before this one are going to fill the response."""
    is_first = not attempt.size_bytes and not attempt.lookups
    if not is_first and room_bytes <= attempt.reserved_bytes:
        return
    log, offset = partition.log, requested.fetch_offset
    check_bytes, readable_bytes = log.estimate_lookup(offset, must_check=requested.verify)
    verified_for = fetch.replica_id if requested.verify else NO_NODE
    attempt.lookups.append(Lookup(key, partition, offset, log.generation, verified_for, check_bytes))
    attempt.reserved_bytes += min(readable_bytes, max(requested.partition_max_bytes, 0))


def _may_read(fetch: DelayedFetch, partition: Partition) -> bool:
    """Whether a consumer may read here though another broker leads."""
    # The follower has encrypted batches, but its metadata does not show the topic as encrypted.
    if partition.log.has_copied_encrypted and not partition.log.config.encryption_key_ids:
        return False
    following = partition.following
    return fetch.version >= FOLLOWERS_FROM and following is not None and following.leader_id >= 0
