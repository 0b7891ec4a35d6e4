"""Tells from a sink's dead letters which records the running sink has rejected."""

from contextlib import suppress

from rafka.connect.connectors.sql.statements import REFUSAL_PHRASE
from rafka.connect.records import RecordOrigin
from rafka.connect.worker.task import ERROR_PREFIX, ConnectTask
from rafka.core.errors import RafkaError
from rafka.operations.results.reading import committed_batches, stored_ranges
from rafka.operations.session import ClusterSession


class SinkLetters:
    """The fingerprints of the records that are in a sink's dead-letter topic."""

    def __init__(self, session: ClusterSession, task: ConnectTask) -> None:
        self._rejected: set[int] = set()
        self._refused: set[int] = set()
        topics = [task.dead_letters] if task.dead_letters else []
        # The topic may be missing or hidden. Without the letters, a rebuild only refuses more often.
        with suppress(RafkaError):
            for partition, offsets in stored_ranges(session, topics).items():
                for batch in committed_batches(session, partition, offsets):
                    for _, value, headers, *_ in batch:
                        notes = {
                            name.removeprefix(ERROR_PREFIX): (note or b"").decode(errors="replace")
                            for name, note in headers
                        }
                        if notes.get("connector.name") == task.pipeline:
                            self._add(notes, value)

    def _add(self, notes: dict[str, str], value: bytes | None) -> None:
        fingerprint = hash((notes.get("topic"), notes.get("partition"), notes.get("offset"), value))
        self._rejected.add(fingerprint)
        if REFUSAL_PHRASE in notes.get("exception.message", ""):
            self._refused.add(fingerprint)

    def has(self, record: RecordOrigin) -> bool:
        return _fingerprint(record) in self._rejected

    def without_refused(self, records: list[RecordOrigin]) -> list[RecordOrigin]:
        """Leave out the records that a table has refused. Its staged copy has no constraints, and would take them."""
        if not self._refused:
            return records
        return [record for record in records if _fingerprint(record) not in self._refused]


def _fingerprint(record: RecordOrigin) -> int:
    # The value tells the record from one at the same offset of an earlier topic with the same name.
    return hash((record.topic, str(record.partition), str(record.offset), record.value))
