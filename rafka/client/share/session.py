"""A share consumer's session with one broker: its fetches and acknowledgements, one request at a time.

A consumer sends its acknowledgements before it fetches, so their results never wait for new records. A worker does not
wait for those results, and lets a fetch carry them. They are not retried: a lost connection ends the session, and the
broker releases its records.
Sources: KIP-932, KIP-1206 (acquire modes), KIP-1222 (renewal).
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from operator import itemgetter
from typing import Final

from rafka.client.batches.fetch import FetchedBatch, batches_in
from rafka.client.batches.fetcher import FETCH_LANE
from rafka.client.errors import BrokerError, ClientError, CommitFailed, Unsupported, is_retriable
from rafka.client.network.link import InFlightRequest
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import ClientOutbox, Pending
from rafka.client.settings import ACQUIRE_MODES, ShareConsumerSettings
from rafka.client.share.records import AcknowledgeKind, ShareRecord
from rafka.core.api import share_fetch_request
from rafka.core.api.share_acknowledge_request import (
    AcknowledgementBatch,
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareAcknowledgeRequest,
)
from rafka.core.api.share_acknowledge_response import ShareAcknowledgeResponse
from rafka.core.api.share_fetch_request import FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest
from rafka.core.api.share_fetch_response import PartitionData, ShareFetchResponse
from rafka.core.errors import CorruptRecord
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import RecordRow, rows_of
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Uuid

OPEN: Final = 0
"""The session epoch that opens a session."""
CLOSE: Final = -1
"""The session epoch that closes a session."""
EPOCH_MAX: Final = (1 << 31) - 1
PATIENCE_MS: Final = 1_000
"""How long a request may exceed `fetch_max_wait_ms` before the consumer turns to other brokers."""
DECODED_BATCHES_MAX: Final = 16
_NOT_IN_A_FETCH: Final = (AcknowledgeKind.RENEW, AcknowledgeKind.RETURN)
_OFFSET: Final = itemgetter(4)


@mutable
class LockedRecord:
    """A record that this member has acquired, with what is needed to tell whether its lock still holds."""

    record: ShareRecord
    topic_id: Uuid
    session: "ShareSessionClient"
    incarnation: int
    """The session's `incarnation` when the record was fetched."""
    expires: MonoNs
    """The time at which the lock expires. It is never earlier than the expiry on the broker."""
    is_suspect: bool = False
    """Whether the broker wants a worker to run the record alone."""
    renew_at: MonoNs | None = None
    """The time at which `renew_due_locks` renews the lock next, once it has seen the record."""

    def is_lost(self, now: Now) -> bool:
        """Return whether the lock has expired or its session has ended."""
        return self.expires <= now.mono or self.incarnation != self.session.incarnation


@mutable
class QueuedAcknowledgement:
    """The acknowledgement of the offsets `first` to `last` of one partition, until the broker has answered."""

    key: tuple[Uuid, int]
    """The topic id and the partition index."""
    first: int
    last: int
    kind: AcknowledgeKind
    locked: LockedRecord | None = None
    """The record, or None for offsets that the application never saw."""
    result: Pending[None] = field(factory=Pending)


@mutable
class ShareInbox:
    """The fetched records and the errors of all sessions of one share consumer."""

    out: ClientOutbox
    records: deque[LockedRecord] = field(factory=deque)
    error: ClientError | None = None
    """An error for the next poll to raise."""
    failure: CommitFailed | None = None
    """The first failed acknowledgement, for the next commit to raise."""
    deleted: list[tuple[TopicPartition, range]] = field(factory=list)
    """The offsets that were deleted before the group had finished them. Brokers tell only a worker."""
    on_unaccepted: Callable[[ShareRecord], None] | None = None
    """Called with each record whose acceptance has failed."""

    def fail(self, result: Pending[None], record: ShareRecord, kind: AcknowledgeKind, why: object) -> None:
        """Fail an acknowledgement. A commit reports only those that end a delivery."""
        location = f"{record.topic}-{record.partition} at {record.offset}"
        failure = CommitFailed(f"cannot {kind.name.lower()} {location}, which may be delivered again: {why}")
        self.out.fail(result, failure)
        if kind in (AcknowledgeKind.ACCEPT, AcknowledgeKind.RELEASE, AcknowledgeKind.REJECT):
            self.failure = self.failure or failure
        if kind is AcknowledgeKind.ACCEPT and self.on_unaccepted is not None:
            self.on_unaccepted(record)


