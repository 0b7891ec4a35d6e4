"""The worker's main loops: for a source, for a sink, and for a copy between topics.

Each loop runs one "life" of a connector: from `open` until the connector ends, is stopped, or anything fails. After
a retriable failure, `runner.py` starts another life with a new instance. A "turn" is one pass through a loop.

A *gap* is a report that records may be lost or repeated. It usually *marks* the pipeline as diverged, which says that
its result may no longer equal its input. The run's `guard` stores that mark in the cluster, and says whether the task
must stop. "Marking rows" is unrelated: see `generations.py`.
"""

import json
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from itertools import groupby
from operator import attrgetter

import attrs

from rafka.client.continuity.guard import ContinuityGuard
from rafka.client.cuts import CaptureState
from rafka.client.offsets import TopicPartition
from rafka.client.reports.lineage.divergence import DivergenceKind
from rafka.connect.batches import SinkBatch, SourceBatch
from rafka.connect.connector import ConnectorContext, SinkConnector, SourceConnector
from rafka.connect.errors import FatalError, RejectedRecord, RetriableError
from rafka.connect.pipeline.old_rows import TableTransforms, filter_settings
from rafka.connect.positions import OffsetLedger, SinkOffset
from rafka.connect.records import ConnectRecord, EncodedRecord, RecordOrigin, SourcePositions
from rafka.connect.results.table_source import TableSource
from rafka.connect.runs import BatchRuns, Rejections, without
from rafka.connect.worker.cuts import TransactionalSource, state_of
from rafka.connect.worker.earlier_rows import SnapshotTombstones
from rafka.connect.worker.encoding import encode_batch
from rafka.connect.worker.generations import RowGenerations
from rafka.connect.worker.other_writers import OtherWriters
from rafka.connect.worker.policy import FailurePolicy, closed_afterwards, connecting
from rafka.connect.worker.ports import SinkInput, SourceOutput, size_of
from rafka.connect.worker.rebuilds import SourceRebuild
from rafka.connect.worker.task import WITHHELD, ConnectTask, TaskProgress
from rafka.formats.table_header import table_header

POLL_S = 0.2
LAG_EVERY_S = 2.0
DESTINATION_EVERY_S = 10.0
COPY_RECORDS, COPY_BYTES = 10_000, 8 << 20
CIRCLE = "the pipeline would write to a topic that it reads: name another topic"
STEADY_TURNS = 50
"""A life with more turns than this counts as progress, even if it found no records."""
OUTPUTS_MAX = 500
"""More topics than this would not fit into a lineage record."""
REJECTIONS_MIN = 5
"""With this many dead letters in a row, a task's state is "rejecting"."""


