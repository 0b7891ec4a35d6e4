"""Serves Produce (key 0): checks each partition's batch, appends it, and answers once it is committed.

A request carries one batch for each partition (since version 3). acks=all waits for the high watermark, and acks=1
for the local disk. So with `flush=fsync` an acknowledged record is on the disk in both cases, and with one replica
they are the same. acks=0 has no response, so a refusal closes the connection, as in Kafka. A broker that does not
lead the partition names the leader in its response (KIP-951).

The request's timeout limits only the wait for other replicas, as in Kafka. A batch that waits for the local disk is
going to be stored, and a timeout would make the client send it twice.

If an idempotent producer repeats a batch that is already in the log, it gets the same response as the first time,
once that batch is committed and `validation/repeats.py` has compared the two. A request with a transactional id
first passes `node/transactions/writes.py`.

This module is the general path. The usual request, for partitions of one topic, is a `PlainProduce`, and comes
here only if the fast path (`produce_fast_path.py`) declines it. A request for several topics, and one that has
waited in the backlog, is offered to the fast path from here. A sender inside the node may attach options to a batch,
such as the offset that it must get (`core/append.py`).

Sources: KIP-98; Kafka's `ReplicaManager.appendRecords` and `LogValidator`.
"""

from collections import Counter
from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING, cast

from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceResponse,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.log.producers import Duplicate
from rafka.core.machine import CommitWaiter, Outbox, bind
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.free_space import NEARLY_FULL
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import RECHECK_MS, Purgatory
from rafka.core.node.requests.leader_hints import HINTED, LeaderHints
from rafka.core.node.requests.produce_fast_path import ProduceFastPath
from rafka.core.node.requests.produce_waiters import DecodedProduce, Failures, ProduceWaiters
from rafka.core.node.routing.produce_messages import accepted, produce_response, topic_results
from rafka.core.node.validation.acceptance import accept
from rafka.core.node.validation.backlog import Backlog
from rafka.core.node.validation.validator import IDS_FROM, Validated, Validator
from rafka.core.plain_produce import PlainProduce
from rafka.core.record.batch import LOG_APPEND_TIME, Batch, Header
from rafka.core.record.compression import Codecs
from rafka.core.record.validate import BatchRejection
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, Now, Ticket

if TYPE_CHECKING:
    from rafka.core.append import Append, AppendOptions, AppendResult
    from rafka.core.node.security.authorization.stage import AuthorizationStage
    from rafka.core.node.validation.repeats import RepeatChecker
    from rafka.core.node.validation.schema_check import SchemaCheck

HINTS_FROM = 10
"""The first version of Produce whose response can name the current leader."""


class DelayedProduce:
    """A request whose batches are appended, but not all committed. Each partition's batch is one of its parts."""

    __slots__ = ("acks", "conn", "correlation", "is_hinted", "missing", "parts", "response", "ticket")

    def __init__(self, conn: ConnId, correlation: int, response: ProduceResponse, acks: int) -> None:
        self.acks = acks
        self.is_hinted = False
        """Whether the response version can name the current leader."""
        self.conn = conn
        self.correlation = correlation
        self.response = response
        self.parts: list[PartitionAppend] = []
        self.missing = 0
        """The number of parts that are not complete yet."""
        self.ticket = Ticket(0)

    def expect(self, part: "PartitionAppend") -> None:
        """Wait for one more of its parts."""
        self.missing += 1
        self.parts.append(part)


