"""Holds back the events of an XA transaction until its outcome is known.

The binary log has such a transaction's changes when it is prepared, and its commit or rollback any time later. In
between, the events are stored in the source's position.
"""

from base64 import b64decode, b64encode
from typing import Any, TypeAlias

from rafka.connect.connectors.mysql.binlog import BinlogEvent

PREPARED_BYTES_MAX = 256 << 10
StoredEvents: TypeAlias = list[list[Any]]
"""Events as JSON. Each has the five fields of its header, and its body in base64."""


class HeldEvents:
    """The selected tables' events of the XA transaction that is being read."""

    def __init__(self) -> None:
        self.events: list[BinlogEvent] = []
        self._size_bytes = 0

    def add(self, event: BinlogEvent) -> None:
        self._size_bytes += len(event.body)
        if self._size_bytes <= PREPARED_BYTES_MAX:
            self.events.append(event)

    def stored(self) -> StoredEvents | None:
        """Return the events for the position, or None if they are too large."""
        if self._size_bytes > PREPARED_BYTES_MAX:
            return None
        return [[*event[:-1], b64encode(event.body).decode()] for event in self.events]


def restored_events(stored: StoredEvents) -> list[BinlogEvent]:
    """Return the events that `HeldEvents.stored` has encoded."""
    return [BinlogEvent._make([*header, b64decode(body)]) for *header, body in stored]
