"""DescribeProducers, which lists the active producers of partitions (KIP-664)."""

from rafka.core.api.describe_producers_request import DescribeProducersRequest
from rafka.core.api.describe_producers_response import (
    DescribeProducersResponse,
    PartitionResponse,
    ProducerState,
    TopicResponse,
)
from rafka.core.errors import ErrorCode
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.replication.partition import Partition
from rafka.core.script import Script


def describe_producers(
    request: DescribeProducersRequest, partitions: Partitions, hints: LeaderHints
) -> Script[DescribeProducersResponse]:
    """Answer a DescribeProducers.

    A producer's timestamp is the max_timestamp of its last batch, or the time of the append if the batch is gone. Only
    the time of the append is in memory: producers expire by it, so old timestamps do not expire them early.
    """
    response = DescribeProducersResponse()
    last_batches = []
    for topic in request.topics:
        results = []
        for index in topic.partition_indexes:
            result = PartitionResponse(partition_index=index)
            results.append(result)
            partition = partitions.find(topic.name, index)
            if partition is None:
                result.error_code = hints.refusal(topic.name, index)
                continue
            result.active_producers = _active_producers(partition)
            for producer in result.active_producers:
                last_offset = partition.log.producers.last_offset(producer.producer_id)
                last_batches.append((producer, partition.log, last_offset))
        response.topics.append(TopicResponse(name=topic.name, partitions=results))
    # The logs are read last, because the producers may change while a read is under way.
    for producer, log, last_offset in last_batches:
        timestamp = yield from log.batch_timestamp(last_offset)
        if not isinstance(timestamp, ErrorCode):
            producer.last_timestamp = timestamp
    return response


def _active_producers(partition: Partition) -> list[ProducerState]:
    transactions = partition.log.transactions
    producers = []
    for producer_id, epoch, last_sequence, appended_ms in partition.log.producers.active():
        producer = ProducerState(
            producer_id=producer_id,
            producer_epoch=epoch,
            last_sequence=last_sequence,
            last_timestamp=appended_ms,
            coordinator_epoch=-1,
            current_txn_start_offset=-1,
        )
        # Transactions whose coordinators are in another cluster would look as if they hung.
        if transactions is not None and partition.policy.has_local_writers:
            producer.coordinator_epoch = transactions.coordinator_epochs.get(producer_id, -1)
            producer.current_txn_start_offset = transactions.open.get(producer_id, -1)
        producers.append(producer)
    return producers
