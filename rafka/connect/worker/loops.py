"""The worker's main loops: for a source, for a sink, and for a copy between topics.

Each loop runs until its connector ends, is stopped or fails. After a retriable failure, `runner.py` calls it again.
A *mark* is a stored notice that the pipeline's result may no longer equal its input (`task_run.py`).
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from operator import attrgetter
from typing import NoReturn

import attrs

from rafka.client.offsets import TopicPartition
from rafka.connect.batches import NeedsWholeBatch, PartwiseSink, SinkBatch
from rafka.connect.column_loops import size_of
from rafka.connect.connector import SinkConnector
from rafka.connect.errors import FatalError, RejectedRecord, RetriableError
from rafka.connect.positions import SinkOffset
from rafka.connect.records import ConnectRecord, EncodedRecord, RecordOrigin
from rafka.connect.runs import BatchRuns, Rejections, without
from rafka.connect.worker.encoding import encode_batch
from rafka.connect.worker.other_writers import OtherWriters
from rafka.connect.worker.policy import closed_afterwards, connecting
from rafka.connect.worker.ports import SinkInput, SourceOutput
from rafka.connect.worker.source_instance import SourceInstance
from rafka.connect.worker.task import RunTransform
from rafka.connect.worker.task_run import TaskRun

POLL_S = 0.2
DESTINATION_EVERY_S = 10.0
COPY_RECORDS, COPY_BYTES = 10_000, 8 << 20
PART_RECORDS = 2000
"""So many decoded records fit into a processor's cache."""
CIRCLE = "the pipeline would write to a topic that it reads: name another topic"


def run_source(run: TaskRun, output: SourceOutput) -> None:
    """Copy a source's records to topics, until the source ends or is stopped."""
    while _run_source_instance(run, output):
        pass


def _run_source_instance(run: TaskRun, output: SourceOutput) -> bool:
    """Run one instance of a source, and return whether another must follow."""
    source = SourceInstance(run, output)
    with source.opened():
        while not run.context.stopping.is_set():
            if (batch := source.poll(POLL_S)) is not None:
                encoded = source.transform(batch)
                source.commit(batch, encoded)
                source.acknowledge(batch)
                if batch.is_last:
                    output.check_written()
                    return False
            source.mark_cut()
            if source.must_be_replaced():
                return True
            source.check_if_due()
    return False