@mutable
class ShareSessionClient:
    """The client's side of the share session with one broker."""

    node: int
    member_id: str
    cluster: NetworkClient
    sharing: ShareConsumerSettings
    codecs: Codecs
    inbox: ShareInbox
    is_worker: bool
    """If so, a Rafka broker discards no failed records while the group has no dead-letter topic."""
    kept_from_delivery: int = 0
    """The group's delivery limit, if the broker keeps failed records in that way. Otherwise 0."""
    takes_returns: bool = False
    """Whether the broker knows the acknowledgements RETURN and RUN_ALONE."""
    incarnation: int = 0
    """The number of sessions with this broker that have ended. The locks of an earlier session are lost."""
    retry_at: MonoNs = MonoNs(0)
    """The earliest time of the next fetch."""
    is_busy: bool = False
    """Whether a request is in flight."""
    is_fetching: bool = False
    is_watching: bool = False
    """Whether the fetch in flight waits for records together with those from the other brokers."""
    is_dry: bool = False
    """Whether its last fetch brought no records."""
    overdue_at: MonoNs = MonoNs(0)
    """From when the request in flight no longer holds up the fetches from other brokers."""
    _epoch: int = OPEN
    _failures: int = 0
    _partitions: dict[tuple[Uuid, int], TopicPartition] = field(factory=dict)
    _queued: deque[QueuedAcknowledgement] = field(factory=deque)
    _sent: list[QueuedAcknowledgement] = field(factory=list)
    _decoded: dict[tuple[Uuid, int], tuple[bytes, list[RecordRow]]] = field(factory=dict)
    """A partly fetched batch of some partitions, and its records."""

    @property
    def is_closed(self) -> bool:
        """Whether the broker has no session that is known here."""
        return self._epoch == OPEN and not self.is_busy

    @property
    def unstarted_kind(self) -> AcknowledgeKind:
        """The acknowledgement for a record that the application has not seen."""
        return AcknowledgeKind.RETURN if self.takes_returns else AcknowledgeKind.RELEASE

    @property
    def only_accepts(self) -> bool:
        """Whether all queued acknowledgements, if any, accept their records."""
        return all(queued.kind is AcknowledgeKind.ACCEPT for queued in self._queued)

    def last_result(self) -> Pending[None] | None:
        """Return the result of the newest unanswered acknowledgement. All others are done before it."""
        waiting = self._queued or self._sent
        return waiting[-1].result if waiting else None

    def acknowledge(self, locked: LockedRecord, kind: AcknowledgeKind) -> Pending[None]:
        """Queue the acknowledgement of a record."""
        key = (locked.topic_id, locked.record.partition)
        offset = locked.record.offset
        self._queued.append(QueuedAcknowledgement(key, offset, offset, kind, locked))
        return self._queued[-1].result

    def send_acknowledgements(self, now: Now) -> None:
        """Send the queued acknowledgements. Renewals go apart, since a group or broker may refuse them."""
        if self._queued and not self.is_busy:
            renews = self._queued[0].kind is AcknowledgeKind.RENEW
            while self._queued and (self._queued[0].kind is AcknowledgeKind.RENEW) == renews:
                self._sent.append(self._queued.popleft())
            self._send(self._acknowledge_request(renews=renews), now)

    def close(self, now: Now) -> None:
        """End the session once it is idle. The broker releases the records that are still locked."""
        if self._epoch != OPEN and not self.is_busy:
            self._epoch = CLOSE
            self._send(self._acknowledge_request(renews=False), now)

    def fetch(
        self, partitions: Mapping[tuple[Uuid, int], TopicPartition], count: int, wait_ms: int, now: Now
    ) -> None:
        """Ask for about `count` records of these partitions, if the session is idle.

        The request carries the queued acknowledgements. If it cannot, `send_acknowledgements` must come first.
        """
        if self.is_busy or now.mono < self.retry_at:
            return
        # A fetch that renews locks cannot acquire records, and one that names a partition adds it to the session.
        # One that returns a job would get it back before any other worker.
        if any(queued.kind in _NOT_IN_A_FETCH or queued.key not in partitions for queued in self._queued):
            return
        self._sent, self._queued = list(self._queued), deque()
        batches = _acknowledgement_batches(self._sent)
        if partitions == self._partitions:
            named, removed = grouped(batches), {}
        else:
            named = grouped(key for key in partitions if key not in self._partitions or key in batches)
            removed = grouped(key for key in self._partitions if key not in partitions)
            self._partitions = dict(partitions)
        request = ShareFetchRequest(
            group_id=self.sharing.group_id,
            member_id=self.member_id,
            share_session_epoch=self._epoch,
            max_wait_ms=wait_ms,
            min_bytes=self.sharing.fetch_min_bytes,
            max_bytes=self.sharing.fetch_max_bytes,
            max_records=count,
            batch_size=count,
            share_acquire_mode=ACQUIRE_MODES.index(self.sharing.share_acquire_mode),
            wants_all_committed=self._epoch == OPEN,
            is_worker=self._epoch == OPEN and self.is_worker,
            topics=[
                FetchTopic(
                    topic_id=key, partitions=[_fetch_partition(n, batches.get((key, n), ())) for n in indexes]
                )
                for key, indexes in named.items()
            ],
            forgotten_topics_data=[ForgottenTopic(topic_id=key, partitions=removed[key]) for key in removed],
        )
        self.is_fetching = self.is_dry = True
        self._send(request, now)

    def is_available(self, now: Now) -> bool:
        """Return whether the session can fetch now or soon."""
        return self.retry_at <= now.mono and (not self.is_busy or now.mono < self.overdue_at)

    def end(self, why: object) -> None:
        """Forget the session and its locks. The next fetch opens a new one."""
        for acknowledgement in (*self._sent, *self._queued):
            self._settle(acknowledgement, why)
        self._sent = []
        self._queued = deque()
        self._partitions = {}
        self._epoch = OPEN
        self.incarnation += 1

    def _acknowledge_request(self, *, renews: bool) -> ShareAcknowledgeRequest:
        return ShareAcknowledgeRequest(
            group_id=self.sharing.group_id,
            member_id=self.member_id,
            share_session_epoch=self._epoch,
            is_renew_ack=renews,
            topics=acknowledged_topics(self._sent),
        )

    def _send(self, request: Message, now: Now) -> None:
        self.is_busy = True
        self.overdue_at = MonoNs(now.mono + (self.sharing.fetch_max_wait_ms + PATIENCE_MS) * MS)
        timeout_ms = self.cluster.settings.request_timeout_ms + self.sharing.fetch_max_wait_ms
        self.cluster.ask(request, self, now, node=self.node, lane=FETCH_LANE, timeout_ms=timeout_ms)

    # ---- responses -----------------------------------------------------------------------------------

    def answered(self, call: InFlightRequest, now: Now) -> None:
        """Handle a response, or its loss."""
        self.is_busy = self.is_fetching = self.is_watching = False
        answer = call.answer
        if self._epoch == CLOSE:
            self.end("the session was closed")
        elif isinstance(call.error, Unsupported) and self._sent:
            # The broker is older than Kafka 4.2 and cannot renew locks. Nothing was sent, so the session goes on.
            while self._sent:
                self._settle(self._sent.pop(), call.error)
        elif isinstance(answer, ShareFetchResponse | ShareAcknowledgeResponse):
            # The next epoch, which wraps around from EPOCH_MAX to 1.
            self._epoch = self._epoch % EPOCH_MAX + 1
            expires = MonoNs(now.mono + answer.acquisition_lock_timeout_ms * MS)
            if answer.error_code:
                error = BrokerError(answer.error_code, f"node {self.node}", answer.error_message)
                self.end(error)
                self._back_off([error], now)
                return
            if self._sent:
                self._acknowledged(answer, expires)
            if isinstance(answer, ShareFetchResponse):
                self._fetched(answer, expires, now)
        else:
            assert call.error is not None
            self.end(call.error)
            self._back_off([call.error], now)

    def _back_off(self, errors: list[ClientError], now: Now) -> None:
        self._failures += 1
        for error in errors:
            self.cluster.note_retry(error, self._failures)
        self.retry_at = MonoNs(now.mono + self.cluster.backoff_ns(self._failures))
        self.cluster.refresh()
        self.inbox.error = next((error for error in errors if not is_retriable(error)), self.inbox.error)

    def _acknowledged(self, answer: ShareFetchResponse | ShareAcknowledgeResponse, expires: MonoNs) -> None:
        problems: dict[tuple[bytes, int], BrokerError | None] = {}
        for topic in answer.responses:
            for result in topic.partitions:
                code, message = result.error_code, result.error_message
                if isinstance(result, PartitionData):
                    code, message = result.acknowledge_error_code, result.acknowledge_error_message
                error = BrokerError(code, f"node {self.node}", message) if code else None
                problems[bytes(topic.topic_id), result.partition_index] = error
        sent, self._sent = self._sent, []
        for acknowledgement in sent:
            problem = problems.get(acknowledgement.key, "the response leaves out this partition")
            is_renewed = problem is None and acknowledgement.kind is AcknowledgeKind.RENEW
            if is_renewed and acknowledgement.locked is not None:
                acknowledgement.locked.expires = expires
            self._settle(acknowledgement, problem)

    def _settle(self, acknowledgement: QueuedAcknowledgement, problem: object) -> None:
        """Complete an acknowledgement. `problem` is the reason why it has failed, or None."""
        if problem is None or acknowledgement.locked is None:
            self.inbox.out.settle(acknowledgement.result, None)
        else:
            self.inbox.fail(
                acknowledgement.result, acknowledgement.locked.record, acknowledgement.kind, problem
            )

    def _fetched(self, answer: ShareFetchResponse, expires: MonoNs, now: Now) -> None:
        self.kept_from_delivery, self.takes_returns = answer.kept_from_delivery, answer.takes_returns
        errors: list[ClientError] = []
        for topic in answer.responses:
            for data in topic.partitions:
                key = Uuid(bytes(topic.topic_id)), data.partition_index
                if key not in self._partitions:
                    continue
                if data.deleted_end:
                    deleted = range(data.deleted_start, data.deleted_end)
                    self.inbox.deleted.append((self._partitions[key], deleted))
                if data.error_code:
                    errors.append(
                        BrokerError(data.error_code, str(self._partitions[key]), data.error_message)
                    )
                elif data.acquired_records:
                    self._failures = 0
                    self.is_dry = False
                    self._take(key, data, expires)
        if errors:
            self._back_off(errors, now)
        else:
            self._failures = 0

    def _take(self, key: tuple[Uuid, int], data: PartitionData, expires: MonoNs) -> None:
        """Buffer the acquired records. The batches also hold records that other members have.

        Every acquired offset needs an acknowledgement. One without a record, as after compaction, is reported as a GAP.
        """
        topic_id, _ = key
        partition = self._partitions[key]
        start = min(acquired.first_offset for acquired in data.acquired_records)
        stop = max(acquired.last_offset for acquired in data.acquired_records) + 1
        rows: list[RecordRow] = []
        end = start
        try:
            for batch in batches_in(data.records, start):
                rows += self._rows_of(key, batch, range(start, stop))
                end = max(end, batch.header.last_offset + 1)
        except CorruptRecord as error:
            if end == start:  # otherwise the next fetch begins at the damage
                self.inbox.error = ClientError(f"{partition} at {start}: {error}")
        for acquired in data.acquired_records:
            first = acquired.first_offset
            last = acquired.last_offset
            for record_key, value, headers, timestamp, offset in _within(rows, range(first, last + 1)):
                self._skip(key, first, offset - 1, AcknowledgeKind.GAP)
                first = offset + 1
                record = ShareRecord(
                    *partition, offset, timestamp or 0, record_key, value, headers, acquired.delivery_count
                )
                self.inbox.records.append(
                    LockedRecord(record, topic_id, self, self.incarnation, expires, acquired.is_suspect)
                )
            self._skip(key, first, min(last, end - 1), AcknowledgeKind.GAP)
            # The offsets from `end` on could not be read. They may hold records, so they are released.
            self._skip(key, max(first, end), last, AcknowledgeKind.RELEASE)

    def _rows_of(self, key: tuple[Uuid, int], batch: FetchedBatch, offsets: range) -> list[RecordRow]:
        """Decode some records of a batch. Raises CorruptRecord.

        A worker that fetches a few records at a time is sent their whole batch again and again. The records of a
        batch that goes on after `offsets` are therefore kept for the next fetch.
        """
        if batch.is_hidden:
            return []
        encoded, rows = self._decoded.pop(key, (b"", []))
        if encoded != (received := bytes(batch.data)):
            rows = rows_of(batch.data, self.codecs)
        if offsets.stop <= batch.header.last_offset:
            self._decoded[key] = received, rows
            if len(self._decoded) > DECODED_BATCHES_MAX:
                del self._decoded[next(iter(self._decoded))]
        return _within(rows, offsets)

    def _skip(self, key: tuple[Uuid, int], first: int, last: int, kind: AcknowledgeKind) -> None:
        """Queue the acknowledgement of offsets that the application never sees, unless the range is empty."""
        if first <= last:
            self._queued.append(QueuedAcknowledgement(key, first, last, kind))


