"""Finds a job's status, and waits for its end, at a cost that does not grow with the number of jobs.

A status is the last one that the dispatcher has published, followed by the events that it had not read by then. Few
records follow a young job's id, so those are simply read. For any other job, the dispatcher is asked to publish the
status again. Only if no worker runs, and so nobody answers, are all records since the job's id read.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import attrs

from rafka.client.batches.fetch import (
    FetchLimits,
    FetchPosition,
    batches_in,
    fetch_request,
    fetch_results,
    listed_offset,
)
from rafka.client.batches.ranges import FETCH_BYTES, committed_reader
from rafka.client.batches.writer import BatchWriter
from rafka.client.errors import ClientError, NotAuthorized, Unanswered, check, check_exists
from rafka.client.jobs.records import (
    UNREADABLE,
    Asked,
    Ended,
    JobState,
    JobStatus,
    decode_event,
    decode_status,
    encode,
    first_record_time,
    record_time,
    status_after,
    untraced_status,
)
from rafka.client.jobs.topics import JobTopics
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import LATEST, READ_COMMITTED, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.reports.records import offsets_at
from rafka.client.script import PROBE_MS, Steps, Until, call
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.record.builder import Record
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import RecordRow

READ_RECORDS_MAX: Final = 1000
"""A look-up that would read more records than this asks the dispatcher."""
POLL_MS: Final = 250
ANSWER_POLLS: Final = 12
"""How many fetches of the states may bring nothing before a question counts as unanswered."""
IDLE_POLLS: Final = 4
"""For how many fetches the topics are still followed when nobody waits, so that the next wait begins at once."""
_NO_PRODUCER: Final = (-1, -1)


@attrs.define(eq=False)
class _Waiter:
    final: JobStatus | None = None


@attrs.define
class _Tail:
    """A script that follows the end of one topic for all waiters."""

    script: Pending[None] | None = None
    has_begun: bool = False
    has_ended: bool = False


class JobFinder:
    """The look-ups of one client. The scripts raise ClientError."""

    def __init__(
        self, topology: Topology, topics: JobTopics, codecs: Codecs, now_ms: Callable[[], int]
    ) -> None:
        self._topology = topology
        self._codecs = codecs
        self._now_ms = now_ms
        self._events = TopicPartition(topics.events, 0)
        self._states = TopicPartition(topics.states, 0)
        self._knows_leaders = False
        self._silent_at = -1
        """The end of the states when a question was last unanswered. A dispatcher that returns writes beyond it."""

    def status(self, job_id: str) -> Steps[JobStatus]:
        """Return a job's status. For a duplicate, it is that of the job that runs in its place."""
        with self._noting_errors():
            yield from self._find_leaders()
            status = yield from self._own_status(job_id)
            return (yield from self._own_status(status.duplicate_of)) if status.duplicate_of else status

    def answer(self, question: Asked) -> Steps[JobStatus | None]:
        """Wait until the dispatcher has dealt with a question, and so with all earlier events. None if none runs."""
        with self._noting_errors():
            yield from self._find_leaders()
            offset = yield from listed_offset(self._topology, self._states, LATEST)
            return (yield from self._ask(question, offset))

    @contextmanager
    def _noting_errors(self) -> Iterator[None]:
        try:
            yield
        except ClientError:
            self._knows_leaders = False
            raise

    def _find_leaders(self) -> Steps[None]:
        if not self._knows_leaders:
            names = [self._events.topic, self._states.topic]
            for topic in (yield from fetch_metadata(names, self._topology)).topics:
                check_exists(topic.error_code, topic.name or "")
            self._knows_leaders = True

    def _own_status(self, job_id: str) -> Steps[JobStatus]:
        key, now_ms, logs = job_id.encode(), self._now_ms(), (self._events, self._states)
        starts = yield from offsets_at(self._topology, logs, first_record_time(job_id, now_ms))
        status = untraced_status(job_id, now_ms)
        if max(starts.values()) < 0:
            return status
        ends = yield from offsets_at(self._topology, logs, LATEST)
        events, states = (range(starts[log], ends[log]) if starts[log] >= 0 else range(0) for log in logs)
        if len(events) + len(states) > READ_RECORDS_MAX and ends[self._states] != self._silent_at:
            with suppress(NotAuthorized):  # a user who may only read has to read on
                if (answer := (yield from self._ask(Asked(job_id), ends[self._states]))) is not None:
                    return status if answer.state is JobState.UNKNOWN else answer
        for _, value, *_ in (yield from self._rows_of(key, self._states, states)):
            status = _readable_status(value) or untraced_status(job_id, now_ms)
        unread = range(max(events.start, status.event_offset + 1), events.stop)
        for _, value, *_ in (yield from self._rows_of(key, self._events, unread)):
            with suppress(*UNREADABLE):
                status = status_after(status, decode_event(value or b""))
        return status

    def _rows_of(self, key: bytes, log: TopicPartition, offsets: range) -> Steps[list[RecordRow]]:
        reader = committed_reader(log, offsets)
        found: list[RecordRow] = []
        while not reader.is_done:
            rows = yield from reader.fetch_rows(self._topology, self._codecs)
            found += [row for row in rows if row[0] == key]
        return found

    def _ask(self, question: Asked, offset: int) -> Steps[JobStatus | None]:
        """Return the dispatcher's answer, which comes after `offset` in the states, or None if it gives none."""
        key, writer = question.id.encode(), BatchWriter(_NO_PRODUCER)
        record = Record(key, encode(question), ())
        batch = writer.build(self._events, [record], record_time(question.id, self._now_ms()))
        asked_at = (yield from writer.send(self._topology, {self._events: batch}, PROBE_MS))[self._events]
        if isinstance(asked_at, ClientError):
            raise asked_at
        empty_polls = 0
        while empty_polls < ANSWER_POLLS:
            rows, offset = yield from self._poll(self._states, offset, "answers")
            empty_polls += not rows
            for status in (_readable_status(row[1]) for row in rows if row[0] == key):
                if status and status.event_offset >= asked_at:
                    return status
        self._silent_at = offset
        return None

    def _poll(self, log: TopicPartition, offset: int, lane: str) -> Steps[tuple[list[RecordRow], int]]:
        """Wait briefly for committed records, and return them with the next offset."""
        if (leader := self._topology.leader(*log)) not in self._topology.addresses:
            raise Unanswered(f"{log} has no leader now")
        position = FetchPosition(log, self._topology.topic_id(log.topic), offset)
        request = fetch_request([position], FetchLimits(FETCH_BYTES, FETCH_BYTES, READ_COMMITTED, POLL_MS))
        response = yield from call(request, FetchResponse, node=leader, lane=lane)
        check(response.error_code, log.topic)
        for _, data in fetch_results([position], response):
            if (
                data.error_code
            ):  # the next attempt looks up the leader and the offsets again, and meets a real error
                raise Unanswered(f"{log} cannot be read at offset {offset}")
            if batches := batches_in(data.records, offset, data.aborted_transactions, data.high_watermark):
                end = batches[-1].header.last_offset + 1
                return [row for batch in batches for row in batch.rows(self._codecs, offset, end)], end
        return [], offset


