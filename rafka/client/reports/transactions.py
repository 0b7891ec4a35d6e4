"""The transactions of a cluster as coordinators and partitions see them, and the two ways to abort one.

A transaction hangs if a partition holds it open and no coordinator will send it a marker. It stops read_committed
consumers and compaction for good.
Source: KIP-664.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Literal

from rafka.client.batches.ranges import AtDeleted, RangeReader, RecordsLost
from rafka.client.errors import BrokerError, ClientError, NotThere, Unanswered, check, check_exists
from rafka.client.group.requests import TRANSACTION_KEY, find_coordinator
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import LATEST, READ_UNCOMMITTED, TopicPartition
from rafka.client.producer.transaction_requests import TransactionRequests
from rafka.client.reports.records import offsets_at
from rafka.client.script import Steps, call
from rafka.core.api.describe_producers_request import DescribeProducersRequest, TopicRequest
from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.api.describe_transactions_request import DescribeTransactionsRequest
from rafka.core.api.describe_transactions_response import DescribeTransactionsResponse
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.api.list_transactions_response import ListTransactionsResponse
from rafka.core.api.write_txn_markers_request import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from rafka.core.api.write_txn_markers_response import WriteTxnMarkersResponse
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.grouping import grouped
from rafka.core.record.builder import records_of
from rafka.core.record.marker import marker_of
from rafka.core.shape import value

TRANSACTION_LOG = "__transaction_state"
ENDING = ("PrepareCommit", "PrepareAbort", "PrepareEpochFence")
ANY_ID = "*"
"""The name that only a wildcard ACL matches."""
IDS_PER_REQUEST = 1_000
FETCH_BYTES = 1 << 20

TransactionOutcome = Literal["aborted", "committed", "unknown"]
"""How a transaction has ended. It is "unknown" if the id has had none, or its marker could not be read."""
_OUTCOMES: dict[str, TransactionOutcome] = {
    **dict.fromkeys(("PrepareAbort", "PrepareEpochFence", "CompleteAbort"), "aborted"),
    **dict.fromkeys(("PrepareCommit", "CompleteCommit"), "committed"),
}


@value
class TransactionDescription:
    """The current or last transaction of a transactional id, as its coordinator describes it."""

    transactional_id: str
    state: str
    """Kafka's name of the state, such as Ongoing or CompleteCommit."""
    producer_id: int
    producer_epoch: int
    coordinator: int
    timeout_ms: int
    started_ms: int | None
    """None before the id's first transaction."""
    partitions: list[TopicPartition]

    @property
    def is_open(self) -> bool:
        """Whether some of its partitions may still lack a marker."""
        return self.state == "Ongoing" or self.state in ENDING


@value
class ActiveProducer:
    """A producer as the leader of one partition knows it."""

    place: TopicPartition
    producer_id: int
    producer_epoch: int
    last_sequence: int
    last_timestamp: int
    """The timestamp of its last write, in ms."""
    coordinator_epoch: int
    start_offset: int | None
    """The first offset of its open transaction, or None without one."""


def list_transactions(
    topology: Topology, producer_ids: Sequence[int] = ()
) -> Steps[list[TransactionDescription]]:
    """Describe the transactional ids of all coordinators, or only those that have one of `producer_ids`."""
    transactions: dict[str, TransactionDescription] = {}
    before = yield from _coordinators(topology)
    for node in sorted({node for node, _ in before}):
        request = ListTransactionsRequest(producer_id_filters=list(producer_ids))
        answer = yield from call(request, ListTransactionsResponse, node=node)
        check(answer.error_code, f"the transactions of node {node}")
        transactions |= yield from describe_on(
            node, [state.transactional_id for state in answer.transaction_states]
        )
    if (yield from _coordinators(topology)) != before:
        raise Unanswered("a transaction coordinator has moved")
    return [transactions[name] for name in sorted(transactions)]


def _coordinators(topology: Topology) -> Steps[list[tuple[int, int]]]:
    """Return leader and epoch of each partition of the transaction log. Without one, a listing is incomplete."""
    (topic,) = (yield from fetch_metadata([TRANSACTION_LOG], topology)).topics
    if topic.error_code:  # it does not exist yet, or this client may not see it
        return [(node, -1) for node in sorted(topology.addresses)]
    partitions = sorted(
        TopicPartition(TRANSACTION_LOG, metadata.partition_index) for metadata in topic.partitions
    )
    return [(_leader(topology, partition), topology.epoch(*partition)) for partition in partitions]


def describe_transaction(topology: Topology, transactional_id: str) -> Steps[TransactionDescription]:
    """Describe one id. Raises BrokerError with TRANSACTIONAL_ID_NOT_FOUND if there is none."""
    node = yield from find_coordinator(topology, transactional_id, TRANSACTION_KEY)
    transactions = yield from _describe(node, [transactional_id])
    if not transactions:
        raise BrokerError(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, transactional_id)
    return transactions[transactional_id]


