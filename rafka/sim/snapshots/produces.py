"""Translates the produces that were in flight when a released version took its snapshot.

The releases kept a request in one of three forms, each of which becomes a `DelayedProduce`:

    not yet appended    the decoded request
    appended            the response, with a waiter for each result that was not final
    plain               a member of a *cohort*, which was one waiter for the plain produces of a turn and partition

They also cut a request for many partitions into several requests, whose pieces are joined again here.

A plain produce is one that took the fast path, without a full decoding. Today a request has one *part* for each
partition, and the parts themselves wait in the partitions' queues. `converter.objects` maps each old object, with its
`fields`, to today's, and `converter.removed` returns the objects of a class that no longer exists.
"""

from collections import deque
from typing import Any

from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse
from rafka.core.append import AppendOptions, AppendResult, is_repeat
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import OffsetWaiters
from rafka.core.node.datapath.delayed_produce import (
    Arrivals,
    DelayedProduce,
    PartitionAppend,
    Portion,
    TopicParts,
    from_decoded,
)
from rafka.core.node.datapath.produce_waiters import HINTS_FROM
from rafka.core.node.node import Node
from rafka.core.node.transactions.writes import _WaitingProduce
from rafka.core.node.validation.repeats import PendingRepeat
from rafka.core.plain_produce import PlainHead, PlainProduce
from rafka.core.record.validate import BatchRejection
from rafka.core.types import ZERO_UUID, ConnId, Ticket
from rafka.net.kafka.plain_produce import PrefixCache, ProduceTemplate
from rafka.net.native.append_scanner import AppendTarget
from rafka.net.native.shared_batches import UnbatchedProduce
from rafka.sim.snapshots.converter import Converter

_NATIVE_OPTIONS = AppendOptions(compares_repeats=True)
_NO_HEAD = PlainHead(0, None, -1, 0, "", ZERO_UUID)


def renew_produces(converter: Converter, node: Node) -> None:
    """Translate the produces in flight, and the cached state of the produce path."""
    node.produces.waiters.errors = node.produces.errors
    # Earlier releases listed the partitions that were to be flushed, and not their logs.
    node.partitions._unflushed = {
        partition.log: None for partition in node.partitions if partition.log.head.queue
    }
    handler = next(old.fields for old, new in converter.objects.items() if new is node.produces)
    for old, new in list(converter.objects.items()):
        match new:
            case PlainProduce():
                _renew_plain(new, old.fields, converter)
            case AppendTarget():
                object.__setattr__(new, "index", old.fields["head"].fields["index"])
            case ProduceTemplate():
                ProduceTemplate.__init__(new, new.head)
            case PrefixCache():
                new._forms.clear()  # these prefixes end with a partition's index
            case _WaitingProduce():
                converter.convert(old.fields["event"])  # so that it gets its options below
            case _:
                pass
    if "conditions" in handler:
        for new in converter.objects.values():
            _carry_options(new, handler)
    _ProducesInFlight(converter, node, handler.get("repeats", {})).translate()


def _renew_plain(produce: PlainProduce, old: dict[str, Any], converter: Converter) -> None:
    index = old["head"].fields["index"]
    if isinstance(produce, UnbatchedProduce):
        produce.index = index
    produce.batches = [(index, converter.convert(old["records"]))] if "records" in old else []
    offset, append_time_ms, start = (
        old.get(name, -1) for name in ("base_offset", "log_append_time_ms", "log_start_offset")
    )
    produce.results = [(index, offset, append_time_ms, start)]


def _carry_options(new: object, handler: dict[str, Any]) -> None:
    """Give a native session's append the options that release cd8a2fb kept in the fields of its produce handler."""
    match new:
        case PlainHead(is_built_here=True):
            object.__setattr__(new, "options", _NATIVE_OPTIONS)
        case Requested(body=ProduceRequest() as body) if new.conn in handler["repeats"]:
            expected_offset = handler["conditions"].get((new.conn, new.correlation))
            options = AppendOptions(expected_offset, compares_repeats=True)
            for topic in body.topic_data:
                topic.partition_data = [
                    options.append_of(data.index, data.records or b"") for data in topic.partition_data
                ]
        case _:
            pass