class JobWatcher(JobFinder):
    """A finder that also waits for jobs. `start` runs a script in the background."""

    def __init__(
        self,
        topology: Topology,
        topics: JobTopics,
        codecs: Codecs,
        now_ms: Callable[[], int],
        start: Callable[[Steps[None]], Pending[None]],
    ) -> None:
        super().__init__(topology, topics, codecs, now_ms)
        self._start = start
        self._waiters: dict[bytes | None, list[_Waiter]] = {}
        self._tails = {log: _Tail(has_ended=True) for log in (self._events, self._states)}

    def final_status(self, job_id: str) -> Steps[JobStatus]:
        """Wait until a job is done, dead or cancelled."""
        while True:
            waiter, key = _Waiter(), job_id.encode()
            self._waiters.setdefault(key, []).append(waiter)
            try:
                with self._noting_errors():
                    status = yield from self._wait(job_id, waiter)
            finally:
                self._waiters[key].remove(waiter)
                if not self._waiters[key]:
                    del self._waiters[key]
            if not status.duplicate_of:
                return status
            job_id = status.duplicate_of

    def _wait(self, job_id: str, waiter: _Waiter) -> Steps[JobStatus]:
        yield from self._find_leaders()
        for log, tail in self._tails.items():
            if tail.has_ended:
                tail = self._tails[log] = _Tail()  # noqa: PLW2901
                tail.script = self._start(self._follow(log, tail))
        tails = events, states = self._tails[self._events], self._tails[self._states]
        # The look-up comes second, so that no record falls between it and the tails.
        yield Until(lambda: all(tail.has_begun or tail.has_ended for tail in tails))
        status = yield from self._own_status(job_id)
        if status.state.is_final:
            return status
        yield Until(lambda: waiter.final is not None or events.has_ended or states.has_ended)
        if waiter.final is None:
            errors = [tail.script.error for tail in tails if tail.script and tail.script.error]
            raise errors[0] if errors else Unanswered("the topics are no longer followed")
        return waiter.final

    def _follow(self, log: TopicPartition, tail: _Tail) -> Steps[None]:
        try:
            yield from self._read_tail(log, tail)
        finally:
            tail.has_ended = True

    def _read_tail(self, log: TopicPartition, tail: _Tail) -> Steps[None]:
        # A status in an open transaction is hidden from the look-up, so the tail begins before it.
        offset = yield from listed_offset(self._topology, log, LATEST, READ_COMMITTED)
        tail.has_begun = True
        idle_polls = 0
        while idle_polls < IDLE_POLLS or self._waiters:
            rows, offset = yield from self._poll(log, offset, log.topic)
            idle_polls = 0 if self._waiters else idle_polls + 1
            for key, value, *_ in rows:
                if waiters := self._waiters.get(key):
                    status = _readable_status(value) if log == self._states else _reported_status(value)
                    for waiter in waiters if status and status.state.is_final else ():
                        waiter.final = waiter.final or status


def _readable_status(value: bytes | None) -> JobStatus | None:
    with suppress(*UNREADABLE):
        return decode_status(value or b"")
    return None


def _reported_status(value: bytes | None) -> JobStatus | None:
    """Return the status in a worker's event. It arrives sooner than the dispatcher's, which needs a transaction."""
    with suppress(*UNREADABLE):
        if isinstance(event := decode_event(value or b""), Ended):
            return status_after(JobStatus(event.id, JobState.RUNNING), event)
    return None
