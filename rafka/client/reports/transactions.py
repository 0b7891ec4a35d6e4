"""The transactions of a cluster as coordinators and partitions see them, and the two ways to abort one.

A transaction hangs if a partition holds it open and no coordinator will send it a marker. It stops read_committed
consumers and compaction for good.
Source: KIP-664.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Literal

from rafka.client.errors import BrokerError, ClientError, NotThere, Unanswered, check, check_exists
from rafka.client.group.requests import TRANSACTION_KEY, find_coordinator
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import LATEST, TopicPartition
from rafka.client.producer.transaction_requests import TransactionRequests
from rafka.client.reports.records import fetch_batches, offsets_at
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
"""unknown: the id has had no transaction, or its marker could not be read."""
_OUTCOMES: dict[str, TransactionOutcome] = {
    **dict.fromkeys(("PrepareAbort", "PrepareEpochFence", "CompleteAbort"), "aborted"),
    **dict.fromkeys(("PrepareCommit", "CompleteCommit"), "committed"),
}


@value
class TransactionDescription:
    """state: Kafka's name, such as Ongoing or CompleteCommit; started_ms: None before the first transaction."""

    transactional_id: str
    state: str
    producer_id: int
    producer_epoch: int
    coordinator: int
    timeout_ms: int
    started_ms: int | None
    partitions: list[TopicPartition]

    @property
    def is_open(self) -> bool:
        """Whether some of its partitions may still lack a marker."""
        return self.state == "Ongoing" or self.state in ENDING


@value
class ActiveProducer:
    """A producer in one partition. start_offset: of its open transaction, None without one; last_timestamp: ms."""

    place: TopicPartition
    producer_id: int
    producer_epoch: int
    last_sequence: int
    last_timestamp: int
    coordinator_epoch: int
    start_offset: int | None


def list_transactions(
    topology: Topology, producer_ids: Sequence[int] = ()
) -> Steps[list[TransactionDescription]]:
    """Describe the transactional ids of all coordinators. producer_ids: only these, if any are given."""
    found: dict[str, TransactionDescription] = {}
    before = yield from _coordinators(topology)
    for node in sorted({node for node, _ in before}):
        request = ListTransactionsRequest(producer_id_filters=list(producer_ids))
        answer = yield from call(request, ListTransactionsResponse, node=node)
        check(answer.error_code, f"the transactions of node {node}")
        found |= yield from describe_on(node, [one.transactional_id for one in answer.transaction_states])
    if (yield from _coordinators(topology)) != before:
        raise Unanswered("a transaction coordinator has moved")
    return [found[name] for name in sorted(found)]


def _coordinators(topology: Topology) -> Steps[list[tuple[int, int]]]:
    """Return leader and epoch of each partition of the transaction log. Without one, a listing is incomplete."""
    (topic,) = (yield from fetch_metadata([TRANSACTION_LOG], topology)).topics
    if topic.error_code:  # it does not exist yet, or this client may not see it
        return [(node, -1) for node in sorted(topology.addresses)]
    places = sorted(TopicPartition(TRANSACTION_LOG, one.partition_index) for one in topic.partitions)
    return [(_leader(topology, place), topology.epoch(*place)) for place in places]


def describe_transaction(topology: Topology, transactional_id: str) -> Steps[TransactionDescription]:
    """Describe one id. Raises BrokerError with TRANSACTIONAL_ID_NOT_FOUND if there is none."""
    node = yield from find_coordinator(topology, transactional_id, TRANSACTION_KEY)
    found = yield from _describe(node, [transactional_id])
    if not found:
        raise BrokerError(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, transactional_id)
    return found[transactional_id]


def describe_on(node: int, names: list[str]) -> Steps[dict[str, TransactionDescription]]:
    """Describe those of these ids that a coordinator has."""
    found: dict[str, TransactionDescription] = {}
    for start in range(0, len(names), IDS_PER_REQUEST):
        found |= yield from _describe(node, names[start : start + IDS_PER_REQUEST])
    return found


