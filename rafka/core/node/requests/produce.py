"""Produce (key 0): check each partition's batch, append it, and answer once it is committed.

A produce request carries one batch for each partition (since version 3). acks=0 has no answer, so a refusal ends
the connection, as in Kafka: it is the only way left to tell. acks=all waits for the high watermark, acks=1 for this
disk: with `flush=fsync` an acknowledged record is on the disk, whichever was asked for, and with one replica both are
the same. A broker that does not lead the partition names the leader in its response (KIP-951).

The request's timeout limits only the wait for other replicas, as in Kafka. A batch that waits for the local disk is
going to be stored, and a timeout would make the client send it twice.

An idempotent producer's repeat of a batch that is already there is answered like the first time, once that batch is
committed. A request with a transactional id first passes `node/transactions/writes.py`.

A `PlainProduce` takes a fast path with the same result (`try_plain`): one combined comparison, and the general path if
that fails. A small batch in an open transaction, or for a topic that stamps or reads it, gets the general path's checks
without its messages and steps. Plain produces with the same turn, partition and timeout wait together as a `Cohort`.
Sources: KIP-98; Kafka's `ReplicaManager.appendRecords` and `LogValidator`.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceResponse,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.log import DECOMPRESSED_BYTES_MAX, SEGMENT_BYTES_MIN
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.log.producers import Duplicate
from rafka.core.machine import Outbox
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.requests.leader_hints import HINTED, LeaderHints
from rafka.core.node.requests.produce_messages import (
    accepted,
    produce_response,
    topic_results,
)
from rafka.core.node.validation.acceptance import accept, stores_unread, timed
from rafka.core.node.validation.backlog import Backlog
from rafka.core.node.validation.validator import IDS_FROM, SMALL_BYTES, Validated, Validator
from rafka.core.plain_produce import Acknowledge, PlainProduce
from rafka.core.record.batch import (
    CRC_STARTS,
    HEADER_BYTES,
    LENGTH_OVERHEAD,
    LOG_APPEND_TIME,
    MAGIC,
    Header,
    fields,
)
from rafka.core.record.compression import ZSTD, Codecs
from rafka.core.record.crc32c import summed
from rafka.core.record.validate import BatchRejection, check_header, one_batch
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, Now, Ticket

if TYPE_CHECKING:
    from rafka.core.node.security.authorization.stage import AuthorizationStage
    from rafka.core.node.validation.schema_check import SchemaCheck

HINTS_FROM = 10
RECHECK_MS = 1000
"""The interval at which a request past its timeout is checked while it waits only for the local disk."""


class DelayedProduce:
    """A request whose batches are appended but not all committed; missing: how many of its parts."""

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
        self.ticket = Ticket(0)

    def expect(self, part: "PartitionAppend") -> None:
        """Wait for one more of its parts."""
        self.missing += 1
        self.parts.append(part)


class PartitionAppend:
    """One partition's part of a delayed produce, waiting in that partition's `acks`.

    verdict: the error for a refused batch, sent once this broker's leadership is confirmed.
    """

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

    def committed(self, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.owner.committed(self)

    def lost(self, code: ErrorCode, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.owner.lost(self, code)


class Cohort:
    """Plain produces of one turn for one partition, with one timeout, whose batches leave in one Write.

    writes: the number of Writes that the log had issued before that one.
    """

    __slots__ = ("members", "owner", "partition", "ticket", "timeout_ms", "writes")

    def __init__(self, owner: "ProduceHandler", first: PlainProduce, partition: Partition) -> None:
        self.owner = owner
        self.partition = partition
        self.writes = partition.log.writes
        self.members = [first]
        self.timeout_ms = first.head.timeout_ms
        self.ticket = Ticket(0)

    def committed(self, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.owner.committed_together(self)

    def lost(self, code: ErrorCode, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.owner.lost_together(self, code)


@mutable(repr=False)
class ProduceHandler:
    """Serves Produce over the node's partitions."""

    out: Outbox
    partitions: Partitions
    purgatory: Purgatory
    codecs: Codecs
    hints: LeaderHints
    brokers: BrokerClient
    errors: Counter[int] = field(factory=Counter)
    """How often each error code was given to a partition."""
    authorization: "AuthorizationStage | None" = None
    conditions: dict[tuple[ConnId, int], int] = field(factory=dict)
    """By connection and correlation: the offset at which a native session's request must begin."""
    repeats: dict[ConnId, set[int]] = field(factory=dict)
    """For each native session: the correlations of its requests that were taken for repeats. It removes them."""
    _cohorts: dict[Partition, Cohort] = field(factory=dict)
    """The cohorts that may still grow in this turn."""
    _is_sent_on: bool = False
    """Whether any request has been refused because another broker leads."""
    serve_transactional: Callable[[Requested, list[Validated], Now], None] = field(init=False)
    """Verifies the transaction of a request, and then calls `serve`."""
    is_verified: Callable[[str, Partition, Header], bool] | None = None
    """Whether a transactional batch needs no coordinator. None before the first transaction."""
    open_logs: Callable[[ProduceRequest, Now], None] | None = None
    """Opens the logs that a request is about to need. None unless some wait for their turn."""
    backlog: Backlog = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.backlog = Backlog(
            Validator(self.partitions, self.codecs, self.schema_check), self.out.alarms, self.resume
        )

    def schema_check(self) -> "SchemaCheck":
        """Build the check of schema ids, for the first topic that needs it."""
        from rafka.core.node.validation.schema_check import SchemaCheck

        return SchemaCheck(self.brokers, self.partitions, self.codecs, self.backlog.wake)

    def try_plain(self, one: PlainProduce, now: Now) -> bool:
        """Append a plain produce on the fast path. False: nothing was done, and it needs the general path."""
        head = one.head
        by_id = head.api_version >= IDS_FROM
        found = self.partitions.by_id(head.topic_id) if by_id else self.partitions.by_name(head.topic)
        partition = None if found is None else found.get(head.index)
        if (
            partition is None
            or partition.topic in INTERNAL_TOPICS
            or one.conn in self.backlog.queues
            or partition.append_refusal(acks=head.acks, now=now) is not None
        ):
            return False
        if head.transactional_id is None and stores_unread(partition.log.config):
            return self._take(partition, one, now)
        return len(one.records) <= SMALL_BYTES and self._take_checked(partition, one, now)

    def try_shared(self, produces: Sequence[PlainProduce], now: Now) -> bool:
        """Like `try_plain`, for produces that have one batch together. base_offset: of each, within that batch."""
        first, queues = produces[0], self.backlog.queues
        if (queues and any(one.conn in queues for one in produces)) or not self.try_plain(first, now):
            return False
        partition = self.partitions.find(first.head.topic, first.head.index)
        assert partition is not None
        members = self._cohorts[partition].members
        for one in produces[1:]:
            one.base_offset += first.base_offset
            one.log_start_offset, one.log_append_time_ms = first.log_start_offset, first.log_append_time_ms
            members.append(one)
        return True

    def _take(self, partition: Partition, one: PlainProduce, now: Now) -> bool:
        """Append the batch of a plain produce; False, and nothing is done, if it needs a second look.

        The comparisons repeat those of `one_batch`, `check_header`, `needs_records` and `accept`.
        """
        view = one.records
        size_bytes = len(view)
        log = partition.log
        config = log.config
        if size_bytes < HEADER_BYTES:
            return False
        base, length, _, magic, crc, attributes, delta, earliest, latest, producer, _, sequence, count = (
            fields(view)
        )
        if not (
            magic == MAGIC
            and length + LENGTH_OVERHEAD == size_bytes <= config.max_message_bytes
            and (size_bytes <= SEGMENT_BYTES_MIN or size_bytes <= config.segment_bytes)
            and base == 0
            and 0 <= attributes <= ZSTD  # neither LogAppendTime nor transactional, nor control
            and 0 < count == delta + 1
            and latest - now.wall <= config.message_timestamp_after_max_ms
            and (earliest == latest or (earliest < latest and count > 1))
            and (not attributes or config.max_decompressed_message_bytes == DECOMPRESSED_BYTES_MAX)
            and (one.head.is_built_here or summed(view[CRC_STARTS:], 0) == crc)
        ):
            return False
        header = None
        if producer >= 0:
            header = Header(view)
            if sequence < 0 or log.producers.check(header) is not None:
                return False
            if log.transactions is not None and producer in log.transactions.open:
                return False
        if (
            config.record_validation == "auto"
            and now.mono >= self.backlog.validator.sampler.paused_until.get(one.conn, 0)
            and self.backlog.validate_plain(one.conn, partition, (view, Header(view)), now) is None
        ):
            return False
        offset = log.append_plain(view, delta, latest, partition.leader_epoch, now)
        is_plain = offset >= 0
        if not is_plain:
            if log.lacks_key:
                return False
            offset = self.partitions.append(partition, [(view, header or Header(view))], now)
        else:
            if header is not None:
                log.producers.update(header, offset, now.wall)
            if not partition.is_dirty:
                self.partitions.mark(partition)
        one.base_offset = offset
        one.log_start_offset = log.log_start_offset
        one.log_append_time_ms = -1
        self._wait(partition, one, now, may_join=is_plain)
        return True

    def _take_checked(self, partition: Partition, one: PlainProduce, now: Now) -> bool:
        """Like `_take`, by the general path's own rules: for a small batch that a transaction or a setting concerns."""
        log, sent = partition.log, one_batch(one.records)
        if isinstance(sent, BatchRejection) or check_header(sent[1], log.config) is not None or log.lacks_key:
            return False
        if not self._is_next(partition, sent[1], one.head.transactional_id):
            return False
        validated = self.backlog.validate_plain(one.conn, partition, sent, now)
        if validated is None:
            return False
        segment, batch = log.active, timed(validated, log.config, now)
        one.base_offset = self.partitions.append(partition, [batch], now)
        one.log_start_offset = log.log_start_offset
        one.log_append_time_ms = batch[1].max_timestamp if batch[1].is_log_append_time else -1
        self._wait(partition, one, now, may_join=log.active is segment)
        return True

    def _is_next(self, partition: Partition, header: Header, transactional_id: str | None) -> bool:
        """Return whether a batch follows its producer's last one, inside its open transaction if there is one."""
        if header.producer_id >= 0 and partition.log.producers.check(header) is not None:
            return False
        if transactional_id is None:
            return not (header.is_transactional or partition.log.has_open_transaction(header.producer_id))
        is_verified = self.is_verified
        return (
            header.is_transactional
            and is_verified is not None
            and is_verified(transactional_id, partition, header)
        )

    def _wait(self, partition: Partition, one: PlainProduce, now: Now, *, may_join: bool) -> None:
        """Park a produce until the last append is committed. may_join: its batch did not start a segment."""
        cohort = self._cohorts.get(partition)
        reached = partition.log.log_end_offset
        head = one.head
        line = partition.lines[head.acks]
        if (
            may_join
            and cohort is not None
            and cohort.timeout_ms == head.timeout_ms
            and cohort.writes == partition.log.writes
            and line.extend(reached, cohort)
        ):
            cohort.members.append(one)
            return
        cohort = self._cohorts[partition] = Cohort(self, one, partition)
        line.wait(reached, cohort)
        self.purgatory.park(cohort, self._timed_out_together, now, max(cohort.timeout_ms, 0))
        self.partitions.history.follow(partition.log, partition.leader_epoch, cohort.members, now)

    def end_turn(self) -> None:
        """Close the cohorts, since later batches go into another Write, and reset the validation budget."""
        if self._cohorts:
            self._cohorts.clear()
            self.partitions.history.end_turn()
        if self.backlog.spent:
            self.backlog.spent.clear()

    def handle(self, event: Requested, _client: ClientIdentity, now: Now) -> None:
        """Validate a request and append its batches: at once, or in `resume` if validation takes long."""
        if self.open_logs is not None:
            assert isinstance(event.body, ProduceRequest)
            self.open_logs(event.body, now)
        validated = self.backlog.submit(event, now)
        if validated is not None:
            self._admit(event, validated, now)

    def resume(self, now: Now) -> None:
        """Continue with the requests whose validation began in an earlier turn."""
        for event, validated in self.backlog.resume(now):
            self._admit(event, self.still_allowed(event, validated, now), now)

    def end(self, now: Now) -> None:
        """Drop the backlog. A divided request may be stored in part, so its response says which batches are not."""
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
        codes = [refusals.get(one.name or one.topic_id) for one in topics for _ in one.partition_data]
        return [
            batch if code is None else (None, None, BatchRejection(code, ""))
            for batch, code in zip(validated, codes, strict=True)
        ]

    def _admit(self, event: Requested, validated: list[Validated], now: Now) -> None:
        assert isinstance(event.body, ProduceRequest)
        if event.body.transactional_id is None:
            self.serve(event, validated, now)
        else:
            self.serve_transactional(event, validated, now)

    def serve(self, event: Requested, validated: list[Validated], now: Now) -> None:
        """Append the batches of a request, and answer it unless it must wait."""
        batches = iter(validated)
        request = event.body
        assert isinstance(request, ProduceRequest)
        response = self.backlog.divided.response_for(event)
        parked = DelayedProduce(event.conn, event.correlation, response, request.acks)
        parked.is_hinted = event.api_version >= HINTS_FROM
        refusal = None if -1 <= request.acks <= 1 else _ACKS
        by_id = event.api_version >= IDS_FROM
        for topic in request.topic_data:
            found = self.partitions.by_id(topic.topic_id) if by_id else self.partitions.by_name(topic.name)
            results = []
            for data in topic.partition_data:
                result = accepted(data.index)
                results.append(result)
                batch = next(batches)
                partition = None if found is None else found.get(data.index)
                if partition is not None and refusal is None:
                    self._append(
                        partition, batch, event, now, PartitionAppend(self, parked, result, partition)
                    )
                elif refusal is not None:
                    self._refuse(result, refusal)
                else:
                    name = topic.topic_id if by_id else topic.name
                    self._fail(result, self.hints.refusal(name, data.index))
            response.responses.append(topic_results(topic.name, topic.topic_id, results))
        if request.acks == 0:
            self._answer_nothing(event, response)
        elif parked.missing:
            self.purgatory.park(parked, self._timed_out, now, max(request.timeout_ms, 0))
        else:
            self._reply(parked)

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

    def committed_together(self, cohort: Cohort) -> None:
        """Acknowledge the requests of a committed cohort."""
        if self.purgatory.finish(cohort.ticket):
            self.out.effects.append(Acknowledge(cohort.members))

    def lost_together(self, cohort: Cohort, code: ErrorCode) -> None:
        """Fail the requests of a cohort, unless they have timed out."""
        if self.purgatory.finish(cohort.ticket):
            self.refuse_together(cohort, code)

    def refuse_together(self, cohort: Cohort, code: ErrorCode) -> None:
        """Answer every request of a cohort, which is not parked any more, with an error."""
        for one in cohort.members:
            result = accepted(one.head.index)
            self._fail(result, code, cohort.partition)
            response = produce_response([topic_results(one.head.topic, one.head.topic_id, [result])])
            refused = DelayedProduce(one.conn, one.correlation, response, one.head.acks)
            refused.is_hinted = one.head.api_version >= HINTS_FROM
            self._reply(refused)

    def _timed_out(self, request: DelayedProduce, now: Now) -> None:
        """Answer a request whose timeout has passed; its batches may still be committed later."""
        if any(not part.is_done and part.partition.awaits_only_disk(request.acks) for part in request.parts):
            self.purgatory.park(request, self._timed_out, now, RECHECK_MS)
            return
        for pending in request.parts:
            if not pending.is_done:
                self._fail(pending.result, pending.partition.late_refusal, pending.partition)
        self._reply(request)

    def _timed_out_together(self, cohort: Cohort, now: Now) -> None:
        """Answer every request of a cohort whose timeout has passed."""
        if any(cohort.partition.awaits_only_disk(one.head.acks) for one in cohort.members):
            self.purgatory.park(cohort, self._timed_out_together, now, RECHECK_MS)
        else:
            self.refuse_together(cohort, cohort.partition.late_refusal)

    def _reply(self, request: DelayedProduce) -> None:
        """Respond, naming the current leader where the client must go elsewhere."""
        if not self.backlog.divided.ended(request.conn, request.correlation):
            return
        if self._is_sent_on and request.is_hinted:
            self.hints.add_to(request.response)
        self.out.effects.append(Reply(request.conn, request.correlation, request.response))

    def _append(
        self,
        partition: Partition,
        validated: Validated,
        event: Requested,
        now: Now,
        part: PartitionAppend,
    ) -> None:
        result, request = part.result, part.request
        batch = accept(partition, validated, event.client_id, request.acks, now)
        if isinstance(batch, BatchRejection):
            self._refuse(result, batch, None if validated[1] is None else partition)
            return
        log, header = partition.log, batch[1]
        end = log.log_end_offset
        duplicate = log.producers.check(header) if header.producer_id >= 0 else None
        if isinstance(duplicate, ErrorCode):
            self._refuse_sequence(part, duplicate, event, now)
            return
        if isinstance(duplicate, Duplicate):
            result.base_offset = duplicate.base_offset
            if event.conn in self.repeats:
                self.repeats[event.conn].add(event.correlation)
            kept = log.durable_offset if request.acks == 1 else partition.high_watermark
            is_committed = duplicate.base_offset + header.last_offset_delta < kept
        elif self.conditions and self.conditions.get((event.conn, event.correlation), end) != end:
            log.producers.refused(header, now.wall)
            self._fail(result, ErrorCode.OFFSET_OUT_OF_RANGE)
            result.base_offset = end
            return
        else:
            result.base_offset = self.partitions.append(partition, [batch], now)
            is_committed = False
            self.partitions.history.appended(
                log,
                partition.leader_epoch,
                result.base_offset,
                event.conn,
                event.client_id,
                request.acks,
                now,
            )
        result.log_start_offset = log.log_start_offset
        if header.attributes & LOG_APPEND_TIME:
            result.log_append_time_ms = header.max_timestamp
        if not is_committed:
            request.expect(part)
            partition.lines[request.acks].wait(log.log_end_offset, part)

    def _refuse_sequence(self, part: PartitionAppend, verdict: ErrorCode, event: Requested, now: Now) -> None:
        """Refuse a batch by its sequence number.

        A producer takes OUT_OF_ORDER_SEQUENCE_NUMBER as proof that the batch was not written, and resends it under a
        new id. A deposed leader cannot give that proof, since the new leader may have the batch.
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
        partition.version += 1

    def _answer_nothing(self, event: Requested, response: ProduceResponse) -> None:
        if not self.backlog.divided.ended(event.conn, event.correlation):
            return
        results = (result for topic in response.responses for result in topic.partition_responses)
        failed = next((result for result in results if result.error_code), None)
        self.out.effects.append(Reply(event.conn, event.correlation, None))
        if failed is not None:
            why = f"acks=0 produce refused: {ErrorCode(failed.error_code).name}"
            self.out.effects.append(Close(event.conn, why))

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
        self, result: PartitionProduceResponse, why: BatchRejection, partition: Partition | None = None
    ) -> None:
        self._fail(result, why.error_code, partition)
        result.error_message = why.message or None
        result.record_errors = [
            BatchIndexAndErrorMessage(batch_index=index, batch_index_error_message=text)
            for index, text in why.record_errors
        ]


_ACKS = BatchRejection(ErrorCode.INVALID_REQUIRED_ACKS, "acks must be 0, 1 or -1")
_WITH_LOG_START = (
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.REQUEST_TIMED_OUT,
)
"""The errors whose response includes the log start offset."""