def describe_on(node: int, names: list[str]) -> Steps[dict[str, TransactionDescription]]:
    """Describe those of these ids that a coordinator has."""
    transactions: dict[str, TransactionDescription] = {}
    for start in range(0, len(names), IDS_PER_REQUEST):
        transactions |= yield from _describe(node, names[start : start + IDS_PER_REQUEST])
    return transactions


def require_all_ids(node: int) -> Steps[None]:
    """Raise NotAuthorized without Describe on every transactional id. A listing silently leaves out the others."""
    request = DescribeTransactionsRequest(transactional_ids=[ANY_ID])
    for state in (yield from call(request, DescribeTransactionsResponse, node=node)).transaction_states:
        if state.error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
            raise BrokerError(
                state.error_code,
                ANY_ID,
                "telling a hanging transaction from a live one needs Describe on all ids",
            )


def _describe(node: int, names: list[str]) -> Steps[dict[str, TransactionDescription]]:
    request = DescribeTransactionsRequest(transactional_ids=names)
    transactions = {}
    for state in (yield from call(request, DescribeTransactionsResponse, node=node)).transaction_states:
        if state.error_code != ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
            check(state.error_code, state.transactional_id)
            transactions[state.transactional_id] = TransactionDescription(
                state.transactional_id,
                state.transaction_state,
                state.producer_id,
                state.producer_epoch,
                node,
                state.transaction_timeout_ms,
                state.transaction_start_time_ms if state.transaction_start_time_ms >= 0 else None,
                sorted(
                    TopicPartition(topic.topic, index) for topic in state.topics for index in topic.partitions
                ),
            )
    return transactions


def abort_transaction(topology: Topology, transactional_id: str) -> Steps[TransactionOutcome]:
    """Take over an id as a new producer would, and return how its last transaction has ended.

    A commit that reaches the coordinator first still completes, and the response does not say so. The outcome is
    therefore read from the marker in one of the transaction's partitions. If that fails, the abort goes ahead.
    """
    transaction = yield from describe_transaction(topology, transactional_id)
    ends: Mapping[TopicPartition, int] = {}
    if transaction.state == "Ongoing":
        with suppress(ClientError):
            # One partition is enough to read the marker from. Prefer one that is not of an internal topic.
            internal_last = sorted(
                transaction.partitions, key=lambda partition: partition.topic.startswith("__")
            )
            partitions = internal_last[:1]
            yield from _partitions(topology, grouped(partitions))
            ends = yield from offsets_at(topology, partitions, LATEST)
    yield from TransactionRequests(transactional_id, transaction.timeout_ms).initialize(
        transaction.coordinator
    )
    for partition, end in ends.items():
        with suppress(ClientError, CorruptRecord):
            return (yield from _next_outcome(topology, partition, end, transaction.producer_id))
    return _OUTCOMES.get(transaction.state, "unknown")


def abort_summary(transactional_id: str, outcome: TransactionOutcome) -> str:
    """Return the sentence that reports the result of `abort_transaction`."""
    return {
        "aborted": f"aborted the open transaction of {transactional_id}, and fenced its producer",
        "committed": f"fenced the producer of {transactional_id}, but it had committed its transaction first",
        "unknown": f"fenced the producer of {transactional_id}, and its transaction is over. It may have committed "
        "first: consume its records with read_committed to find out",
    }[outcome]


def _next_outcome(
    topology: Topology, topic_partition: TopicPartition, offset: int, producer_id: int
) -> Steps[TransactionOutcome]:
    """Read the producer's first marker at or after an offset."""
    end = (yield from offsets_at(topology, [topic_partition], LATEST))[topic_partition]
    reader = RangeReader(
        topic_partition,
        range(offset, end),
        isolation=READ_UNCOMMITTED,
        at_deleted=AtDeleted.FAIL,
        fetch_bytes=FETCH_BYTES,
    )
    while not reader.is_done:
        try:
            batches = yield from reader.fetch(topology)
        except RecordsLost:  # a later marker may belong to another transaction
            break
        for batch in batches:
            header = batch.header
            if header.is_control and header.producer_id == producer_id and header.count:
                marker = marker_of(header, records_of(batch.data)[0])
                if marker is not None:
                    return "committed" if marker.is_commit else "aborted"
    return "unknown"


