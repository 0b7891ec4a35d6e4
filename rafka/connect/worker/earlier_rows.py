"""Looks up who has written the rows in a source's topic. The read is bounded, since the source waits for it."""

from contextlib import suppress
from typing import Final

from rafka.client.errors import NotAuthorized, NotThere
from rafka.connect.records import GENERATION_HEADER, ConnectRecord
from rafka.connect.runs import BatchRuns, without
from rafka.connect.worker.ports import SourceOutput
from rafka.connect.worker.task import TransformedRuns

RECORDS_MAX: Final = 100_000
"""The most records that are read."""


def row_writers(output: SourceOutput, topic: str) -> set[str]:
    """Return the pipelines that have rows in a topic. An empty name stands for any other producer.

    A topic that is missing, or that the source may not read, has no rows.
    """
    writer_by_key: dict[int, str] = {}
    count = 0
    with suppress(NotThere, NotAuthorized):
        for records in output.read_back(topic):
            for record in records:
                if record.value is None:
                    writer_by_key.pop(hash(record.key), None)
                elif record.key is not None:
                    header = dict(record.headers).get(GENERATION_HEADER) or b""
                    writer_by_key[hash(record.key)] = header.partition(b"/")[0].decode(errors="replace")
            if (count := count + len(records)) > RECORDS_MAX:
                break
    return set(writer_by_key.values())


class SnapshotTombstones:
    """Leaves out the tombstones that a filter makes in a first snapshot for rows that their topic never had."""

    def __init__(self, output: SourceOutput, *, is_active: bool) -> None:
        self.is_active = is_active
        """Once false, it stays false, since the keys are no longer followed."""
        self._output = output
        self._written: set[int] = set()
        """The hash of the topic and the key of each row. A collision only keeps a tombstone."""
        self._had_rows: dict[str, bool] = {}

    def needed(self, inputs: BatchRuns, encoded: TransformedRuns) -> TransformedRuns:
        """Return the records that must be written. `inputs` are the source's records that they were made of."""
        if not self.is_active:
            return encoded
        deletions = {number for run in inputs.runs if run.has_tombstones for number in run.numbers}
        needless = {
            number
            for number, record in BatchRuns(encoded.runs).by_number.items()
            if encoded.inputs[number] not in deletions and not self._is_needed(record)
        }
        return encoded._replace(runs=without(encoded.runs, needless))

    def _is_needed(self, record: ConnectRecord) -> bool:
        if not self.is_active:
            return True
        row = hash((record.topic, record.key))
        if record.value is None:
            return row in self._written or self._has_other_rows(record.topic)
        self._written.add(row)
        self.is_active = len(self._written) <= RECORDS_MAX
        return True

    def _has_other_rows(self, topic: str) -> bool:
        if topic not in self._had_rows:
            try:
                self._had_rows[topic] = any(
                    hash((topic, record.key)) not in self._written
                    for records in self._output.read_back(topic)
                    for record in records
                )
            except NotAuthorized:
                self._had_rows[topic] = True
            except NotThere:
                self._had_rows[topic] = False
        return self._had_rows[topic]
