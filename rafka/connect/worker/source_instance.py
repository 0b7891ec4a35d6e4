"""One instance of a source, with the steps that `loops.run_source` takes for each batch.

Rebuilds (`rebuilds.py`) and the generations of rows (`generations.py`) are attached to those steps here.
"""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import NamedTuple

import attrs

from rafka.client.cuts import CaptureState
from rafka.common.formats.table_header import table_header
from rafka.connect.batches import SourceBatch
from rafka.connect.connector import ConnectorContext, SourceConnector
from rafka.connect.errors import RejectedRecord
from rafka.connect.pipeline.old_rows import TableTransforms, filter_settings
from rafka.connect.pipeline.record_names import check_only_with_tables
from rafka.connect.records import ConnectRecord, EncodedRecord
from rafka.connect.results.table_source import TableSource
from rafka.connect.runs import ConnectRun, Rejections, runs_of_encoded
from rafka.connect.worker.cuts import TransactionalSource, state_of
from rafka.connect.worker.earlier_rows import SnapshotTombstones
from rafka.connect.worker.encoding import encode_batch
from rafka.connect.worker.generations import RowGenerations
from rafka.connect.worker.other_writers import OtherWriters
from rafka.connect.worker.policy import closed_afterwards, connecting
from rafka.connect.worker.ports import SourceOutput
from rafka.connect.worker.rebuilds import SourceRebuild
from rafka.connect.worker.task import WITHHELD
from rafka.connect.worker.task_run import TaskRun


class EncodedBatch(NamedTuple):
    """What a source's batch has become."""

    runs: list[ConnectRun]
    dead_letters: list[EncodedRecord]


