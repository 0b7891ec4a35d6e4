"""One batch of a replay (`replay.py`), and how its records are decoded and transformed.

A record as it was read from the topic is an *origin* (`RecordOrigin`). Decoding and the transforms turn it into any
number of *records* (`ConnectRecord`), each of which refers to its `origin`. Equal records may fare differently, so
both kinds are looked up by their `id`.

A record with a `KeyMark` writes no values. It only notes in the staged table why its key's row is unknown, for example
because the sink rejects the record. Otherwise the staged table would keep the key's older row, as the real table does,
and a comparison would find no difference.
"""

from contextlib import suppress

import attrs

from rafka.connect.connectors.sql.staging import KeyMark
from rafka.connect.errors import RejectedRecord
from rafka.connect.pipeline.topics import PLACEHOLDER
from rafka.connect.records import ConnectRecord, RecordOrigin, fields_of
from rafka.connect.runs import BatchRuns, ConnectRun, Rejections, runs_of
from rafka.connect.worker.task import ConnectTask
from rafka.core.grouping import grouped
from rafka.core.shape import evolve


def table_name(task: ConnectTask, topic: str) -> str:
    """Return the table to which a SQL sink writes the records of a topic."""
    return str(task.settings.table.replace(PLACEHOLDER, topic or task.pipeline))


class ReplayBatch:
    """The records that a replay writes together, and what has become of each."""

    def __init__(
        self, origins: list[RecordOrigin], dead_lettered: set[int], *, is_pending: bool = False
    ) -> None:
        self.origins = origins
        self.dead_lettered = dead_lettered
        """The `id` of each origin that equals one of the running sink's dead letters."""
        self.is_pending = is_pending
        """Whether the sink has yet to write these records. They then only mark their keys."""
        self.runs_by_table: dict[str, BatchRuns] = {}
        """Each makes objects of its records only once, and only if they are asked for."""
        self.marks: dict[int, KeyMark] = {}
        """By the `id` of a record."""
        self.rejection_reasons: dict[int, str] = {}
        """By the `id` of an origin."""
        self.unmarked_rows: set[int] = set()
        """The `id` of each rejected origin that would be a row, but has no key that could be marked."""

    def mark(self, records: list[ConnectRecord], mark: KeyMark) -> list[ConnectRecord]:
        """Give records a mark, and return them."""
        self.marks |= dict.fromkeys(map(id, records), mark)
        return records

    def reject(self, record: ConnectRecord, reason: str) -> None:
        """Note that a record cannot be written, and mark it unless it is a tombstone.

        If it has fields, its origin stays in `unmarked_rows` unless `replay_writer.py` can then read its key.
        """
        if id(record) not in self.marks:
            self.rejection_reasons[id(record.origin)] = reason
            if record.value is not None:
                self.mark([record], KeyMark.REJECTED)
                with suppress(RejectedRecord):
                    fields_of(record)  # raises if the value is no row
                    self.unmarked_rows.add(id(record.origin))


class ReplayDecoder:
    """Decodes and transforms records as the sink does, but keeps the keys of those that are rejected."""

    def __init__(self, task: ConnectTask) -> None:
        self._task = task
        self._decode = task.decoder()

    def decode(self, batch: ReplayBatch) -> None:
        """Fill a batch's `runs_by_table` from its origins."""
        by_table = grouped((table_name(self._task, run.topic), run) for run in self._runs(batch))
        batch.runs_by_table = {name: BatchRuns(runs) for name, runs in by_table.items()}
        if batch.is_pending:
            for table in batch.runs_by_table.values():
                batch.mark(table.records, KeyMark.PENDING)

    def _runs(self, batch: ReplayBatch) -> list[ConnectRun]:
        rejected: Rejections = {}
        runs, _ = self._task.transformed_runs(self._decode.runs(batch.origins, rejected), rejected)
        if not rejected:
            return BatchRuns(runs).runs
        records = BatchRuns(runs).records
        for number, error in sorted(rejected.items()):
            origin = batch.origins[number]
            batch.rejection_reasons[id(origin)] = str(error)
            records += self._rejected_keys(batch, origin)
        places = {id(origin): number for number, origin in enumerate(batch.origins)}
        return runs_of(sorted(records, key=lambda record: places[id(record.origin)]))

    def _rejected_keys(self, batch: ReplayBatch, origin: RecordOrigin) -> list[ConnectRecord]:
        """Return marked tombstones that name the rows of an origin which could not be decoded or transformed."""
        if origin.value is None:
            return []
        with suppress(RejectedRecord):
            self._decode(origin)  # if this succeeds, a transform has rejected the record
            batch.unmarked_rows.add(id(origin))
        with suppress(RejectedRecord):
            tombstone = attrs.evolve(self._decode(evolve(origin, value=None)), origin=origin)
            return batch.mark(self._task.transformed(tombstone), KeyMark.REJECTED)
        return []