class _Gathering:
    """Collects polled records into batches for a sink, and writes each batch when it is full or old enough."""

    def __init__(self, run: TaskRun, topics: SinkInput) -> None:
        self._run = run
        self._topics = topics
        self._decode = run.task.decoder()
        self._polled: list[RecordOrigin] = []
        self._size_bytes = 0
        """The size of `_polled`. It is not measured for a sink that writes after every poll."""
        self._assignments = 0
        """A count of the assignments, by which `_stay_in_group` notices a rebalance."""
        self._due = 0.0
        """The time at which `_polled` is written even if the batch is not full."""
        self._check_due = time.monotonic() + DESTINATION_EVERY_S
        self._task = run.task
        other_writers = OtherWriters(run.task, run.context.cluster)
        self.context = attrs.evolve(
            run.new_context(),
            on_wait=self._stay_in_group,
            on_divergence=self._mark,
            is_in_use=topics.is_in_use,
            on_shared_deletion=other_writers.check_table if run.task.has_deleting_filter else None,
            last_rebuild_ms=lambda: run.guard.rebuilt_ms,
        )
        self.sink: SinkConnector = run.task.instantiate(self.context)

    def reassigned(
        self, partitions: Sequence[TopicPartition]
    ) -> Mapping[TopicPartition, SinkOffset | int] | None:
        """Forget what was polled, since every partition begins again at its stored offset."""
        self._polled = []
        self._size_bytes = 0
        self._assignments += 1
        with connecting():
            stored = self.sink.stored_offsets(partitions)
        self.context.ledger.note_assignment(stored or {})
        return stored

    def _mark(self, cause: str) -> None:
        """Store a mark at once, since the sink is about to commit its own offsets past the cause."""
        self._run.guard.add_recurring(self._task.scrub(cause))
        self._topics.store_marks()

    def _stay_in_group(self, reason: str) -> None:
        """Keep the group membership alive while a write waits. Raises RetriableError after a rebalance."""
        if self._run.progress.state != "waiting":
            self.context.log(f"{reason}; waiting")
        self._run.note_wait(reason)
        assignments = self._assignments
        self._topics.poll(0, 0, 0)
        if self._assignments != assignments:
            raise RetriableError("the partitions have moved")

    def poll(self) -> bool:
        """Read once, and write the batch if it is due. Return whether there were records."""
        sink = self.sink
        if time.monotonic() >= self._check_due:
            with connecting():
                sink.check_destination()
            self._check_due = time.monotonic() + DESTINATION_EVERY_S
        wait_s = min(POLL_S, max(0.0, self._due - time.monotonic())) if self._polled else POLL_S
        room = max(1, sink.batch_records - len(self._polled)), max(1, sink.batch_bytes - self._size_bytes)
        polled = self._topics.poll(wait_s, *room)
        if not self._polled:
            self._due = time.monotonic() + sink.batch_s
        self._polled += polled
        if sink.batch_s:
            self._size_bytes += size_of(polled)
        is_full = len(self._polled) >= sink.batch_records or self._size_bytes >= sink.batch_bytes
        if is_full or time.monotonic() >= self._due:
            self.write()
        return bool(polled)

    def write(self) -> None:
        """Write what was polled."""
        polled = self._polled
        self._polled = []
        self._size_bytes = 0
        if not polled:
            self._run.count()
        # After an unexplained failure, the policy splits the batch to find the record that causes it.
        for part in self._run.policy.parts(polled):
            self._write(part)

    def _runs_of(self, polled: list[RecordOrigin], letters: list[EncodedRecord]) -> BatchRuns:
        """Decode and transform records, and add those that are rejected to `letters`."""
        rejected: Rejections = {}
        runs = self._decode.runs(polled, rejected)
        reasons: dict[int, str | RejectedRecord] = {}
        # Culprits are the records that have broken the connection at every attempt.
        if culprits := self._run.policy.culprits:
            for number, consumed in enumerate(polled):
                if reason := culprits.get((consumed.topic, consumed.partition, consumed.offset)):
                    reasons[number] = reason
            runs = without(runs, reasons)
        runs, _ = self._task.transformed_runs(runs, rejected)
        for number, cause in sorted({**rejected, **reasons}.items()):
            letters.append(self._task.dead_letter(polled[number], cause))
        return BatchRuns(runs)

    def _write(self, polled: list[RecordOrigin]) -> None:
        """Store the dead letters, then the records, then the group's offsets."""
        offsets = _covered(polled)
        counts = None
        with suppress(NeedsWholeBatch):
            counts = self._write_parts(polled, offsets), 0
        written, rejected = counts or self._write_whole(polled, offsets)
        self.context.ledger.note_write()
        self._topics.commit({partition: covered.stop for partition, covered in offsets.items()})
        self._run.count(len(polled), written, rejected)

    def _write_parts(self, polled: list[RecordOrigin], offsets: Mapping[TopicPartition, range]) -> int:
        """Return the number of records written. Raises NeedsWholeBatch."""
        if (
            len(polled) <= PART_RECORDS
            or not isinstance(self.sink, PartwiseSink)
            or self._run.policy.culprits
        ):
            raise NeedsWholeBatch
        if not all(isinstance(transform, RunTransform) for transform in self._task.transforms):
            raise NeedsWholeBatch  # another transform may have side effects, so it must not see a record twice
        counts = []

        def parts() -> Iterator[SinkBatch]:
            for start in range(0, len(polled), PART_RECORDS):
                rejected: Rejections = {}
                runs = self._decode.runs(polled[start : start + PART_RECORDS], rejected)
                records = BatchRuns(self._task.transformed_runs(runs, rejected).runs)
                if rejected:
                    raise NeedsWholeBatch
                counts.append(len(records))
                yield SinkBatch(records, {}, _ask_for_whole_batch)

        self.sink.write_parts(parts(), offsets)
        return sum(counts)

    def _write_whole(
        self, polled: list[RecordOrigin], offsets: Mapping[TopicPartition, range]
    ) -> tuple[int, int]:
        """Return the numbers of records written and rejected."""
        task = self._run.task
        topics = self._topics
        letters: list[EncodedRecord] = []
        records = self._runs_of(polled, letters)
        unreadable = len(letters)

        def reject(record: ConnectRecord, reason: str) -> None:
            # The sink has seen the record only after the transforms.
            cause = reason if task.decrypts else RejectedRecord.plain(reason)
            letters.append(task.dead_letter(record, cause))
            topics.set_aside(letters[-1:])

        if letters:
            topics.set_aside(letters)
        self.sink.write(SinkBatch(records, offsets, reject))
        rejected_by_sink = len(letters) - unreadable
        filtered = sum(len(run) for run in records.runs if run.first().dropped_row is not None)
        return max(0, len(records) - rejected_by_sink - filtered), len(letters)

    @property
    def waiting(self) -> int:
        return len(self._polled)


