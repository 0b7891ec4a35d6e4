"""Limits the memory that one batch of a task takes, for steps that work on whole batches, as those of views do.

A batch ends when its records reach `BATCH_BYTES`. The size of its results is known only afterwards, so it sets the
number of records in the next batch.
"""

from collections.abc import Collection, Sized
from typing import Final

BATCH_BYTES: Final = 3 << 20
"""The limit for a batch's records, and for the rows that any one step passes on."""
PUT_OFF_BYTES: Final = 3 * BATCH_BYTES
"""The limit for the rows that a step gathers over several batches of a backlog."""
ROW_BYTES: Final = 100
"""What each record or row counts beyond its length, for the objects that hold it."""
BATCH_RECORDS: Final = 65_536
MULTIPLYING_RECORDS: Final = 4096
"""The most records for a step in which one record can have any number of results, or read any amount of state."""
_OUTPUT_COPIES: Final = 2
"""A written row is in memory both as a result and as a record."""
_FIRST_RECORDS: Final = 1024
_GROWTH: Final = 16


def size_of(rows: Collection[Sized | None]) -> int:
    """Return the bytes that some keys, values or rows count."""
    return sum(map(len, filter(None, rows))) + ROW_BYTES * len(rows)


class BatchLimit:
    """The size of one task's current batch, and how many records the batch may have."""

    def __init__(self) -> None:
        self.records_max = BATCH_RECORDS
        """A step may lower this when it is built."""
        self.last_output_bytes = 0
        """The size of the records that the last batch has written."""
        self._allowed_records = _FIRST_RECORDS
        self._records = 0
        self._input_bytes = 0
        self._result_bytes = 0
        self._output_bytes = 0

    @property
    def room(self) -> int:
        """How many more records the batch may take."""
        return max(self._allowed_records - self._records, 0) if self._input_bytes < BATCH_BYTES else 0

    def add_input(self, records: int, size_bytes: int) -> None:
        self._records += records
        self._input_bytes += size_bytes

    def note_results(self, size_bytes: int) -> None:
        """Note the size of all that one step has received in this batch."""
        self._result_bytes = max(self._result_bytes, size_bytes)

    def add_output(self, size_bytes: int) -> None:
        self._output_bytes += size_bytes

    def end(self) -> None:
        """End the batch, and fit the next one to the bytes that each record of this one has taken."""
        size_bytes = max(self._input_bytes, self._result_bytes, _OUTPUT_COPIES * self._output_bytes, 1)
        self.last_output_bytes = self._output_bytes
        if self._records:
            fitting = max(self._records * BATCH_BYTES // size_bytes, 1)
            grown = max(self._allowed_records, _GROWTH * self._records)
            self._allowed_records = min(fitting, grown, self.records_max)
        self._records = self._input_bytes = self._result_bytes = self._output_bytes = 0
