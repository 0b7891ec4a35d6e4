"""One task's side of watermark alignment: it counts the records written ahead of the slowest task, and pauses.

`alignment.py` finds the slowest task of each subtopology, and explains why alignment is needed.
"""

from collections import deque
from typing import NamedTuple


class _WrittenRecords(NamedTuple):
    position: int
    """The task's event time when it wrote the records."""
    records: int


class RunAheadLimit:
    """Pauses a task that has written more than `max_records` records ahead of the slowest other task.

    The tasks downstream have to buffer those records until the slowest task has reached their event time.
    """

    def __init__(self, partition: int, max_records: int) -> None:
        self.is_paused = False
        self._partition = partition
        self._max_records = max_records
        self._written: deque[_WrittenRecords] = deque()
        """The output that the slowest other task may not have reached, in ascending order of position."""
        self._records_ahead = 0
        """The number of records in `_written`."""

    @property
    def is_near(self) -> bool:
        """Whether the task is paused, or has used half of the limit."""
        return self.is_paused or 2 * self._records_ahead > self._max_records

    def count_written(self, position: int, records: int) -> None:
        """Count records that the task has just written at an event time."""
        self._records_ahead += records
        if self._written and self._written[-1].position >= position:
            latest = self._written.pop()
            self._written.append(_WrittenRecords(latest.position, latest.records + records))
        else:
            self._written.append(_WrittenRecords(position, records))

    def compare(self, position: int, slowest: tuple[int, int] | None) -> None:
        """Forget the records that the slowest other task has passed, and then pause or resume.

        `position` is this task's event time. `slowest` is the position and the partition number of the slowest
        other task that is not idle, or None if there is no such task. The partition number breaks ties, so that two
        tasks never wait for each other.
        """
        if slowest is None or (position, self._partition) < slowest:  # this task is the slowest
            self._written.clear()
            self._records_ahead = 0
        else:
            while self._written and (self._written[0].position, self._partition) < slowest:
                self._records_ahead -= self._written.popleft().records
        self.is_paused = self._records_ahead > self._max_records
