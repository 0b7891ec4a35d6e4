"""The records in which a pipeline's positions are stored."""

import json
from collections.abc import Callable, Iterable
from typing import Any

from rafka.client.offsets import TopicPartition
from rafka.connect.errors import FatalError
from rafka.connect.older_releases import PositionForm
from rafka.connect.records import EncodedRecord, RecordOrigin, SourcePositions, to_bytes


class PositionRecords:
    """Converts between the positions of one pipeline and the records of its positions topic.

    `to_basic` is the source's `basic_position`.
    """

    def __init__(self, pipeline: str, to_basic: Callable[[Any], Any] | None = None) -> None:
        self._pipeline = pipeline
        self._form = PositionForm(to_basic)
        self.partition = TopicPartition(f"connect-{pipeline}-offsets", 0)

    def decode(self, records: Iterable[RecordOrigin]) -> SourcePositions:
        """Return the positions, given the last record of each key, and adopt their form. Raises FatalError."""
        positions = {}
        try:
            for record in records:
                if record.key and record.value:
                    positions[json.loads(record.key)[1]["stream"]] = self._form.read(record)
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise FatalError(
                f"{self.partition.topic} has a record that is no position: write a tombstone for it"
            ) from error
        return positions

    def encode(self, positions: SourcePositions) -> list[EncodedRecord]:
        """Return the records that store these positions. A position of None becomes a tombstone."""
        return [self._record(stream, position) for stream, position in positions.items()]

    def _record(self, stream: str, position: Any) -> EncodedRecord:
        topic, key = self.partition.topic, to_bytes([self._pipeline, {"stream": stream}])
        if position is None:
            return EncodedRecord(topic, key, None, partition=0)
        value, headers = self._form.write(position)
        return EncodedRecord(topic, key, value, headers, partition=0)
