"""Looks up who has written the rows in a source's topic. The read is bounded, since the source waits for it."""

from contextlib import suppress
from typing import Final

from rafka.client.errors import NotAuthorized, NotThere
from rafka.connect.records import GENERATION_HEADER, ConnectRecord, EncodedRecord
from rafka.connect.worker.ports import SourceOutput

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

    def is_needed(self, read: ConnectRecord, record: EncodedRecord) -> bool:
        """Whether a record must be written. `read` is the source's record that it was made of."""
        if not self.is_active or read.value is None:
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