def require_all_ids(node: int) -> Steps[None]:
    """Raise NotAuthorized without Describe on every transactional id. A listing silently leaves out the others."""
    request = DescribeTransactionsRequest(transactional_ids=[ANY_ID])
    for one in (yield from call(request, DescribeTransactionsResponse, node=node)).transaction_states:
        if one.error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
            raise BrokerError(
                one.error_code,
                ANY_ID,
                "telling a hanging transaction from a live one needs Describe on all ids",
            )


def _describe(node: int, names: list[str]) -> Steps[dict[str, TransactionDescription]]:
    request = DescribeTransactionsRequest(transactional_ids=names)
    found = {}
    for one in (yield from call(request, DescribeTransactionsResponse, node=node)).transaction_states:
        if one.error_code != ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
            check(one.error_code, one.transactional_id)
            found[one.transactional_id] = TransactionDescription(
                one.transactional_id,
                one.transaction_state,
                one.producer_id,
                one.producer_epoch,
                node,
                one.transaction_timeout_ms,
                one.transaction_start_time_ms if one.transaction_start_time_ms >= 0 else None,
                sorted(TopicPartition(topic.topic, n) for topic in one.topics for n in topic.partitions),
            )
    return found


def abort_transaction(topology: Topology, transactional_id: str) -> Steps[TransactionOutcome]:
    """Take over an id as a new producer would, and return how its last transaction has ended.

    A commit that reaches the coordinator first still completes, and the response does not say so. The outcome is
    therefore read from the marker in one of the transaction's partitions. If that fails, the abort goes ahead.
    """
    found = yield from describe_transaction(topology, transactional_id)
    ends: Mapping[TopicPartition, int] = {}
    if found.state == "Ongoing":
        with suppress(ClientError):
            places = sorted(found.partitions, key=lambda place: place.topic.startswith("__"))[:1]
            yield from _partitions(topology, grouped(places))
            ends = yield from offsets_at(topology, places, LATEST)
    yield from TransactionRequests(transactional_id, found.timeout_ms).initialize(found.coordinator)
    for place, end in ends.items():
        with suppress(ClientError, CorruptRecord):
            return (yield from _next_outcome(topology, place, end, found.producer_id))
    return _OUTCOMES.get(found.state, "unknown")


def abort_summary(transactional_id: str, outcome: TransactionOutcome) -> str:
    """Return the sentence that reports the result of `abort_transaction`."""
    return {
        "aborted": f"aborted the open transaction of {transactional_id}, and fenced its producer",
        "committed": f"fenced the producer of {transactional_id}, but it had committed its transaction first",
        "unknown": f"fenced the producer of {transactional_id}, and its transaction is over. It may have committed "
        "first: consume its records with read_committed to find out",
    }[outcome]


def _next_outcome(
    topology: Topology, place: TopicPartition, offset: int, producer_id: int
) -> Steps[TransactionOutcome]:
    """Read the producer's first marker at or after an offset."""
    end = (yield from offsets_at(topology, [place], LATEST))[place]
    while offset < end and (batches := (yield from fetch_batches(topology, place, offset, FETCH_BYTES))):
        for one in batches:
            header = one.header
            if header.is_control and header.producer_id == producer_id and header.count:
                marker = marker_of(header, records_of(one.data)[0])
                if marker is not None:
                    return "committed" if marker.is_commit else "aborted"
        offset = max(offset, batches[-1].header.last_offset) + 1
    return "unknown"


