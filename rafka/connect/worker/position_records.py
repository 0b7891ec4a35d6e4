"""The records in which a pipeline's positions are stored, in a form that every released version can read.

Version 0.2.0 added to many positions what is needed to notice a replaced source, and version 0.1.0 cannot read
those positions. So a record's value is the "basic" position, which both versions read, and a header holds the full
one. Both versions ignore the header. It cannot become stale, because a newer record replaces value and header
together.

A pipeline that 0.2.0 has run has full positions as its values. It keeps that form, so that it loses nothing when it
returns to 0.2.0.
"""

import json
from collections.abc import Callable, Iterable
from typing import Any, Final

from rafka.client.offsets import TopicPartition
from rafka.connect.errors import FatalError
from rafka.connect.records import EncodedRecord, RecordOrigin, SourcePositions, to_bytes

FULL_POSITION_HEADER: Final = "rafka.position"


class PositionRecords:
    """Converts between the positions of one pipeline and the records of its positions topic.

    `to_basic` is the source's `basic_position`. Without it, the values are the full positions.
    """

    def __init__(self, pipeline: str, to_basic: Callable[[Any], Any] | None = None) -> None:
        self._pipeline, self._to_basic = pipeline, to_basic
        self.partition = TopicPartition(f"connect-{pipeline}-offsets", 0)

    def decode(self, records: Iterable[RecordOrigin]) -> SourcePositions:
        """Return the positions, given the last record of each key, and adopt their form. Raises FatalError."""
        positions = {}
        try:
            for record in records:
                if not (record.key and record.value):
                    continue
                full = dict(record.headers).get(FULL_POSITION_HEADER)
                position = json.loads(full or record.value)
                positions[json.loads(record.key)[1]["stream"]] = position
                if not full and self._to_basic and self._to_basic(position) != position:
                    self._to_basic = None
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
        full = json.dumps(position).encode()
        value = json.dumps(self._to_basic(position)).encode() if self._to_basic else full
        headers = () if value == full else ((FULL_POSITION_HEADER, full),)
        return EncodedRecord(topic, key, value, headers, partition=0)
