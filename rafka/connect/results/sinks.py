"""The tables of a SQL sink as a derived result.

The sink stores its offsets in the transactions that write its rows. One snapshot of the database therefore shows
exactly which records the tables should reflect, however busy the sink is. A rebuild locks those offsets, as the sink
does, so that the two never write at the same time.

A *derived result* is what `rafka compare` checks against its input, and what `rafka rebuild` corrects. The public
methods are described at `DerivedResult` (`programs/results/model.py`). To *stage* records is to replay them into
temporary copies of the tables (`replay.py`). A *doubt* is a reason why a correct result may differ from its input. A
*loss* is a reason why a rebuild could lose correct rows, or leave wrong ones.
"""

import json
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from itertools import chain
from typing import NamedTuple

from rafka.client.blocking.session import ClusterSession, WaitLimit
from rafka.client.errors import NotAuthorized
from rafka.client.lineage.divergence import note_definition, note_rebuild
from rafka.client.lineage.graph import SYSTEM, LineageGraph, LineageNode, MissingProgram
from rafka.client.lineage.report import look_up_program
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition, ask_leaders
from rafka.client.positions import Continuity, Resumption, look_up_histories, look_up_resumptions
from rafka.client.reports.pipelines import ENDED
from rafka.client.script import Steps
from rafka.common.formats.units import counted
from rafka.common.progress import ProgressFactory
from rafka.connect.cluster import ConnectCluster
from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.sql.chunks import parents_first
from rafka.connect.connectors.sql.database import OFFSETS_TABLE, SqlDatabase, TableShape
from rafka.connect.connectors.sql.sink import UpsertSink, stored_pipelines
from rafka.connect.connectors.sql.staging import KeyMark, StagedTable
from rafka.connect.connectors.sql.statements import refusal_text
from rafka.connect.connectors.sql.table_checks import noted_tables
from rafka.connect.pipeline.topics import PLACEHOLDER
from rafka.connect.positions import RECREATED_PHRASE, SinkOffset, topic_tag
from rafka.connect.results.captures import CaptureResult
from rafka.connect.results.connectors import opened_connector, runs_user_code
from rafka.connect.results.replay import SinkReplay
from rafka.connect.worker.kafka.writer import write_dead_letters
from rafka.connect.worker.task import ConnectTask
from rafka.core.errors import RafkaError
from rafka.core.grouping import grouped
from rafka.core.types import REMOVAL_OFFSET
from rafka.programs.results.inputs import note_inputs, replaced_inputs, unfilled_inputs
from rafka.programs.results.model import (
    REJECTED,
    ComparisonOutcome,
    DifferenceKind,
    MissingInput,
    RowDifference,
)
from rafka.programs.results.moved_keys import has_misplaced_rows, moved_keys_text
from rafka.programs.results.programs import group_of, writers_of
from rafka.programs.results.reading import committed_batches, stored_ranges

_FAILING_STATES = ("failed", "stuck", "waiting", "restarting")


class _OtherWriters(NamedTuple):
    """A sentence for each other pipeline whose rows a rebuild of a sink could delete."""

    certain: list[str]
    possible: list[str]
    """The pipelines whose tables neither the lineage nor the database names. They matter only for extra rows."""


class _OpenReplay(NamedTuple):
    """A replay with the connection that has its temporary tables."""

    closer: ExitStack
    sink: UpsertSink
    database: SqlDatabase
    replay: SinkReplay