def describe_producers(topology: Topology, places: Sequence[TopicPartition]) -> Steps[list[ActiveProducer]]:
    """Return the producers that the leaders of these partitions know."""
    yield from _partitions(topology, grouped(places))
    by_node: dict[int, list[TopicPartition]] = {}
    for place in places:
        by_node.setdefault(_leader(topology, place), []).append(place)
    found = []
    for node, led in by_node.items():
        topics = [TopicRequest(name=name, partition_indexes=some) for name, some in grouped(led).items()]
        answer = yield from call(
            DescribeProducersRequest(topics=topics), DescribeProducersResponse, node=node
        )
        for name, part in ((topic.name, part) for topic in answer.topics for part in topic.partitions):
            place = TopicPartition(name, part.partition_index)
            check(part.error_code, str(place), part.error_message)
            found += [
                ActiveProducer(
                    place,
                    one.producer_id,
                    one.producer_epoch,
                    one.last_sequence,
                    one.last_timestamp,
                    one.coordinator_epoch,
                    one.current_txn_start_offset if one.current_txn_start_offset >= 0 else None,
                )
                for one in part.active_producers
            ]
    return sorted(found, key=lambda one: (one.place, one.producer_id))


def hanging_transactions(topology: Topology, topics: Iterable[str] | None) -> Steps[list[ActiveProducer]]:
    """Return the hanging transactions in these topics; None: in all."""
    places = yield from _partitions(topology, topics)
    producers = yield from describe_producers(topology, places)
    return (yield from hanging_among(topology, producers))


def hanging_among(topology: Topology, producers: list[ActiveProducer]) -> Steps[list[ActiveProducer]]:
    """Keep the open transactions that no coordinator has, and that are still open after the coordinators were asked."""
    suspects = [one for one in producers if one.start_offset is not None]
    if not suspects:
        return []
    known = yield from list_transactions(topology, sorted({one.producer_id for one in suspects}))
    ending = {one.producer_id for one in known if one.state in ENDING}
    covered = {(one.producer_id, place) for one in known for place in one.partitions}
    orphans = {
        (one.place, one.producer_id, one.start_offset)
        for one in suspects
        if one.producer_id not in ending and (one.producer_id, one.place) not in covered
    }
    again = yield from describe_producers(topology, sorted({place for place, _, _ in orphans}))
    found = [one for one in again if (one.place, one.producer_id, one.start_offset) in orphans]
    if {one.producer_id for one in found} - {one.producer_id for one in known}:
        yield from require_all_ids(_leader(topology, found[0].place))
    return found


def abort_hanging_transaction(topology: Topology, producer: ActiveProducer) -> Steps[None]:
    """Write an abort marker, unless the transaction has ended. Raises ClientError if a coordinator has it."""
    place = producer.place
    same = [
        one
        for one in (yield from describe_producers(topology, [place]))
        if one.start_offset is not None
        and (one.producer_id, one.start_offset) == (producer.producer_id, producer.start_offset)
    ]
    if not same:
        return
    if not (yield from hanging_among(topology, same)):
        raise ClientError(
            f"{place}: the transaction at {producer.start_offset} does not hang; abort it by its id"
        )
    marker = WritableTxnMarker(
        producer_id=producer.producer_id,
        producer_epoch=same[0].producer_epoch,
        transaction_result=False,
        topics=[WritableTxnMarkerTopic(name=place.topic, partition_indexes=[place.partition])],
        coordinator_epoch=max(same[0].coordinator_epoch, 0),
    )
    request = WriteTxnMarkersRequest(markers=[marker])
    answer = yield from call(request, WriteTxnMarkersResponse, node=_leader(topology, place))
    check(answer.markers[0].topics[0].partitions[0].error_code, str(place))


def _partitions(topology: Topology, names: Iterable[str] | None) -> Steps[list[TopicPartition]]:
    topics = (yield from fetch_metadata(names, topology)).topics
    for topic in topics:
        check_exists(topic.error_code, topic.name or "")
    return [
        TopicPartition(topic.name or "", one.partition_index) for topic in topics for one in topic.partitions
    ]


def _leader(topology: Topology, place: TopicPartition) -> int:
    leader = topology.topics[place.topic].leaders.get(place.partition)
    if leader is None:
        raise NotThere(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, str(place))
    if leader not in topology.addresses:
        raise Unanswered(f"{place} has no leader now")
    return leader