class PartitionAppend:
    """One partition's part of a `DelayedProduce`. It waits in one of that partition's queues for its commit."""

    __slots__ = ("is_done", "owner", "partition", "request", "result", "verdict")

    def __init__(
        self,
        owner: "ProduceHandler",
        request: DelayedProduce,
        result: PartitionProduceResponse,
        partition: Partition,
    ) -> None:
        self.owner = owner
        self.partition = partition
        self.request = request
        self.result = result
        self.is_done = False
        self.verdict = ErrorCode.NONE
        """The error for a refused batch, which is sent once this broker has proved that it still leads."""

    def committed(self, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.owner.committed(self)

    def lost(self, code: ErrorCode, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.owner.lost(self, code)


@mutable(repr=False)
class ProduceHandler:
    """Serves Produce over the node's partitions."""

    out: Outbox
    partitions: Partitions
    purgatory: Purgatory
    codecs: Codecs
    hints: LeaderHints
    brokers: BrokerClient
    serve_transactional: "Callable[[ProduceHandler, Requested, list[Validated], Now], None]"
    """Verifies the transaction of a request, and then calls `serve`."""
    is_verified: Callable[[str, Partition, Header], bool]
    """Whether a transactional batch needs no coordinator."""
    open_logs: Callable[[ProduceRequest, Now], None]
    """Opens the logs that a request is about to need, if they wait for their turn."""
    errors: Counter[int] = field(factory=Counter)
    """How often each error code was given to a partition."""
    authorization: "AuthorizationStage | None" = None
    _is_sent_on: bool = False
    """Whether any request has been refused because another broker leads."""
    backlog: Backlog = field(init=False)
    """Validates batches, and queues the requests whose validation takes more than one turn of the event loop."""
    fast_path: ProduceFastPath = field(init=False)
    _checker: "RepeatChecker | None" = None

    def __attrs_post_init__(self) -> None:
        self.backlog = Backlog(
            Validator(self.partitions, self.codecs, self.schema_check), self.out.alarms, self.resume
        )
        waiters = ProduceWaiters(self.out, self.purgatory, self.partitions.history, self.reply_in_full)
        self.fast_path = ProduceFastPath(self.partitions, self.backlog, waiters, self.is_verified)

    def schema_check(self) -> "SchemaCheck":
        """Build the check of schema ids, for the first topic that needs it."""
        from rafka.core.node.validation.schema_check import SchemaCheck

        return SchemaCheck(self.brokers, self.partitions, self.codecs, self.backlog.wake)

    def end_turn(self) -> None:
        """Reset the state that lasts for one turn: the fast path's groups of requests, and the time spent
        validating.
        """
        self.fast_path.waiters.end_turn()
        if self.backlog.spent:
            self.backlog.spent.clear()

    def handle(self, event: Requested, _client: ClientIdentity, now: Now) -> None:
        """Validate a request and append its batches: at once, or in `resume` if validation takes long."""
        request = event.body
        assert isinstance(request, ProduceRequest)
        if self.partitions.unopened:
            self.open_logs(request, now)
        if len(request.topic_data) > 1 and self.fast_path.try_topics(event, request, now):
            return
        validated = self.backlog.submit(event, now)
        if validated is not None:
            self._admit(event, validated, now)

    def resume(self, now: Now) -> None:
        """Continue with the requests whose validation began in an earlier turn."""
        for event, validated in self.backlog.resume(self._try_fast_path, now):
            self._admit(event, self.still_allowed(event, validated, now), now)

    def _try_fast_path(self, event: Requested, now: Now) -> bool:
        """Append a request that has waited in the backlog; return False if it needs the general path."""
        request, stage = event.body, self.authorization
        assert isinstance(request, ProduceRequest)
        if stage is not None and not stage.records.is_known_writable(event, now):
            return False
        return self.fast_path.try_decoded(event, request, now)

    def end(self, now: Now) -> None:
        """Drop the requests that wait for validation, because the node is stopping.

        A request with many partitions is served in parts, of which some may be stored. It gets a response that says
        which batches are not.
        """
        for part, refusals in self.backlog.clear():
            self.serve(part, refusals, now)

    def still_allowed(self, event: Requested, validated: list[Validated], now: Now) -> list[Validated]:
        """Reject the batches whose right was withdrawn while their request waited."""
        refusals = (
            None if self.authorization is None else self.authorization.records.write_refusals(event, now)
        )
        if not refusals:
            return validated
        assert isinstance(event.body, ProduceRequest)
        topics = event.body.topic_data
        codes = [refusals.get(topic.name or topic.topic_id) for topic in topics for _ in topic.partition_data]
        return [
            batch if code is None else (None, None, BatchRejection(code, ""))
            for batch, code in zip(validated, codes, strict=True)
        ]

    def _admit(self, event: Requested, validated: list[Validated], now: Now) -> None:
        assert isinstance(event.body, ProduceRequest)
        if event.body.transactional_id is None:
            self.serve(event, validated, now)
        else:
            self.serve_transactional(self, event, validated, now)

    def serve(self, event: Requested, validated: list[Validated], now: Now) -> None:
        """Append the batches of a request, and answer it unless it must wait."""
        batches = iter(validated)
        request = event.body
        assert isinstance(request, ProduceRequest)
        response = self.backlog.divided.response_for(event)
        delayed = DelayedProduce(event.conn, event.correlation, response, request.acks)
        delayed.is_hinted = event.api_version >= HINTS_FROM
        refusal = None if -1 <= request.acks <= 1 else _ACKS
        by_id = event.api_version >= IDS_FROM
        for topic in request.topic_data:
            topic_partitions = (
                self.partitions.by_id(topic.topic_id) if by_id else self.partitions.by_name(topic.name)
            )
            results = []
            for data in topic.partition_data:
                options: AppendOptions | None = getattr(data, "options", None)
                result = accepted(data.index) if options is None else cast("Append", data).new_result()
                results.append(result)
                batch = next(batches)
                partition = None if topic_partitions is None else topic_partitions.get(data.index)
                if partition is not None and refusal is None:
                    self._append(
                        PartitionAppend(self, delayed, result, partition), batch, options, event, now
                    )
                elif refusal is not None:
                    self._refuse(result, refusal)
                else:
                    name = topic.topic_id if by_id else topic.name
                    self._fail(result, self.hints.refusal(name, data.index))
            response.responses.append(topic_results(topic.name, topic.topic_id, results))
        if request.acks == 0:
            self._answer_nothing(event, response)
        elif delayed.missing:
            self.purgatory.park(delayed, self._timed_out, now, max(request.timeout_ms, 0))
        else:
            self._reply(delayed)

    def committed(self, pending: PartitionAppend) -> None:
        """Complete one partition's part, and respond if it was the last."""
        pending.is_done = True
        request = pending.request
        request.missing -= 1
        if request.missing:
            return
        request.parts.clear()  # the cycle between them would leave every request to the garbage collector
        if self.purgatory.finish(request.ticket):
            self._reply(request)

    def lost(self, pending: PartitionAppend, code: ErrorCode) -> None:
        """Fail one partition's part, and respond if it was the last."""
        if self.purgatory.find(pending.request.ticket) is not None:
            self._fail(pending.result, code, pending.partition)
        self.committed(pending)

    def leadership_proven(self, partition: Partition) -> None:
        """Send the sequence errors that waited for proof that this broker still leads the partition."""
        for pending in partition.proven():
            assert isinstance(pending, PartitionAppend)
            self.lost(pending, pending.verdict)

    def reply_in_full(self, produce: PlainProduce, failures: Failures) -> None:
        """Answer a produce that the fast path has appended, and that has errors or was decoded in full."""
        head, appended = produce.head, iter(produce.results)
        if isinstance(produce, DecodedProduce):
            response, topics = produce.response, produce.topics
        else:
            response = produce_response([topic_results(head.topic, head.topic_id, [])])
            topics = [(response.responses[0], len(produce.results))]
        for topic, batch_count in topics:
            results: dict[int, PartitionProduceResponse] = {}
            for index, base_offset, log_append_time_ms, log_start_offset in islice(appended, batch_count):
                result = results[index] = accepted(index)
                result.base_offset, result.log_append_time_ms = base_offset, log_append_time_ms
                result.log_start_offset = log_start_offset
            for partition, code in failures.items():
                if partition.topic == topic.name or partition.topic_id == topic.topic_id:
                    self._fail(results[partition.index], code, partition)
            topic.partition_responses = list(results.values())
        request = DelayedProduce(produce.conn, produce.correlation, response, head.acks)
        request.is_hinted = head.api_version >= HINTS_FROM
        self._reply(request)

    def _timed_out(self, request: DelayedProduce, now: Now) -> None:
        """Answer a request whose timeout has passed; its batches may still be committed later."""
        if any(not part.is_done and part.partition.awaits_only_disk(request.acks) for part in request.parts):
            self.purgatory.park(request, self._timed_out, now, RECHECK_MS)
            return
        for pending in request.parts:
            if not pending.is_done:
                self._fail(pending.result, pending.partition.late_refusal, pending.partition)
        self._reply(request)

    def _reply(self, request: DelayedProduce) -> None:
        """Respond, naming the current leader where the client must go elsewhere."""
        # A request that is served in parts is answered only when its last part has ended.
        if not self.backlog.divided.ended(request.conn, request.correlation):
            return
        if self._is_sent_on and request.is_hinted:
            self.hints.add_to(request.response)
        self.out.effects.append(Reply(request.conn, request.correlation, request.response))

    def _append(
        self,
        part: PartitionAppend,
        validated: Validated,
        options: "AppendOptions | None",
        event: Requested,
        now: Now,
    ) -> None:
        """Append one partition's validated batch, unless it is refused or is a repeat, and make `part` wait."""
        partition, result, request = part.partition, part.result, part.request
        batch = accept(partition, validated, event.client_id, request.acks, now)
        if isinstance(batch, BatchRejection):
            self._refuse(result, batch, None if validated[1] is None else partition)
            return
        log, header, space = partition.log, batch[1], self.partitions.space
        end_offset = log.log_end_offset
        duplicate = log.producers.check(header) if header.producer_id >= 0 else None
        if duplicate is not None:
            from rafka.core.node.validation.repeats import NEEDS_NEW_EPOCH, reuses_sequence

            if reuses_sequence(log, header, duplicate):
                self._refuse(result, NEEDS_NEW_EPOCH, partition)
                return
        if duplicate is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER and (
            rejection := log.producers.refuse_like_previous(header, now.wall)
        ):
            self._refuse(result, rejection, partition)
            return
        if isinstance(duplicate, ErrorCode):
            self._refuse_sequence(part, duplicate, event, now)
            return
        if isinstance(duplicate, Duplicate):
            result.base_offset = duplicate.base_offset
            self._await_original(part, batch, options, now)
        elif options is not None and options.expected_offset not in (None, end_offset):
            log.producers.refused(header, now.wall)
            self._fail(result, ErrorCode.OFFSET_OUT_OF_RANGE)
            result.base_offset = end_offset
            return
        elif not (space.has_room(log, len(batch[0])) or partition.topic in INTERNAL_TOPICS):
            log.producers.refuse_for_now(header, _NO_ROOM, now.wall)
            space.refused(partition, len(batch[0]), now)
            self._refuse(result, _NO_ROOM)
            return
        else:
            ((_, result.base_offset, _, _),) = self.partitions.append_each(
                [(partition, batch[0], header)], now
            )
            self.partitions.history.appended(
                log,
                partition.leader_epoch,
                result.base_offset,
                event.conn,
                event.client_id,
                request.acks,
                now,
            )
            request.expect(part)
            partition.lines[request.acks].wait(log.log_end_offset, part)
        result.log_start_offset = log.log_start_offset
        if header.attributes & LOG_APPEND_TIME:
            result.log_append_time_ms = header.max_timestamp

    def _await_original(
        self, part: PartitionAppend, batch: Batch, options: "AppendOptions | None", now: Now
    ) -> None:
        """Complete a repeat once the batch at its offset is committed, and has proved to be the same."""
        partition, offset, acks = part.partition, part.result.base_offset, part.request.acks
        waiter: CommitWaiter = part
        if options is not None:
            cast("AppendResult", part.result).is_repeat = True
        if acks and (options is None or not options.compares_repeats):
            from rafka.core.node.validation.repeats import PendingRepeat, RepeatChecker

            self._checker = self._checker or RepeatChecker(self.out, self.partitions, self.codecs)
            on_verdict = bind(self._compared, part)
            waiter = PendingRepeat(
                self._checker, partition, partition.leader_epoch, batch, offset, on_verdict
            )
        needs_only_disk = acks == 1 and partition.policy.commits_by_replication
        acknowledged_end = partition.log.durable_offset if needs_only_disk else partition.high_watermark
        if offset + batch[1].last_offset_delta >= acknowledged_end:
            part.request.expect(part)
            partition.lines[acks].wait(partition.log.log_end_offset, waiter)
        elif waiter is not part:
            part.request.expect(part)
            waiter.committed(now)

    def _compared(self, part: PartitionAppend, rejection: BatchRejection | None, _now: Now) -> None:
        """Complete a repeated batch after its comparison with the original. `rejection` is None if they are the
        same.
        """
        if rejection is not None and self.purgatory.find(part.request.ticket) is not None:
            self._refuse(part.result, rejection, part.partition)
        self.committed(part)

    def _refuse_sequence(self, part: PartitionAppend, verdict: ErrorCode, event: Requested, now: Now) -> None:
        """Refuse a batch because of its sequence number.

        A producer takes OUT_OF_ORDER_SEQUENCE_NUMBER as proof that the batch was not written, and resends it under
        a new id. A deposed leader cannot give that proof, since the new leader may have the batch. So with acks=all
        the error waits in `partition.doubts` until later fetches of the followers prove that this broker still
        leads.
        """
        partition, body = part.partition, event.body
        assert isinstance(body, ProduceRequest)
        leading = partition.leading
        is_gap = verdict == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        if not is_gap or body.acks != -1 or leading is None or leading.proven_ns > now.mono:
            self._fail(part.result, verdict, partition)
            return
        part.verdict = verdict
        part.request.expect(part)
        partition.doubts.wait(now.mono + 1, part)
        # A diskless partition (`stored`) gets the proof from a commit to the object store instead.
        if leading.stored is not None:
            leading.stored.doubt(now)
        partition.changed()

    def _answer_nothing(self, event: Requested, response: ProduceResponse) -> None:
        """End a request with acks=0. It has no response, so the connection is closed if a batch was refused."""
        if not self.backlog.divided.ended(event.conn, event.correlation):
            return
        results = (result for topic in response.responses for result in topic.partition_responses)
        failed = next((result for result in results if result.error_code), None)
        self.out.effects.append(Reply(event.conn, event.correlation, None))
        if failed is not None:
            reason = f"acks=0 produce refused: {ErrorCode(failed.error_code).name}"
            self.out.effects.append(Close(event.conn, reason))

    def _fail(
        self, result: PartitionProduceResponse, code: ErrorCode, partition: Partition | None = None
    ) -> None:
        self.errors[code] += 1
        self._is_sent_on = self._is_sent_on or code in HINTED
        result.error_code = code
        result.base_offset = result.log_append_time_ms = result.log_start_offset = -1
        if partition is not None and code in _WITH_LOG_START:
            result.log_start_offset = partition.log.log_start_offset

    def _refuse(
        self, result: PartitionProduceResponse, rejection: BatchRejection, partition: Partition | None = None
    ) -> None:
        self._fail(result, rejection.error_code, partition)
        result.error_message = rejection.message or None
        result.record_errors = [
            BatchIndexAndErrorMessage(batch_index=index, batch_index_error_message=text)
            for index, text in rejection.record_errors
        ]


_ACKS = BatchRejection(ErrorCode.INVALID_REQUIRED_ACKS, "acks must be 0, 1 or -1")
_NO_ROOM = BatchRejection(ErrorCode.KAFKA_STORAGE_ERROR, NEARLY_FULL)
_WITH_LOG_START = (
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.UNKNOWN_PRODUCER_ID,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.REQUEST_TIMED_OUT,
)
"""The errors whose response includes the log start offset."""
