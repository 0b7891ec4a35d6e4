"""Serves a consumer's fetch from the object store, for an offset below the local files of a tiered log.

The store is read in chunks (`log/tiered/chunk.py`), and a fetch never waits for the store itself. It gets the
batches of a chunk that is in memory. Otherwise the chunk is loaded, and the partition has no records until then. So
a slow store delays no other partition of the same fetch, and a fetch that ends leaves its chunk for the next. A
fetch of many partitions loads the chunks of a few at a time.
"""

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import AbortedTransaction, PartitionData
from rafka.core.errors import ErrorCode
from rafka.core.log.tiered.chunk import ReadWindow
from rafka.core.node.datapath.delayed_fetch import DelayedFetch, FetchAttempt
from rafka.core.node.datapath.fetch_results import empty_partition, refused_partition
from rafka.core.replication.partition import Partition


def read_remote(
    fetch: DelayedFetch, partition: Partition, requested: FetchPartition, limit: int, attempt: FetchAttempt
) -> PartitionData:
    """Return a partition's part of a fetch response.

    `limit` is the size limit of the whole response, and `attempt` has what the response holds so far.
    """
    log, offset = partition.log, requested.fetch_offset
    refusal = partition.epoch_refusal(requested.current_leader_epoch)
    if refusal is None and partition.following is not None:
        refusal = ErrorCode.NOT_LEADER_OR_FOLLOWER
    if refusal is None and offset < max(log.earliest_offset, 0):
        refusal = ErrorCode.OFFSET_OUT_OF_RANGE
    if refusal is not None:
        return refused_partition(requested.partition, refusal)
    data = empty_partition(partition, requested)
    if fetch.request.isolation_level == 1:  # read_committed
        data.aborted_transactions = []
    if log.remote is None:
        return data
    room_bytes = min(requested.partition_max_bytes, limit - attempt.size_bytes)
    window = attempt.window = attempt.window or ReadWindow()
    try:
        chunk = log.remote.reader.peek(offset, window, attempt.at)
    except Exception as error:
        if not log.out.contains(error):
            raise
        chunk = ErrorCode.KAFKA_STORAGE_ERROR
    if isinstance(chunk, ErrorCode):
        return refused_partition(requested.partition, chunk)
    if chunk is not None:
        records, end = chunk.cut(offset, max(room_bytes, 0), at_least_one=not attempt.size_bytes)
        # A chunk that has been read to its end makes room for the chunk of another partition.
        window.used_bytes -= len(chunk.data) if end == chunk.end_offset else 0
        window.ready_bytes += len(records)
        data.records = bytearray(records) if fetch.is_native else records
        attempt.is_urgent = True  # the following records need another fetch
        if records and chunk.may_have_fillers and fetch.hides_fillers:
            attempt.load_without_fillers(partition, data, offset, fetch.version)
        if data.aborted_transactions is not None and records:
            data.aborted_transactions = [
                AbortedTransaction(producer_id=producer_id, first_offset=first)
                for producer_id, first, _ in chunk.aborted.overlapping(offset, end)
            ]
    return data