def describe_producers(topology: Topology, places: Sequence[TopicPartition]) -> Steps[list[ActiveProducer]]:
    """Return the producers that the leaders of these partitions know."""
    yield from _partitions(topology, grouped(places))
    by_node: dict[int, list[TopicPartition]] = {}
    for partition in places:
        by_node.setdefault(_leader(topology, partition), []).append(partition)
    producers = []
    for node, led in by_node.items():
        topics = [
            TopicRequest(name=name, partition_indexes=indexes) for name, indexes in grouped(led).items()
        ]
        answer = yield from call(
            DescribeProducersRequest(topics=topics), DescribeProducersResponse, node=node
        )
        for name, result in ((topic.name, result) for topic in answer.topics for result in topic.partitions):
            partition = TopicPartition(name, result.partition_index)
            check(result.error_code, str(partition), result.error_message)
            producers += [
                ActiveProducer(
                    partition,
                    producer.producer_id,
                    producer.producer_epoch,
                    producer.last_sequence,
                    producer.last_timestamp,
                    producer.coordinator_epoch,
                    producer.current_txn_start_offset if producer.current_txn_start_offset >= 0 else None,
                )
                for producer in result.active_producers
            ]
    return sorted(producers, key=lambda producer: (producer.place, producer.producer_id))


def hanging_transactions(topology: Topology, topics: Iterable[str] | None) -> Steps[list[ActiveProducer]]:
    """Return the hanging transactions in these topics; None: in all."""
    places = yield from _partitions(topology, topics)
    producers = yield from describe_producers(topology, places)
    return (yield from hanging_among(topology, producers))


def hanging_where_led(topology: Topology) -> Steps[tuple[list[ActiveProducer], list[TopicPartition]]]:
    """Return the hanging transactions of all partitions that have a leader, and the partitions that have none."""
    places = set((yield from _partitions(topology, None)))
    offline = {place for place in places if topology.leader(*place) not in topology.addresses}
    producers = yield from describe_producers(topology, sorted(places - offline))
    return (yield from hanging_among(topology, producers)), sorted(offline)


def hanging_among(topology: Topology, producers: list[ActiveProducer]) -> Steps[list[ActiveProducer]]:
    """Keep the open transactions that no coordinator has, and that are still open after the coordinators were asked."""
    suspects = [producer for producer in producers if producer.start_offset is not None]
    if not suspects:
        return []
    transactions = yield from list_transactions(
        topology, sorted({producer.producer_id for producer in suspects})
    )
    ending = {transaction.producer_id for transaction in transactions if transaction.state in ENDING}
    covered = {
        (transaction.producer_id, topic_partition)
        for transaction in transactions
        for topic_partition in transaction.partitions
    }
    orphans = {
        (producer.place, producer.producer_id, producer.start_offset)
        for producer in suspects
        if producer.producer_id not in ending and (producer.producer_id, producer.place) not in covered
    }
    still_open = yield from describe_producers(
        topology, sorted({topic_partition for topic_partition, _, _ in orphans})
    )
    hanging = [
        producer
        for producer in still_open
        if (producer.place, producer.producer_id, producer.start_offset) in orphans
    ]
    listed_ids = {transaction.producer_id for transaction in transactions}
    # A listing silently leaves out the transactional ids that this user may not describe.
    if any(producer.producer_id not in listed_ids for producer in hanging):
        yield from require_all_ids(_leader(topology, hanging[0].place))
    return hanging


def abort_hanging_transaction(topology: Topology, producer: ActiveProducer) -> Steps[None]:
    """Write an abort marker, unless the transaction has ended. Raises ClientError if a coordinator has it."""
    partition = producer.place
    same = [
        active
        for active in (yield from describe_producers(topology, [partition]))
        if active.start_offset is not None
        and (active.producer_id, active.start_offset) == (producer.producer_id, producer.start_offset)
    ]
    if not same:
        return
    if not (yield from hanging_among(topology, same)):
        raise ClientError(
            f"{partition}: the transaction at {producer.start_offset} does not hang; abort it by its id"
        )
    marker = WritableTxnMarker(
        producer_id=producer.producer_id,
        producer_epoch=same[0].producer_epoch,
        transaction_result=False,
        topics=[WritableTxnMarkerTopic(name=partition.topic, partition_indexes=[partition.partition])],
        coordinator_epoch=max(same[0].coordinator_epoch, 0),
    )
    request = WriteTxnMarkersRequest(markers=[marker])
    answer = yield from call(request, WriteTxnMarkersResponse, node=_leader(topology, partition))
    check(answer.markers[0].topics[0].partitions[0].error_code, str(partition))


def _partitions(topology: Topology, names: Iterable[str] | None) -> Steps[list[TopicPartition]]:
    """Fetch the metadata of some topics (None: all) into the topology, and return their partitions."""
    topics = (yield from fetch_metadata(names, topology)).topics
    for topic in topics:
        check_exists(topic.error_code, topic.name or "")
    return [
        TopicPartition(topic.name or "", partition.partition_index)
        for topic in topics
        for partition in topic.partitions
    ]


def _leader(topology: Topology, topic_partition: TopicPartition) -> int:
    leader = topology.topics[topic_partition.topic].leaders.get(topic_partition.partition)
    if leader is None:
        raise NotThere(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, str(topic_partition))
    if leader not in topology.addresses:
        raise Unanswered(f"{topic_partition} has no leader now")
    return leader
