"""Keeps produces until their batches are committed or their time is up, and then answers them.

The request's timeout limits only the wait for other replicas, as in Kafka. A batch that waits for the local disk is
going to be stored, and a timeout would make the client send it twice.

acks=0 has no response, so a refusal closes the connection, as in Kafka. A broker that does not lead the partition
names the leader in its response (KIP-951).

A produce has one *part* for each partition, and `missing` counts the parts that still wait. A *plain* produce is
one whose connection has a template for the successful response, so that only the offsets need to be filled in.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

from rafka.core.api.produce_response import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceResponse,
)
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.machine import Outbox
from rafka.core.node.datapath.delayed_produce import Arrivals, DelayedProduce, PartitionAppend
from rafka.core.node.purgatory import RECHECK_MS, Purgatory
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.node.routing.produce_messages import accepted, produce_response, topic_results
from rafka.core.plain_produce import Acknowledge, PlainProduce
from rafka.core.record.validate import BatchRejection
from rafka.core.shape import field, mutable
from rafka.core.types import ZERO_UUID, Now, Uuid
from rafka.speedups import hot

HINTS_FROM: Final = 10
"""The first version of Produce whose response can name the current leader."""


@hot
@mutable(repr=False)
class ProduceWaiters:
    """The produces of one node that are appended and not answered."""

    out: Outbox
    purgatory: Purgatory
    hints: LeaderHints
    errors: Counter[int]
    on_plain_failed: Callable[[PlainProduce], None] | None = None
    """Called before a plain produce gets a full response, which the router's stages may have to amend."""
    arrivals: dict[int, Arrivals] = field(factory=dict)
    """The timers that were started in this turn, by their timeout in milliseconds."""

    @hot
    def wait(self, produce: DelayedProduce, now: Now) -> None:
        """Start the timeout of a produce whose parts are all appended or refused, or answer it if none waits."""
        if not produce.missing:
            self.answer(produce)
            return
        timeout_ms = produce.head.timeout_ms
        arrivals = self.arrivals.get(timeout_ms)
        if arrivals is None or not arrivals.unanswered:
            arrivals = self.arrivals[timeout_ms] = Arrivals(self.answer)
            self.purgatory.park(arrivals, self._timed_out, now, max(timeout_ms, 0))
        arrivals.produces.append(produce)
        arrivals.unanswered += 1
        produce.arrivals = arrivals

    @hot
    def answer(self, produce: DelayedProduce) -> None:
        """Send the results that the parts have now."""
        arrivals = produce.arrivals
        if arrivals is not None:
            produce.arrivals = None
            arrivals.unanswered -= 1
            if not arrivals.unanswered:
                self.purgatory.finish(arrivals.ticket)
        for part in produce.parts:
            if part.rejection is not None:
                self._report_errors(produce)
                break
        else:
            self._acknowledge(produce)
        produce.parts.clear()  # the cycle between them would leave every request to the garbage collector

    @hot
    def _acknowledge(self, produce: DelayedProduce) -> None:
        plain = produce.plain
        # Only a full response can tell a sender inside the node that its batch was a repeat.
        if plain is None or (plain.head.options is not None and produce.parts[0].is_repeat):
            response = _response_to(produce) if produce.head.acks else None
            self.out.effects.append(Reply(produce.conn, produce.correlation, response))
            return
        plain.results = [
            (part.index, part.base_offset, part.log_append_time_ms, part.log_start_offset)
            for part in produce.parts
        ]
        self.out.effects.append(Acknowledge([plain]))

    def _report_errors(self, produce: DelayedProduce) -> None:
        codes = [part.rejection.error_code for part in produce.parts if part.rejection is not None]
        self.errors.update(codes)
        if not produce.head.acks:
            self.out.effects.append(Reply(produce.conn, produce.correlation, None))
            self.out.effects.append(
                Close(produce.conn, f"acks=0 produce refused: {ErrorCode(codes[0]).name}")
            )
            return
        response = _response_to(produce)
        if produce.head.api_version >= HINTS_FROM:
            self.hints.add_to(response)
        if produce.plain is not None and self.on_plain_failed is not None:
            self.on_plain_failed(produce.plain)
        self.out.effects.append(Reply(produce.conn, produce.correlation, response))

    def _timed_out(self, arrivals: Arrivals, now: Now) -> None:
        """Answer the produces that do not wait for the local disk alone. Their batches may still be committed."""
        for produce in arrivals.produces:
            waiting = [(part, part.partition) for part in produce.parts if part.is_waiting and part.partition]
            if waiting and not any(partition.awaits_only_disk(produce.head.acks) for _, partition in waiting):
                for part, partition in waiting:
                    part.refuse(BatchRejection(partition.late_refusal, ""))
                self.answer(produce)
        if arrivals.unanswered:
            self.purgatory.park(arrivals, self._timed_out, now, RECHECK_MS)


@hot
def _response_to(produce: DelayedProduce) -> ProduceResponse:
    topics = []
    start = 0
    for topic, part_count in produce.topics:
        results = [_result_of(part) for part in produce.parts[start : start + part_count]]
        start += part_count
        if isinstance(topic, str):
            topics.append(topic_results(topic, ZERO_UUID, results))
        else:
            topics.append(topic_results("", Uuid(topic), results))
    return produce_response(topics)


@hot
def _result_of(part: PartitionAppend) -> PartitionProduceResponse:
    result = accepted(part.index)
    if part.options is not None:
        result = part.options.result_of(part.index, is_repeat=part.is_repeat)
    result.base_offset = part.base_offset
    result.log_append_time_ms = part.log_append_time_ms
    result.log_start_offset = part.log_start_offset
    if part.rejection is not None:
        _add_error(result, part.rejection)
    return result


def _add_error(result: PartitionProduceResponse, rejection: BatchRejection) -> None:
    result.error_code = rejection.error_code
    result.error_message = rejection.message or None
    result.record_errors = [
        BatchIndexAndErrorMessage(batch_index=index, batch_index_error_message=text)
        for index, text in rejection.record_errors
    ]