def _ask_for_whole_batch(_record: ConnectRecord, _reason: str) -> NoReturn:
    raise NeedsWholeBatch


def _covered(polled: list[RecordOrigin]) -> dict[TopicPartition, range]:
    """Return the range of offsets that polled records span in each partition."""
    ranges: dict[TopicPartition, range] = {}
    for key, run in groupby(polled, attrgetter("topic", "partition")):
        partition, records = TopicPartition(*key), list(run)
        ranges[partition] = range(
            ranges[partition].start if partition in ranges else records[0].offset, records[-1].offset + 1
        )
    return ranges


def run_sink(run: TaskRun, topics: SinkInput) -> None:
    """Gather and write batches, until the sink is stopped or has drained its topics."""
    gathering = _Gathering(run, topics)
    with closed_afterwards(gathering.sink):
        with connecting():
            gathering.sink.open()
        only_appends = getattr(gathering.sink, "only_appends", lambda: False)
        topics.join(gathering.reassigned, gathering.context, only_appends)
        while not run.context.stopping.is_set():
            has_read = gathering.poll()
            if is_drained(run, topics, gathering.waiting, has_read=has_read):
                break
        gathering.write()
        topics.commit_skipped()


def run_copy(run: TaskRun, topics: SinkInput) -> None:
    """Copy from topics to topics, each batch in one transaction with its offsets."""
    task = run.task
    assert task.reads is not None
    decode = task.decoder()
    encode = task.encoder()
    other_writers = OtherWriters(task, run.context.cluster)

    topics.join(lambda _: None, run.new_context())
    while not run.context.stopping.is_set():
        polled = topics.poll(POLL_S, COPY_RECORDS, COPY_BYTES)
        rejected: Rejections = {}
        runs, _ = encode_batch(task, encode, decode.runs(polled, rejected), rejected)
        outputs = {encoded.topic for encoded in runs}
        if not outputs.isdisjoint(task.reads.topic):
            raise FatalError(CIRCLE)
        dead_letters = [task.dead_letter(polled[number], error) for number, error in sorted(rejected.items())]
        if polled:
            other_writers.check_topics(runs)
            topics.forward(runs, dead_letters)
            run.note_outputs(outputs)
        run.count(len(polled), sum(map(len, runs)), len(dead_letters))
        if is_drained(run, topics, 0, has_read=bool(polled)):
            return
    topics.commit_skipped()


def is_drained(run: TaskRun, topics: SinkInput, waiting: int, *, has_read: bool) -> bool:
    """Measure the lag when that is due; return whether the task should end.

    `waiting` is the number of records that were polled but not yet written.
    """
    run.progress.turns += 1
    may_end = run.draining.is_set() and not has_read
    if not (may_end or run.is_lag_due()) or (lag := topics.lag()) is None:
        return False
    if not waiting:
        topics.commit_skipped()
    run.progress.lag = {"records": lag + waiting}
    if not may_end or lag:
        return False
    if not topics.awaits_other_instances():
        return True
    if not run.awaits_others:
        run.awaits_others = True
        run.context.log("waiting for other instances to read their partitions, or to lose them after 45 s")
    return False