def _within(rows: list[RecordRow], offsets: range) -> list[RecordRow]:
    return rows[bisect_left(rows, offsets.start, key=_OFFSET) : bisect_left(rows, offsets.stop, key=_OFFSET)]


def _acknowledgement_batches(
    acknowledgements: Iterable[QueuedAcknowledgement],
) -> dict[tuple[Uuid, int], list[AcknowledgementBatch]]:
    ranges: dict[tuple[Uuid, int], list[AcknowledgementBatch]] = {}
    for acknowledgement in sorted(acknowledgements, key=lambda acknowledgement: acknowledgement.first):
        batches = ranges.setdefault(acknowledgement.key, [])
        kinds = [int(acknowledgement.kind)]
        if (
            batches
            and batches[-1].acknowledge_types == kinds
            and acknowledgement.first <= batches[-1].last_offset + 1
        ):
            batches[-1].last_offset = max(acknowledgement.last, batches[-1].last_offset)
        else:
            batches.append(
                AcknowledgementBatch(
                    first_offset=acknowledgement.first,
                    last_offset=acknowledgement.last,
                    acknowledge_types=kinds,
                )
            )
    return ranges


def _fetch_partition(index: int, batches: Iterable[AcknowledgementBatch]) -> FetchPartition:
    acknowledged = [
        share_fetch_request.AcknowledgementBatch(
            first_offset=batch.first_offset,
            last_offset=batch.last_offset,
            acknowledge_types=batch.acknowledge_types,
        )
        for batch in batches
    ]
    return FetchPartition(partition_index=index, acknowledgement_batches=acknowledged)


def acknowledged_topics(acknowledgements: Iterable[QueuedAcknowledgement]) -> list[AcknowledgeTopic]:
    """Return acknowledgements as a broker requires them: ascending, with adjacent ones of a kind in one range."""
    ranges = _acknowledgement_batches(acknowledgements)
    return [
        AcknowledgeTopic(
            topic_id=key,
            partitions=[
                AcknowledgePartition(partition_index=n, acknowledgement_batches=ranges[key, n])
                for n in indexes
            ],
        )
        for key, indexes in grouped(ranges).items()
    ]