class SinkResult:
    """The DerivedResult of a task whose connector is an UpsertSink."""

    is_rebuilt_by_command = True
    rewrites_all_rows = False

    def __init__(
        self,
        session: ClusterSession,
        cluster: ConnectCluster,
        task: ConnectTask,
        graph: LineageGraph,
        program: LineageNode,
    ) -> None:
        assert task.reads is not None
        self._session = session
        self._cluster = cluster
        self._task = task
        self._reads = task.reads
        self._graph = graph
        self._program = program
        self._rebuilt: _OpenReplay | None = None
        """The replay of a finished rebuild, which the next comparison continues instead of repeating it."""

    def renewed(self, graph: LineageGraph, program: LineageNode) -> "SinkResult":
        self._graph, self._program = graph, program
        return self

    @contextmanager
    def _connection(self, *, is_dry_run: bool) -> Iterator[tuple[UpsertSink, SqlDatabase]]:
        with (
            opened_connector(self._task, self._cluster, is_dry_run=is_dry_run) as sink,
            sink.connection() as database,
        ):
            yield sink, database

    def _ends(self) -> dict[TopicPartition, int]:
        return {
            partition: offsets.stop
            for partition, offsets in stored_ranges(self._session, self._reads.topic).items()
        }

    def _resumptions(
        self, sink: UpsertSink, database: SqlDatabase, partitions: Collection[TopicPartition]
    ) -> dict[TopicPartition, Resumption]:
        """Return where the sink's stored offsets are in the present logs, which a restore may have cut."""
        stored = sink.stored_offsets(list(partitions)) if database.describe(OFFSETS_TABLE) else {}
        positions = {partition: offset.position for partition, offset in stored.items()}

        def look_up(topology: Topology) -> Steps[dict[TopicPartition, Resumption]]:
            histories = yield from look_up_histories(topology, self._reads.topic)
            return (yield from look_up_resumptions(topology, histories, positions, topic_tag))

        return self._session.perform(look_up)

    def _written(
        self, sink: UpsertSink, database: SqlDatabase, replay: SinkReplay
    ) -> dict[TopicPartition, int]:
        """Return the offset up to which the sink has written each partition."""
        resumptions = self._resumptions(sink, database, replay.input.readers)
        ends = self._ends()
        if ends.keys() != replay.input.readers.keys():
            raise RafkaError("the partitions of the sink's topics have changed meanwhile: try again")
        written = dict.fromkeys(ends, 0)
        for partition, resumption in resumptions.items():
            if resumption.position:
                written[partition] = min(resumption.position.offset, ends[partition])
        return written

    # ---- checking --------------------------------------------------------------------------------------

    def plan(self) -> str:
        return f"replay {', '.join(self._reads.topic)}, and correct the tables in one transaction"

    def losses(self, rebuilt_topics: Collection[str], rewritten_topics: Collection[str]) -> list[str]:
        existing = self._session.admin.list_topics(internal=True)
        topics = [topic for topic in self._reads.topic if topic in existing or topic not in rebuilt_topics]
        ranges = stored_ranges(self._session, topics)
        appended, replaced = self._appended_and_replaced(ranges)
        replaced.update(self._replaced_inputs())
        trimmed = {partition.topic for partition, offsets in ranges.items() if offsets.start}
        losses = []
        for topic in topics:
            policy = self._cleanup_policy(topic)
            if topic in appended and topic in rewritten_topics:
                losses.append(f"its table has no key, so it would get the rows of {topic} twice")
            elif topic in appended and "compact" in policy:
                losses.append(
                    f"its table has a row for each record, and compaction removes records from {topic}"
                )
            elif topic in rebuilt_topics and topic not in appended:
                continue
            elif topic in trimmed and ("delete" in policy or not writers_of(self._graph, topic)):
                losses.append(f"{topic} no longer has its oldest records, whose rows may be in the table")
            elif topic in replaced and not writers_of(self._graph, topic):
                losses.append(
                    f"{topic} may have been deleted and created again, so that its earlier records are gone"
                )
            elif "compact" in policy and self._may_revive_rows(topic, ranges):
                losses.append(moved_keys_text(topic))
        if self._reads.start == "latest":
            losses.append(
                'with start = "latest", the sink has left out the records from before its first start'
            )
        unchanged = [topic for topic in topics if topic not in rebuilt_topics]
        losses += unfilled_inputs(self._session, self._graph, unchanged)
        if self._may_have_run() and self._task.pipeline not in dict(self._database_writers()):
            losses.append(
                "the database has none of the sink's offsets, so the file may name another database"
            )
        return losses + self._other_writers().certain

    def _may_revive_rows(self, topic: str, partitions: Collection[TopicPartition]) -> bool:
        """Whether a deleted row may still be in its old partition, while compaction has removed its tombstone."""
        own = {partition: REMOVAL_OFFSET for partition in partitions if partition.topic == topic}
        removals, _ = self._session.perform(ask_leaders, own)
        has_lost_tombstones = any(removal.offset > 0 for removal in removals.values())
        return has_lost_tombstones and bool(has_misplaced_rows(self._session, topic, has_grown=False))

    def _replaced_inputs(self) -> list[str]:
        if self._task.is_linked:
            return []
        topics = self._reads.topic
        # The record of the first inputs is deleted with a sink's only topic, so the sink's mark counts too.
        causes = [mark.cause for mark in self._program.divergences if mark.cause.endswith(RECREATED_PHRASE)]
        marked = [
            topic
            for topic in topics
            if any(topic in cause.removesuffix(RECREATED_PHRASE) for cause in causes)
        ]
        return marked + replaced_inputs(self._session, self._graph, self._program, topics)

    def _may_have_run(self) -> bool:
        with suppress(NotAuthorized):
            return any(self._session.admin.group_offsets(f"connect-{self._task.pipeline}").values())
        return True

    def _has_database(self) -> bool:
        return bool(self._task.instantiate(ConnectorContext(self._task.pipeline)).has_database())

    def _database_writers(self) -> list[tuple[str, str]]:
        """Return each pair of a pipeline and a topic that has offsets in the sink's database."""
        if not self._has_database():
            return []
        with self._connection(is_dry_run=True) as (_, database):
            return stored_pipelines(database)

    def _appended_and_replaced(self, partitions: Collection[TopicPartition]) -> tuple[set[str], set[str]]:
        """Return the topics whose records are inserted without a key, and those that were recreated."""
        settings = self._task.settings
        if not self._has_database():
            return set(), set()
        appended = set()
        with self._connection(is_dry_run=True) as (sink, database):
            for topic in self._reads.topic:
                shape = database.describe(settings.table.replace(PLACEHOLDER, topic))
                if settings.mode == "insert" or (shape and not (shape.key or settings.key)):
                    appended.add(topic)
            resumptions = self._resumptions(sink, database, partitions)
        return appended, {
            partition.topic
            for partition, resumption in resumptions.items()
            if resumption.continuity is Continuity.REPLACED
        }

    def _cleanup_policy(self, topic: str) -> str:
        with suppress(NotAuthorized):
            return self._session.admin.describe_configs(topic)["cleanup.policy"].value or "delete"
        return "compact,delete"

    def _other_writers(self) -> _OtherWriters:
        """Return the other pipelines that may write this sink's tables. Tables that records choose are not known."""
        own_tables = {
            self._task.settings.table.replace(PLACEHOLDER, topic).casefold() for topic in self._reads.topic
        }
        writers = _OtherWriters([], [])
        for pipeline, topics in grouped(self._database_writers()).items():
            if pipeline == self._task.pipeline:
                continue
            tables = self._tables_of(pipeline, topics)
            if tables is None:
                writers.possible.append(
                    f"pipeline {pipeline}, which you cannot see in the lineage, may write to the same table"
                )
            elif not own_tables.isdisjoint(map(str.casefold, tables)):
                writers.certain.append(f"pipeline {pipeline} writes to the same table")
        return writers

    def _tables_of(self, pipeline: str, topics: list[str]) -> list[str] | None:
        """Return the tables that another pipeline in the sink's database still writes, or None if that is unknown."""
        graph = self._graph
        writer = self._session.perform(look_up_program, graph, f"connect-{pipeline}", topics)
        if isinstance(writer, LineageNode):
            return [_table_setting(graph, writer).replace(PLACEHOLDER, topic) for topic in topics]
        if writer is MissingProgram.ABSENT:
            return []
        with self._connection(is_dry_run=True) as (_, database):
            return noted_tables(database, pipeline) or None

    # ---- comparing -------------------------------------------------------------------------------------

    def compare(self, outcome: ComparisonOutcome, limit: WaitLimit, progress: ProgressFactory) -> None:
        rebuilt, self._rebuilt = self._rebuilt, None
        with rebuilt.closer if rebuilt else ExitStack() as stack:
            for loss in self.losses((), ()):
                outcome.doubt(loss)
            ranges = stored_ranges(self._session, self._reads.topic)
            if rebuilt:
                sink, database = rebuilt.sink, rebuilt.database
            else:
                sink, database = stack.enter_context(self._connection(is_dry_run=True))
            with progress("replayed") as display:
                if rebuilt:
                    replay = rebuilt.replay
                    replay.continue_as_comparison(display)
                else:
                    replay = SinkReplay(self._session, self._task, database, ranges, display)
                self._await_sink(lambda: self._written(sink, database, replay), ranges, outcome, limit)
                # The second round catches up with the sink, so that the snapshot is short.
                for _ in range(2):
                    replay.stage(self._written(sink, database, replay))
                database.begin_snapshot()
                written = self._written(sink, database, replay)
                replay.stage_in_transaction(written)
                replay.mark_pending(self._ends())
            for reason in self._replay_doubts(replay, written):
                outcome.doubt(reason)
            self._compare_staged(replay, replay.tables(), outcome)
            for name in _unreached_tables(sink, database, replay.tables()):
                outcome.warn(_former_table_text(name))
        if outcome.counts[DifferenceKind.EXTRA]:
            for reason in self._other_writers().possible:
                outcome.doubt(reason)

    def compare_with_source(
        self, capture: CaptureResult, outcome: ComparisonOutcome, limit: WaitLimit, progress: ProgressFactory
    ) -> None:
        """Compare with the tables of the same pipeline's source, since the topic between the two loses old records."""
        ranges = stored_ranges(self._session, self._reads.topic)
        with self._connection(is_dry_run=True) as (sink, database):
            with progress("read from the database:") as display:
                replay = SinkReplay(self._session, self._task, database, ranges, display)
                self._await_sink(lambda: self._written(sink, database, replay), ranges, outcome, limit)
                for partition, offset in self._written(sink, database, replay).items():
                    replay.input.readers[partition].offset = max(offset, ranges[partition].start)
                for records in capture.scan(outcome, limit):
                    replay.stage_scanned(records)
                database.begin_snapshot()
                self._written(sink, database, replay)  # the first read fixes the snapshot
                replay.mark_pending(self._ends())
            tables = replay.tables(capture.streams)
            self._compare_staged(replay, tables, outcome)
            for name in _unreached_tables(sink, database, tables):
                outcome.warn(_former_table_text(name))
        capture.explain_differences(outcome)
        if outcome.differing:
            for reason in chain(*self._other_writers()):
                outcome.doubt(reason)
            for table in tables:
                if not table.key:
                    outcome.doubt(
                        f"{table.name} has no key, so it also has old rows, and may lack the newest"
                    )

    def _await_sink(
        self,
        read_written: Callable[[], Mapping[TopicPartition, int]],
        ranges: Mapping[TopicPartition, range],
        outcome: ComparisonOutcome,
        limit: WaitLimit,
    ) -> None:
        """Let a running sink write the records in `ranges`, and note it if the sink stays behind."""

        def is_behind() -> bool:
            unwritten = {
                partition: range(max(offset, ranges[partition].start), ranges[partition].stop)
                for partition, offset in read_written().items()
                if offset or self._reads.start != "latest"  # such a sink leaves out the older records
            }
            return any(any(committed_batches(self._session, *unread)) for unread in unwritten.items())

        limit.wait_for(lambda: not is_behind() or not self._is_running())
        if is_behind():
            outcome.omissions.append("the records that the sink has yet to write")
            outcome.is_stuck = self._program.state in _FAILING_STATES

    def _is_running(self) -> bool:
        if self._program.is_troubled or self._program.state == "finished":
            return False
        with suppress(RafkaError):  # the group may be missing or hidden
            return bool(self._session.admin.describe_group(f"connect-{self._task.pipeline}").members)
        return False

    def _compare_staged(
        self, replay: SinkReplay, tables: list[StagedTable], outcome: ComparisonOutcome
    ) -> None:
        if replay.writer.missing_tables:
            raise RafkaError(
                f"there is no table {min(replay.writer.missing_tables)}: `rafka rebuild` creates it"
            )
        for table in tables:
            _compare_table(table, outcome)
        for rejection in replay.rejections.values():
            if rejection.is_unmarked_row:
                topic, index = rejection.partition
                position = json.dumps({"partition": index, "offset": rejection.offset})
                outcome.add(RowDifference(DifferenceKind.MISSING, topic, position, reason=REJECTED))
        outcome.runs_user_code |= runs_user_code(self._task)
        if replay.rejections:
            outcome.warnings.append(self._rejection_text(replay))

    def _replay_doubts(self, replay: SinkReplay, written: Mapping[TopicPartition, int]) -> list[str]:
        """Return why the staged tables may be wrong."""
        unordered = map(moved_keys_text, sorted(replay.input.order.doubtful_topics))
        return [*unordered, *self._unexplained_rejections(replay, written)]

    def _unexplained_rejections(self, replay: SinkReplay, written: Mapping[TopicPartition, int]) -> list[str]:
        """Return a sentence if the replay has rejected a record that the sink seems to have written."""
        for rejection in replay.rejections.values():
            if rejection.offset < written[rejection.partition] and not rejection.has_letter:
                text = (
                    f"this command rejects a record that has no dead letter from the sink ({rejection}):"
                    " check that it has the pipeline's code and environment"
                )
                return [self._task.scrub(text)]
        return []

    def _rejection_text(self, replay: SinkReplay) -> str:
        example = next(iter(replay.rejections.values()))
        return self._task.scrub(
            f"the sink rejects {counted(len(replay.rejections), 'record')}, such as {example}"
        )

    # ---- rebuilding ------------------------------------------------------------------------------------

    def begin_rebuild(self, limit: WaitLimit, progress: ProgressFactory) -> bool:
        del limit, progress
        return True

    def finish_rebuild(
        self, limit: WaitLimit, progress: ProgressFactory, *, allows_loss: bool = False
    ) -> str | None:
        del limit
        possible_writers = self._other_writers().possible
        histories = self._session.perform(look_up_histories, self._reads.topic)
        ranges = stored_ranges(self._session, self._reads.topic)
        with ExitStack() as stack, progress("replayed") as display:
            sink, database = stack.enter_context(self._connection(is_dry_run=False))
            sink.open()
            replay = SinkReplay(self._session, self._task, database, ranges, display, is_rebuild=True)
            written = self._written(sink, database, replay)
            # The second round catches up with the topics, so that the sink is locked out only briefly.
            for _ in range(2):
                replay.stage(self._ends(), written)
            database.begin()
            stored = sink.lock_offsets(database, ranges)
            written = self._written(sink, database, replay)
            replay.stage_in_transaction(written)
            if replay.rejections and not self._task.dead_letters:
                raise RafkaError(f"{self._rejection_text(replay)}; correct its row, or set dead_letters")
            if histories != self._session.perform(look_up_histories, self._reads.topic):
                raise RafkaError("a topic of the sink was replaced meanwhile: try again")
            tables = [table for table in replay.tables() if table.key or _count(table.differences())]
            losses = [*self._replay_doubts(replay, written), *_lost_columns(tables)]
            if possible_writers and any(map(_has_extra_rows, tables)):
                losses += possible_writers
            if losses and not allows_loss:
                raise MissingInput(losses)
            corrections = _correct_tables(database, tables)
            remarks = [str(corrections)]
            letters = [
                letter
                for rejection, letter in replay.new_letters
                if rejection.offset >= written[rejection.partition]
            ]
            if letters:
                write_dead_letters(self._cluster, self._task, letters)
            for partition, reader in replay.input.readers.items():
                history = histories[partition.topic]
                offset = SinkOffset(reader.offset, topic_tag(history.topic_id))
                offset = offset.at_epoch(topic_tag(history.history_id), reader.leader_epoch)
                sink.store_offset(database, partition, stored[partition], offset)
            checks = sink.table_checks(database)
            # 0 if no row was corrected. Otherwise it is later than the last rebuild's, even if the clock is behind.
            rebuilt_ms = max(self._session.wall_ms(), checks.rebuilt_ms() + 1) if any(corrections) else 0
            has_key_by_table = {table.name: bool(table.key) for table in replay.tables()}
            remarks += map(_former_table_text, _unreached_tables(sink, database, replay.tables()))
            checks.after_rebuild(has_key_by_table)
            if rebuilt_ms:
                checks.note_rebuild(rebuilt_ms)
            database.execute("COMMIT")
            is_repeatable = replay.writer.is_repeatable and not (
                replay.rejections or runs_user_code(self._task)
            )
            if is_repeatable and not self._task.is_linked:
                self._rebuilt = _OpenReplay(stack.pop_all(), sink, database, replay)
        if rebuilt_ms:
            with suppress(NotAuthorized):  # such a user cannot mark the sink either
                self._session.perform(note_rebuild, group_of(self._program), rebuilt_ms)
        # A running sink may still have an earlier file, and notes its definition itself.
        if self._task.definition and self._program.state in ENDED:
            self._session.perform(note_definition, group_of(self._program), self._task.definition)
        if self._replaced_inputs():
            with suppress(NotAuthorized):
                note_inputs(self._session, self._program, self._reads.topic)
        if replay.rejections:
            remarks.append(self._rejection_text(replay))
        return "; ".join(remarks)


