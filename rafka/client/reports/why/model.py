"""The parts of a record's report. Their fields are those of `rafka why --json`. Timestamps are milliseconds."""

from collections.abc import Iterator
from contextlib import contextmanager

import attrs

from rafka.client.errors import ClientError
from rafka.client.offsets import TopicPartition
from rafka.core.errors import CorruptRecord


@attrs.frozen
class RecordFacts:
    """A record without its content. A size of None stands for null."""

    timestamp: int
    key_bytes: int | None
    value_bytes: int | None
    headers: int


@attrs.frozen
class BatchFacts:
    """sequence: the record's own; it and the producer are -1 without idempotence."""

    first_offset: int
    last_offset: int
    records: int
    size_bytes: int
    compression: str
    timestamp_type: str
    leader_epoch: int
    producer_id: int
    producer_epoch: int
    sequence: int


@attrs.define
class TransactionFacts:
    """outcome: committed, aborted, open or unknown. is_stable: no transaction before or at the record is open."""

    outcome: str
    is_stable: bool
    transactional_id: str | None = None
    marker_offset: int | None = None
    marker_timestamp: int | None = None


@attrs.frozen
class WriterFacts:
    """The client that produced the record."""

    principal: str
    client_id: str
    host: str
    software: str


@attrs.frozen
class ReplicaFacts:
    """A replica as it is now."""

    broker: int
    is_leader: bool
    is_in_sync: bool


@attrs.frozen
class RecordEvent:
    """kind: a `HistoryKind` in lower case. broker: the follower for `replicated`, otherwise the leader."""

    kind: str
    time_us: int
    broker: int
    acks: int | None = None
    group: str | None = None
    member: str | None = None
    delivery: int | None = None


@attrs.frozen
class GroupProgress:
    """offset: the committed offset, or a share group's start offset."""

    group: str
    type: str
    offset: int
    has_passed: bool


@attrs.frozen
class LetterFacts:
    """One end of a dead letter's link to its record. consumer: the group or connector that gave up."""

    topic: str
    partition: int
    offset: int
    consumer: str
    reason: str
    deliveries: int | None


@attrs.define
class RecordReport:
    """state: stored, marker, compacted, deleted or uncommitted. unknown: a sentence for each gap in the report."""

    topic: str
    partition: int
    offset: int
    state: str = "stored"
    log_start_offset: int = 0
    high_watermark: int = 0
    record: RecordFacts | None = None
    batch: BatchFacts | None = None
    transaction: TransactionFacts | None = None
    writer: WriterFacts | None = None
    replicas: list[ReplicaFacts] = attrs.Factory(list)
    events: list[RecordEvent] = attrs.Factory(list)
    groups: list[GroupProgress] = attrs.Factory(list)
    dead_letter_of: LetterFacts | None = None
    dead_letters: list[LetterFacts] = attrs.Factory(list)
    searched_queues: list[str] = attrs.Factory(list)
    unknown: list[str] = attrs.Factory(list)

    @property
    def place(self) -> TopicPartition:
        """The record's partition."""
        return TopicPartition(self.topic, self.partition)

    @contextmanager
    def optional(self, subject: str) -> Iterator[None]:
        """Turn a failure of the block into a gap in the report."""
        try:
            yield
        except (ClientError, CorruptRecord) as error:
            self.unknown.append(f"{subject}: {str(error).rstrip('.')}.")
