"""Holds back a view's records until their transaction has been read whole, so that a SQL sink writes it at once.

The records of a transaction have consecutive offsets, and its marker takes the next. So a transaction ends wherever an
offset is left out.
"""

from collections.abc import Callable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Final

from rafka.client.offsets import TopicPartition
from rafka.client.views import LINEAGE_HEADER
from rafka.connect.column_loops import size_of
from rafka.connect.records import RecordOrigin

HELD_BYTES_MAX: Final = 256 << 20
"""A larger transaction is written in parts. A view commits none that is larger, except when it is replaced."""


class UnfinishedTransactions:
    """The records that one consumer has polled, and whose transactions may go on."""

    def __init__(self) -> None:
        self.held: dict[TopicPartition, list[RecordOrigin]] = {}
        self._held_bytes: dict[TopicPartition, int] = {}

    def clear(self) -> None:
        self.held.clear()
        self._held_bytes.clear()

    def whole(
        self, polled: Sequence[RecordOrigin], is_followed: Callable[[TopicPartition, int], bool]
    ) -> list[RecordOrigin]:
        """Take polled records, and return those that may be written now.

        `is_followed` says whether a partition may have a record at an offset that has not been polled.
        """
        ready: list[RecordOrigin] = []
        for place, group in groupby(polled, attrgetter("topic", "partition")):
            partition, records = TopicPartition(*place), list(group)
            is_view = any(name == LINEAGE_HEADER for name, _ in records[-1].headers)
            start = len(records) - 1 if is_view else len(records)
            while is_view and start and records[start - 1].offset + 1 == records[start].offset:
                start -= 1
            held = self.held.get(partition)
            if held and (start or held[-1].offset + 1 != records[0].offset):
                ready += self._release(partition)
            ready += records[:start]
            if tail := records[start:]:
                self.held.setdefault(partition, []).extend(tail)
                self._held_bytes[partition] = self._held_bytes.get(partition, 0) + size_of(tail)
        for partition, held in list(self.held.items()):
            if self._held_bytes[partition] > HELD_BYTES_MAX or not is_followed(
                partition, held[-1].offset + 1
            ):
                ready += self._release(partition)
        return ready

    def _release(self, partition: TopicPartition) -> list[RecordOrigin]:
        del self._held_bytes[partition]
        return self.held.pop(partition)