@attrs.define
class TaskRun:
    """The state of a running task that is kept from one life of its connector to the next."""

    task: ConnectTask
    context: ConnectorContext
    progress: TaskProgress = attrs.field(factory=TaskProgress)
    draining: threading.Event = attrs.field(factory=threading.Event)
    """Set to make a task that reads topics end when it has reached their end."""
    turns: int = 0
    """The batches that were committed, and the polls that found nothing."""
    policy: FailurePolicy = attrs.field(factory=FailurePolicy, kw_only=True)
    awaits_others: bool = attrs.field(default=False, kw_only=True)
    """Whether the task has said that it waits for other instances before it ends."""
    _lag_due: float = 0.0
    _rejections: int = 0
    """How many records in a row have been rejected, with nothing written in between."""
    guard: ContinuityGuard = attrs.field(init=False)
    """Keeps the findings of a life that has failed before it could store them."""

    def __attrs_post_init__(self) -> None:
        group_id = f"connect-{self.task.pipeline}"
        topics = self.task.reads.topic if self.task.reads else [f"{group_id}-offsets"]
        self.guard = ContinuityGuard(
            group_id,
            topics,
            self.context.log,
            lambda: time.time_ns() // 1_000_000,
            # A capture that stopped for its topic's or its sink's loss would fill its database's disk.
            skips_gaps=self.task.skips_gaps or hasattr(self.task.settings, "accepted_gaps"),
        )

    def attempt(self, life: Callable[[], None]) -> float | None:
        """Run one life. Return the pause before the next, or None if it has ended well. Raises FatalError."""
        progress = self.progress
        read = self.progress.read
        turns = self.turns
        try:
            life()
        except RetriableError as error:
            if progress.read > read or self.turns > turns + STEADY_TURNS:
                self.policy.note_progress()
            self.note_wait(str(error))
            return self.policy.pause_after(error)
        return None

    def new_context(self) -> ConnectorContext:
        """Return the context for one life."""

        def count_gap() -> None:
            self.progress.gaps += 1

        writes = self.task.writes
        return attrs.evolve(
            self.context,
            ledger=OffsetLedger(),
            on_gap=count_gap,
            on_divergence=lambda cause: self.guard.add(DivergenceKind.GAP, self.task.scrub(cause)),
            on_wait=self.note_wait,
            keys_have_schema=writes is not None and writes.key_format in ("avro", "json-schema", "connect"),
        )

    def note_wait(self, reason: str) -> None:
        self.progress.state, self.progress.error = "waiting", self.task.scrub(reason)
        self.progress.retries += 1

    def count(self, read: int = 0, written: int = 0, rejected: int = 0) -> None:
        """Note a turn that has ended well."""
        progress = self.progress
        self.turns += 1
        progress.turns += 1
        progress.is_diverged = self.guard.is_diverged
        if read:
            are_all_rejected = rejected >= read and not written
            self._rejections = self._rejections + read if are_all_rejected else 0
        if self._rejections < REJECTIONS_MIN:
            progress.state = "running"
            progress.error = ""
        else:
            why = f"its last records were all rejected: {self.task.dead_letters} has them, with the reasons"
            progress.state = "rejecting"
            progress.error = why
        progress.read += read
        progress.written += written
        progress.rejected += rejected
        if read:
            progress.last_record_ms = time.time_ns() // 1_000_000

    def note_outputs(self, topics: set[str]) -> None:
        """Note the topics that a batch was written to."""
        known = self.progress.topics
        if len(known) < OUTPUTS_MAX and (new := topics.difference(known)):
            self.progress.topics = (*known, *sorted(new))

    def is_lag_due(self) -> bool:
        """Whether the lag should be measured now."""
        if time.monotonic() < self._lag_due:
            return False
        self._lag_due = time.monotonic() + LAG_EVERY_S
        return True


def _source_context(run: TaskRun, context: ConnectorContext, positions: SourcePositions) -> ConnectorContext:
    """Return a context in which a gap stops the source before it commits. `positions` are the committed ones.

    A database source passes a gap only if a snapshot repairs it or its settings accept it, so it needs no mark. Only
    those sources have the setting `accepted_gaps`.
    """
    task = run.task
    if hasattr(task.settings, "accepted_gaps"):
        return attrs.evolve(context, on_divergence=lambda _: None)

    def stop(cause: str) -> None:
        # The next start finds the gap again from the same positions, even if it has grown by then.
        facts = json.dumps(positions, sort_keys=True, default=str) if positions else None
        run.guard.add_unread(task.scrub(cause), facts, is_identified=True)

    return attrs.evolve(context, on_divergence=stop)


def run_source(run: TaskRun, output: SourceOutput) -> None:
    """Poll, commit and acknowledge, until the source ends or is stopped."""
    while _run_source_instance(run, output):
        pass


