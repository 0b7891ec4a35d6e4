"""Replays the topics of a SQL sink from their beginning into temporary copies of its tables.

`rafka compare` compares the real tables with these copies, and `rafka rebuild` corrects the real tables from them
(`sinks.py`). To *stage* a record is to write it to a copy, which is called a *staged table*.

Each batch is read (`replay_input.py`), decoded (`replay_batch.py`) and written (`replay_writer.py`). This module runs
those steps, and collects the records that were rejected on the way.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from rafka.client.blocking.session import ClusterSession
from rafka.client.offsets import TopicPartition
from rafka.common.progress import OperationProgress
from rafka.connect.connectors.sql.database import SqlDatabase
from rafka.connect.connectors.sql.staging import StagedTable
from rafka.connect.errors import FatalError
from rafka.connect.pipeline.topics import PLACEHOLDER
from rafka.connect.records import EncodedRecord, RecordOrigin
from rafka.connect.results.letters import SinkLetters
from rafka.connect.results.replay_batch import ReplayBatch, ReplayDecoder, table_name
from rafka.connect.results.replay_input import ReplayInput
from rafka.connect.results.replay_writer import ReplayWriter
from rafka.connect.worker.task import ConnectTask

REJECTIONS_MAX: Final = 100_000
"""The most rejected records that are remembered, so that a later record of the same key can supersede them."""


class ReplayRejection(NamedTuple):
    """A record that the replay could not write."""

    partition: TopicPartition
    offset: int
    reason: str
    has_letter: bool
    """Whether the record has a dead letter, because the running sink has rejected it too."""
    is_unmarked_row: bool
    """Whether the record has a decodable value, but no key by which the staged table could note its rejection."""

    def __str__(self) -> str:
        return f"offset {self.offset} of {self.partition}: {self.reason}"


class SinkReplay:
    """One replay of a sink's topics, whose logs have the offsets `ranges`.

    Each call continues where the last one has stopped reading. `stage` does most of the work while the sink runs on,
    and `stage_in_transaction` adds the rest within the caller's snapshot or lock. A comparison then ends with
    `mark_pending`.
    """

    def __init__(
        self,
        session: ClusterSession,
        task: ConnectTask,
        database: SqlDatabase,
        ranges: Mapping[TopicPartition, range],
        progress: OperationProgress,
        *,
        is_rebuild: bool = False,
    ) -> None:
        self._task = task
        self._database = database
        self._progress = progress
        self._decoder = ReplayDecoder(task)
        self.writer = ReplayWriter(task, database, is_rebuild=is_rebuild)
        self.input = ReplayInput(session, ranges)
        self._dead_letters = SinkLetters(session, task)
        self._written_offsets: Mapping[TopicPartition, int] = {}
        """In a rebuild, how far the sink had written each partition, as last given to `stage`. Otherwise empty."""
        self.rejections: dict[tuple[str, int, bytes | int], ReplayRejection] = {}
        """The rejected last record of each topic, partition and key. An offset stands in for a missing key."""
        self.new_letters: list[tuple[ReplayRejection, EncodedRecord]] = []
        """In a rebuild, the dead letters for the rejected records that the sink had not reached."""

    def continue_as_comparison(self, progress: OperationProgress) -> None:
        """Let the replay of a committed rebuild go on, without touching the real tables again."""
        self._progress = progress
        self.writer.is_rebuild = False

    def stage(
        self, ends: Mapping[TopicPartition, int], written: Mapping[TopicPartition, int] | None = None
    ) -> None:
        """Replay up to the offsets `ends`, with a short transaction for each batch.

        A rebuild passes the offsets that the sink has `written`. The real tables then get the columns that later
        records need.
        """
        self._written_offsets = written or {}
        for origins in self._read(ends):
            batch = self._decode(origins)
            if written is not None:
                self.writer.extend_real_tables(batch, written)
            if self.writer.tries_real_tables(batch):
                self._database.begin()  # takes the lock for writing
            else:
                self._database.execute("BEGIN")
            self.writer.write(batch)
            self._database.execute("COMMIT")
            self._note_outcome(batch)

    def stage_in_transaction(self, ends: Mapping[TopicPartition, int]) -> None:
        """Replay up to the offsets `ends`, within the caller's transaction."""
        for origins in self._read(ends):
            self._stage_batch(origins)

    def stage_scanned(self, records: list[EncodedRecord]) -> None:
        """Stage records that come directly from the pipeline's source, as if its topic had them."""
        origins = [
            RecordOrigin(topic, 0, -1, 0, key, value, headers) for topic, key, value, headers, *_ in records
        ]
        self._database.execute("BEGIN")
        self._stage_batch(origins)
        self._database.execute("COMMIT")

    def mark_pending(self, ends: Mapping[TopicPartition, int]) -> None:
        """Exclude the keys of the remaining records, which the sink has yet to write, from the comparison.

        Compaction may have removed the earlier records of these keys, whose rows the real tables still have.
        """
        for origins in self.input.batches_in_log_order(ends):
            self._stage_batch(origins, is_pending=True)

    def tables(self, streams: Iterable[str] = ()) -> list[StagedTable]:
        """Return the staged tables, with an empty one for each known table that no record has reached.

        `streams` are the names of the source's tables, in a pipeline between two databases.
        """
        task = self._task
        # The topics determine the tables if there is only one table, or if records keep the name of their topic.
        # A transform may change that name, and the topic between two databases has the records of many tables.
        do_topics_name_tables = PLACEHOLDER not in task.settings.table or not (
            task.transforms or task.is_linked
        )
        if do_topics_name_tables:
            streams = {partition.topic for partition in self.input.readers}
        return self.writer.tables(sorted(table_name(task, stream) for stream in streams))

    def _read(self, ends: Mapping[TopicPartition, int]) -> Iterator[list[RecordOrigin]]:
        if self._task.settings.mode == "insert":  # no record replaces another
            return self.input.batches_in_log_order(ends)
        return self.input.batches_in_key_order(ends, on_restart=self._discard_results)

    def _discard_results(self) -> None:
        self.writer.discard_tables()
        self.rejections.clear()
        self.new_letters.clear()

    def _decode(self, origins: list[RecordOrigin], *, is_pending: bool = False) -> ReplayBatch:
        batch = ReplayBatch(origins, self._dead_letters.lettered(origins), is_pending=is_pending)
        self._decoder.decode(batch)
        return batch

    def _stage_batch(self, origins: list[RecordOrigin], *, is_pending: bool = False) -> None:
        batch = self._decode(origins, is_pending=is_pending)
        self.writer.write(batch)
        self._note_outcome(batch)

    def _note_outcome(self, batch: ReplayBatch) -> None:
        """After a batch is written, count its records, and note which were rejected."""
        self._progress.advance(len(batch.origins))
        if (self.rejections or batch.rejection_reasons) and not batch.is_pending:
            self._update_rejections(batch)

    def _update_rejections(self, batch: ReplayBatch) -> None:
        """Forget the rejections that the batch's records supersede, and add the batch's own."""
        for origin in batch.origins:
            key = None if self._task.settings.mode == "insert" else origin.key
            identity = (origin.topic, origin.partition, origin.offset if key is None else key)
            supersedes_rejection = self.rejections.pop(identity, None) is not None
            reason = batch.rejection_reasons.get(id(origin))
            # The tombstone of a row that could not be written has nothing to delete.
            if reason and not (origin.value is None and supersedes_rejection):
                partition = TopicPartition(origin.topic, origin.partition)
                has_letter = self._dead_letters.has(origin)
                is_unmarked_row = id(origin) in batch.unmarked_rows
                rejection = ReplayRejection(partition, origin.offset, reason, has_letter, is_unmarked_row)
                self.rejections[identity] = rejection
                # A rebuild moves the sink past the records that it has not reached, so it writes their dead letters.
                written = self._written_offsets
                is_unwritten = partition in written and origin.offset >= written[partition]
                if is_unwritten and self._task.dead_letters and not has_letter:
                    self.new_letters.append((rejection, self._task.dead_letter(origin, reason)))
        if len(self.rejections) > REJECTIONS_MAX:
            raise FatalError(
                f"the sink rejects over {REJECTIONS_MAX:,} records, such as {next(iter(self.rejections.values()))}"
            )