def _unreached_tables(
    sink: UpsertSink, database: SqlDatabase, staged: list[StagedTable]
) -> dict[str, TableShape]:
    """Return the existing tables that a sink has filled, apart from those that were staged."""
    filled = sink.table_checks(database).filled_tables() if database.describe(OFFSETS_TABLE) else []
    reached = {database.table(table.name).casefold() for table in staged}
    return {
        name: shape
        for name in filled
        if database.table(name).casefold() not in reached and (shape := database.describe(name))
    }


def _former_table_text(table: str) -> str:
    return f"no record goes to the table {table} any more, so its rows are not kept up to date"


def _table_setting(graph: LineageGraph, pipeline: LineageNode) -> str:
    """Return the setting `table` of a SQL sink. Unless it is the default, it ends the name of the sink's system."""
    for edge in graph.outgoing(pipeline.id):
        system = graph.nodes[edge.target]
        if system.kind == SYSTEM and system.name.endswith(")"):
            return system.name[:-1].rpartition(" (")[2]
    return PLACEHOLDER


def _compare_table(table: StagedTable, outcome: ComparisonOutcome) -> None:
    """Add a table's differences to the outcome. Its rows are counted by layout or `KeyMark`: see `staging.py`."""
    counts = table.row_counts()
    outcome.counts[DifferenceKind.UNSETTLED] += counts.pop(KeyMark.PENDING, 0)
    outcome.rows += sum(counts.values())
    outcome.compared_rows = outcome.rows
    # Rejected rows count as compared, but have no columns to check below.
    counts.pop(KeyMark.REJECTED, 0)
    for difference in table.differences():
        outcome.add(difference)
    if counts and (columns := table.columns_outside(list(counts))):
        outcome.warnings.append(
            f"no current record writes these columns of {table.name}: {', '.join(columns)}"
        )