class SourceInstance:
    """A source and its output. Making one fences the pipeline's earlier workers."""

    def __init__(self, run: TaskRun, output: SourceOutput) -> None:
        self._run = run
        self._task = task = run.task
        self._output = output
        self._encode = task.encoder()
        self._encode.topic_bytes_max = output.record_bytes_max
        positions = output.take_over()
        self._committed_positions = dict(positions)
        self._generations = RowGenerations(task, run.new_context(), positions, output, run.guard)
        self._source: SourceConnector = task.instantiate(self._source_context())
        self._capture = self._source if isinstance(self._source, TransactionalSource) else None
        self._rebuild = SourceRebuild(self._source, positions)
        self._generations.is_rebuild = self._rebuild.is_active
        filters_rows = (
            task.has_rows and not task.is_linked and bool(filter_settings(task.transforms) - {"keep"})
        )
        self._first_snapshot = SnapshotTombstones(
            output, is_active=filters_rows and not positions and not self._rebuild.is_active
        )
        self._other_writers = OtherWriters(task, run.context.cluster)

    def _source_context(self) -> ConnectorContext:
        # A database source passes a gap only if a snapshot repairs it or its settings accept it, so it needs no mark.
        # Only those sources have the setting `accepted_gaps`.
        handles_gaps = hasattr(self._task.settings, "accepted_gaps")
        return attrs.evolve(
            self._run.new_context(),
            on_first_snapshot=self._generations.begin_first_snapshot,
            on_divergence=(lambda _: None) if handles_gaps else self._stop_at_gap,
        )

    def _stop_at_gap(self, cause: str) -> None:
        """Stop the source before it commits. The next start finds the same gap, even if it has grown by then."""
        positions = self._committed_positions
        facts = json.dumps(positions, sort_keys=True, default=str) if positions else None
        self._run.guard.add_unread(self._task.scrub(cause), facts, is_identified=True)

    @contextmanager
    def opened(self) -> Iterator[None]:
        """Keep the source open for the time of the block, after finishing any sweep that was interrupted."""
        with closed_afterwards(self._source), closing(self._rebuild):
            with connecting():
                self._rebuild.open()
                check_only_with_tables(self._task, self._source)
                self._generations.read_tables = self._rebuild.read_tables()
                if self._task.keeps_table and isinstance(self._source, TableSource):
                    TableTransforms(self._task).check_tables(self._source)
            self._sweep()
            yield

    def poll(self, timeout_s: float) -> SourceBatch | None:
        """Return the source's next batch, or None if it has caught up."""
        self._declare_tables()
        batch = self._rebuild.poll(timeout_s)
        if batch is None:
            if self._run.progress.read:
                self._first_snapshot.is_active = False
            self._run.count()
        return batch

    def transform(self, batch: SourceBatch) -> EncodedBatch:
        """Apply the transforms, and encode their results. Raises FatalError for a record that cannot be set aside."""
        dead_letters = [self._dead_letter(record, reason) for record, reason in batch.rejected]
        inputs = batch.runs()
        rejected: Rejections = {}
        encoded = encode_batch(self._task, self._encode, inputs.runs, rejected)
        for number, error in sorted(rejected.items()):
            record = inputs.by_number[number]
            dead_letters.append(self._dead_letter(record, error))
            self._source.note_rejection(batch, record, self._task.scrub(str(error)))
        encoded = self._first_snapshot.needed(inputs, encoded)
        runs = self._generations.marked(inputs.runs, encoded) if self._source.marks_rows() else encoded.runs
        return EncodedBatch(runs, dead_letters)

    def commit(self, batch: SourceBatch, encoded: EncodedBatch) -> None:
        """Store a batch's records, dead letters and positions in one transaction."""
        runs, dead_letters = encoded
        self._other_writers.check_topics(runs)
        self._generations.check_first_snapshots(self._run.progress.topics)
        self._generations.follow(batch)
        moved = {**batch.positions, **self._generations.changed_positions()}
        if runs or dead_letters or moved:
            letter_runs = runs_of_encoded(dead_letters, after=runs)
            self._output.commit([*runs, *letter_runs], moved, self._state_after(batch))
            for stream, position in moved.items():
                if position is None:
                    self._committed_positions.pop(stream, None)
                else:
                    self._committed_positions[stream] = position
        self._run.note_outputs({written.topic for written in runs} | batch.written_topics)
        self._run.count(
            read=batch.record_count + len(batch.rejected) + batch.written,
            written=sum(map(len, runs)) + batch.written,
            rejected=len(dead_letters),
        )

    def acknowledge(self, batch: SourceBatch) -> None:
        """Tell the source that a batch is committed, and delete the rows that it has reported as gone."""
        self._source.acknowledge(batch)
        self._sweep()

    def mark_cut(self) -> None:
        """Tell the readers of a capture's topics if these now end with a whole transaction."""
        if self._capture:
            self._output.mark_cut(state_of(self._capture))

    def must_be_replaced(self) -> bool:
        """Whether a new instance must take over, because a rebuild begins or has ended."""
        return self._rebuild.needs_new_instance()

    def check_if_due(self) -> None:
        """Now and then, measure the lag and check that no output is lost."""
        if self._run.is_lag_due() or self._run.guard.has_news:
            self._run.progress.lag = dict(self._source.lag())
            self._run.note_outputs(self._output.check_written())

    def _state_after(self, batch: SourceBatch) -> CaptureState | None:
        if self._capture is None:
            return None
        # A sweep, as for a TRUNCATE, belongs to the last transaction.
        return CaptureState.INSIDE if batch.swept_tables else state_of(self._capture)

    def _dead_letter(self, record: ConnectRecord, reason: str | RejectedRecord) -> EncodedRecord:
        task = self._task
        if task.dead_letters is None and self._source.counts_deliveries:
            # The server will drop this message after some redeliveries, so save a copy before the pipeline stops.
            keeper = attrs.evolve(task, dead_letters=f"connect-{task.pipeline}-rejected")
            self._output.commit(runs_of_encoded([keeper.dead_letter(record, reason)]), {})
            note = f"; a copy is in the topic {keeper.dead_letters}"
            reason = RejectedRecord(f"{reason}{note}", without_data=WITHHELD + note)
        self._generations.spare(record)
        return task.dead_letter(record, reason)

    def _declare_tables(self) -> None:
        """Create the topics of the source's new tables, and store their columns, before they have any rows."""
        task = self._task
        # Only real rows can show what transforms make of their columns and their topic.
        if task.transforms or task.is_linked or task.writes is None or task.writes.registry:
            return
        tables = {}
        for row in self._source.take_blank_rows():
            with suppress(RejectedRecord):
                encoded = self._encode(row)
                if header := table_header(encoded.headers):
                    tables[encoded.topic] = attrs.evolve(header, key=tuple(row.key))
        self._output.declare_tables(tables)

    def _sweep(self) -> None:
        self._generations.sweep(lambda tombstones: self._run.count(written=tombstones))