def _run_source_instance(run: TaskRun, output: SourceOutput) -> bool:
    """Run one instance of a source. Return whether another must follow, because a rebuild begins or has ended."""
    task = run.task
    encode = task.encoder()
    encode.topic_bytes_max = output.record_bytes_max
    positions = output.take_over()
    committed = dict(positions)
    # A source may mark each row with its table's "generation", which changes when it reads the table anew. A "sweep"
    # then writes tombstones for the rows of earlier generations.
    generations = RowGenerations(run.task, run.new_context(), positions, output, run.guard)
    context = attrs.evolve(run.new_context(), on_first_snapshot=generations.begin_first_snapshot)
    source: SourceConnector = task.instantiate(_source_context(run, context, committed))
    rebuild = SourceRebuild(source, positions)
    generations.is_rebuild = rebuild.is_active
    filters_rows = task.has_rows and not task.is_linked and bool(filter_settings(task.transforms) - {"keep"})
    first_snapshot = SnapshotTombstones(
        output, is_active=filters_rows and not committed and not rebuild.is_active
    )
    other_writers = OtherWriters(task, run.context.cluster)
    capture = source if isinstance(source, TransactionalSource) else None
    # Only real rows can show what transforms make of their columns and their topic.
    declares_tables = not (task.transforms or task.is_linked) and task.writes and not task.writes.registry

    def dead_letter(record: ConnectRecord, reason: str | RejectedRecord) -> EncodedRecord:
        if task.dead_letters is None and source.counts_deliveries:
            # The server will drop this message after some redeliveries, so save a copy before the pipeline stops.
            keeper = attrs.evolve(task, dead_letters=f"connect-{task.pipeline}-rejected")
            output.commit([keeper.dead_letter(record, reason)], {})
            note = f"; a copy is in the topic {keeper.dead_letters}"
            reason = RejectedRecord(f"{reason}{note}", without_data=WITHHELD + note)
        generations.spare(record)
        return task.dead_letter(record, reason)

    def commit(batch: SourceBatch) -> None:
        dead_letters = [dead_letter(record, reason) for record, reason in batch.rejected]
        inputs = batch.runs()
        rejected: Rejections = {}
        encoded = encode_batch(task, encode, inputs.runs, rejected)
        for number, error in sorted(rejected.items()):
            record = inputs.by_number[number]
            dead_letters.append(dead_letter(record, error))
            source.note_rejection(batch, record, task.scrub(str(error)))
        encoded = first_snapshot.needed(inputs, encoded)
        runs = generations.marked(inputs.runs, encoded) if source.marks_rows() else encoded.runs
        other_writers.check_topics(runs)
        generations.check_first_snapshots(run.progress.topics)
        generations.follow(batch)
        moved = {**batch.positions, **generations.changed_positions()}
        if runs or dead_letters or moved:
            state = state_of(capture) if capture else None
            if capture and batch.swept_tables:  # a sweep, as for a TRUNCATE, belongs to the last transaction
                state = CaptureState.INSIDE
            output.commit(dead_letters, moved, state, runs)
            for stream, position in moved.items():
                if position is None:
                    committed.pop(stream, None)
                else:
                    committed[stream] = position
        run.note_outputs({written.topic for written in runs} | batch.written_topics)
        read = len(inputs) + len(batch.rejected) + batch.written
        run.count(read, sum(map(len, runs)) + batch.written, len(dead_letters))

    def declare_tables() -> None:
        tables = {}
        for row in source.take_blank_rows():
            with suppress(RejectedRecord):
                encoded = encode(row)
                if header := table_header(encoded.headers):
                    tables[encoded.topic] = attrs.evolve(header, key=tuple(row.key))
        output.declare_tables(tables)

    def sweep() -> None:
        generations.sweep(lambda tombstones: run.count(written=tombstones))

    with closed_afterwards(source), closing(rebuild):
        with connecting():
            rebuild.open()
            generations.read_tables = rebuild.read_tables()
            if task.keeps_table and isinstance(source, TableSource):
                TableTransforms(task).check_tables(source)
        sweep()
        while not run.context.stopping.is_set():
            if declares_tables:
                declare_tables()
            if (batch := rebuild.poll(POLL_S)) is None:
                first_snapshot.is_active &= not run.progress.read  # the source has caught up
                run.count()
            else:
                commit(batch)
                source.acknowledge(batch)
                sweep()
                if batch.is_last:
                    output.check_written()
                    return False
            if capture:
                output.mark_cut(state_of(capture))
            if rebuild.needs_new_instance():
                return True
            if run.is_lag_due() or run.guard.has_news:
                run.progress.lag = dict(source.lag())
                run.note_outputs(output.check_written())
    return False


class _Gathering:
    """Collects polled records into batches for a sink, and writes each batch when it is full or old enough."""

    def __init__(self, run: TaskRun, topics: SinkInput) -> None:
        self._run = run
        self._topics = topics
        self._decode = run.task.decoder()
        self._polled: list[RecordOrigin] = []
        self._size_bytes = self._assignments = 0
        """The size of `_polled`, and a count of the assignments by which `_stay_in_group` notices a rebalance."""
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
        if (
            culprits := self._run.policy.culprits
        ):  # the records that have broken the connection at every attempt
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
        offsets = _covered(polled)
        self.sink.write(SinkBatch(records, offsets, reject))
        self.context.ledger.note_write()
        topics.commit({partition: covered.stop for partition, covered in offsets.items()})
        rejected_by_sink = len(letters) - unreadable
        filtered = sum(len(run) for run in records.runs if run.first().dropped_row is not None)
        self._run.count(len(polled), max(0, len(records) - rejected_by_sink - filtered), len(letters))

    @property
    def waiting(self) -> int:
        return len(self._polled)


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
        topics.join(gathering.reassigned, gathering.context, getattr(gathering.sink, "only_appends", bool))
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