class _ProducesInFlight:
    """The builder of today's requests, which also puts their parts where the old waiters were."""

    def __init__(self, converter: Converter, node: Node, repeats: dict[ConnId, set[int]]) -> None:
        self._converter = converter
        self._node = node
        self._repeats = repeats
        """Only in release cd8a2fb: the correlations of the native appends that were repeats."""
        self._divided: dict[tuple[ConnId, int], DelayedProduce] = {}
        """The joined requests, by connection and correlation."""
        self._parts_by_result: dict[int, PartitionAppend] = {}
        """By the `id` of a partition's entry in an old response."""
        self._successors: dict[int, list[PartitionAppend]] = {}
        """The parts that replace each old waiter, by the waiter's `id`."""
        self._timers: dict[Ticket, list[DelayedProduce]] = {}
        """The requests that each old ticket of the purgatory times out."""

    def translate(self) -> None:
        """Translate the requests. The pieces of a divided one are added in the order of their progress."""
        self._begin_divided()
        for request in self._converter.removed("DelayedProduce"):
            self._add_appended(request)
        for cohort in self._converter.removed("Cohort"):
            self._add_cohort(cohort)
        for old, new in list(self._converter.objects.items()):
            if isinstance(new, _WaitingProduce):
                new.portion = self._validated_portion(old.fields)
            elif isinstance(new, PendingRepeat):
                _, waiter = self._converter.convert(old.fields["on_verdict"])
                new.on_verdict = self._successors[id(waiter)][0].conclude
                new.__attrs_post_init__()  # charges its batch
            elif isinstance(new, OffsetWaiters):
                new._queue = [
                    (offset, successor)
                    for offset, waiter in new._queue
                    for successor in self._successors.get(id(waiter), [waiter])
                ]
        for queue in self._node.produces.backlog.queues.values():
            events: Any = queue.requests
            queue.requests = deque(dict.fromkeys(map(self._add_unappended, events)))
        self._hand_over_timers()

    def _begin_divided(self) -> None:
        """Start one joined request for each request that the release had cut into pieces."""
        backlog = self._node.produces.backlog
        old = next((old.fields for old, new in self._converter.objects.items() if new is backlog), {})
        if "divided" in old:
            for conn, requests in self._converter.convert(old["divided"])._open.items():
                for correlation, whole in requests.items():
                    self._divided[conn, correlation] = self._from_response(conn, correlation, whole.response)

    def _from_response(self, conn: ConnId, correlation: int, response: ProduceResponse) -> DelayedProduce:
        """Return a request with the results so far. Its caller supplies the real head."""
        produce = DelayedProduce(conn, correlation, _NO_HEAD, [])
        for topic in response.responses:
            key = topic.name or topic.topic_id
            _add_topic(produce, (key, len(topic.partition_responses)))
            for result in topic.partition_responses:
                part = self._parts_by_result[id(result)] = _part_with(result, produce, key)
                if correlation in self._repeats.get(conn, ()):
                    part.options = _NATIVE_OPTIONS
                    part.is_repeat = True
                if result.error_code:  # today it is counted when the response leaves
                    self._node.produces.errors[result.error_code] -= 1
                produce.parts.append(part)
        produce.served = len(produce.parts)
        return produce

    def _add_appended(self, request: Any) -> None:
        """Translate a request that was appended, and waits for its acknowledgements."""
        if request.ticket not in self._node.purgatory._parked:  # it has timed out, or has acks=0
            self._successors |= {id(waiter): [_ignored_part()] for waiter in request.parts}
            return
        key = request.conn, request.correlation
        produce = self._divided.get(key) or self._from_response(*key, request.response)
        acks = getattr(request, "acks", -1)
        for waiter in request.parts:
            part = self._parts_by_result[id(waiter.result)]
            partition = part.partition = waiter.partition
            self._successors[id(waiter)] = [part]
            if waiter.is_done:
                continue
            part.begin_wait()
            if waiter.verdict:
                part.refuse(BatchRejection(waiter.verdict, ""))
            # In release d79be88, only a waiter's queue shows that it has acks=1: it is in `kept`, the queue that
            # waits for the local disk, and not in `acks`.
            is_in_disk_queue = any(waiter is queued for _, queued in partition.kept._queue)
            if is_in_disk_queue and partition.kept is not partition.acks:
                acks = 1
        # After the append, the version decides only whether the response may name the leader.
        version = HINTS_FROM if request.is_hinted else HINTS_FROM - 1
        produce.head = PlainHead(version, None, acks, 0, "", ZERO_UUID)
        self._timers[request.ticket] = [produce]

    def _add_cohort(self, cohort: Any) -> None:
        parts = self._successors[id(cohort)] = []
        for plain in cohort.members:
            head = plain.head
            topic = head.topic or head.topic_id
            produce = DelayedProduce(plain.conn, plain.correlation, head, [(topic, 1)], plain)
            part = PartitionAppend(produce, topic, cohort.partition.index, None, head.options)
            _, part.base_offset, part.log_append_time_ms, part.log_start_offset = plain.results[0]
            part.partition = cohort.partition
            part.begin_wait()
            produce.parts.append(part)
            parts.append(part)
        self._timers[cohort.ticket] = [part.request for part in parts]

    def _add_unappended(self, event: Requested) -> DelayedProduce:
        piece = from_decoded(event)
        whole = self._divided.get((event.conn, event.correlation))
        if whole is None:
            return piece
        whole.head = piece.head
        whole.parts += piece.parts
        whole.unappended += piece.unappended
        for topic in piece.topics:
            _add_topic(whole, topic)
        for part in piece.parts:
            part.request = whole
        return whole

    def _validated_portion(self, old: dict[str, Any]) -> Portion:
        """Translate a request that waits for the verification of its transaction."""
        produce = self._add_unappended(self._converter.convert(old["event"]))
        portion = Portion(produce, 0, produce.parts[produce.served :])
        produce.served = len(produce.parts)
        for part, validated in zip(portion.parts, self._converter.convert(old["validated"]), strict=True):
            part.partition, part.header, outcome = validated
            if isinstance(outcome, BatchRejection):
                part.rejection = outcome
            else:
                part.batch = outcome
        return portion

    def _hand_over_timers(self) -> None:
        """Let each old ticket of the purgatory time out the translated requests, as one group (`Arrivals`)."""
        purgatory: Any = self._node.purgatory  # it still has the pairs of the releases
        waiters = self._node.produces.waiters
        for ticket, produces in self._timers.items():
            if ticket not in purgatory._parked:
                continue  # answered already
            if produces[0].unappended or produces[0].arrivals is not None:
                purgatory.finish(ticket)  # a joined request has one timer, from its last append on
                continue
            arrivals = Arrivals(waiters.answer, produces, len(produces), ticket)
            purgatory._parked[ticket] = arrivals, waiters._timed_out
            for produce in produces:
                produce.arrivals = arrivals


def _ignored_part() -> PartitionAppend:
    """Return a waiter whose result nobody needs."""
    return PartitionAppend(DelayedProduce(ConnId(0), 0, _NO_HEAD, []), "", 0, None, None)


def _add_topic(produce: DelayedProduce, topic: TopicParts) -> None:
    """Add a topic's entry, or extend the last entry if the topic was cut there."""
    key, part_count = topic
    if produce.topics and produce.topics[-1][0] == key:
        part_count += produce.topics.pop()[1]
    produce.topics.append((key, part_count))


def _part_with(
    result: PartitionProduceResponse, produce: DelayedProduce, topic: str | bytes
) -> PartitionAppend:
    options = _NATIVE_OPTIONS if isinstance(result, AppendResult) else None
    part = PartitionAppend(produce, topic, result.index, None, options)
    part.is_repeat = is_repeat(result)
    part.base_offset = result.base_offset
    part.log_append_time_ms = result.log_append_time_ms
    part.log_start_offset = result.log_start_offset
    if result.error_code:
        errors = [
            (error.batch_index, error.batch_index_error_message or "") for error in result.record_errors
        ]
        part.rejection = BatchRejection(
            ErrorCode(result.error_code), result.error_message or "", tuple(errors)
        )
    return part