def _has_extra_rows(table: StagedTable) -> bool:
    return any(difference.kind is DifferenceKind.EXTRA for difference in table.differences())


def _lost_columns(tables: list[StagedTable]) -> list[str]:
    return [
        f"{table.name} has no key, so its rows would be inserted again without their values of {', '.join(columns)}"
        for table in tables
        if not table.key and (columns := table.filled_by_others())
    ]


class _Corrections(NamedTuple):
    """The numbers of rows that a rebuild has changed."""

    inserted: int
    updated: int
    deleted: int

    def __str__(self) -> str:
        return f"{counted(self.inserted, 'row')} inserted, {self.updated:,} updated, {self.deleted:,} deleted"


def _correct_tables(database: SqlDatabase, tables: list[StagedTable]) -> _Corrections:
    """Make each table equal to its staged copy."""
    by_name = {database.table(table.name): table for table in tables}
    parents = {name: table.shape.parents for name, table in by_name.items()}
    ordered = [by_name[name] for name in parents_first(parents)]
    # Deletions free unique values, so they come first, unless other rows may still refer to the deleted ones.
    referenced = [table for table in reversed(ordered) if table.key and table.shape.is_referenced]

    def perform(correct: Callable[[StagedTable], int], table: StagedTable) -> int:
        try:
            return correct(table)
        except Exception as error:
            if not (refusal := database.refusal(error)):
                raise
            reason = refusal_text(table.name, refusal, is_upsert=bool(table.key))
            raise RafkaError(f"nothing was changed, because a row cannot be corrected: {reason}") from None

    deleted = sum(perform(StagedTable.delete_extra, table) for table in ordered if table not in referenced)
    updated = inserted = 0
    for table in ordered:
        updated += perform(StagedTable.update_changed, table)
        inserted += perform(StagedTable.insert_missing, table)
    deleted += sum(perform(StagedTable.delete_extra, table) for table in referenced)
    return _Corrections(inserted, updated, deleted)


def _count(items: Iterator[object]) -> int:
    return sum(1 for _ in items)
