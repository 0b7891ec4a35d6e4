"""Tells a closing consumer which records of its last poll the application has finished.

A record is finished once the application has gone on to the next one, past the end of the poll, or out of the
consumer's `with` block. A call of `close` proves nothing, since a signal handler, a thread or a task may make it in the
middle of a record. In doubt a record is not finished: that only causes another delivery, whereas the opposite mistake
loses it.
"""

import sys
from collections.abc import Iterator
from itertools import islice
from operator import index, length_hint
from typing import Any, Final, Self, SupportsIndex, TypeVar

T = TypeVar("T")
HELD_BACK: Final = (
    "the group gets records of the last poll again, because the program may not have finished them. "
    "If it has, call {}() before closing."
)
"""The warning for unfinished records. It takes the name of the method that commits."""


class PollProgress:
    """What a consumer knows about the application's work on the last poll."""

    def __init__(self) -> None:
        self.may_be_interrupted = False
        """Set by `close`, whose caller may have interrupted the work on the last record that was taken."""
        self._is_polling = False
        """Whether a poll has begun and not returned. A signal handler can close the consumer meanwhile."""
        self._is_iterating = False
        """Whether the application takes the last poll's records one by one from the consumer."""
        self._records: list[Any] = []
        """The records of the last poll. The application gets a copy, which it may change."""
        self._copy: _PolledRecords[Any] | None = None
        self._earlier_errors = _current_errors()
        """The exceptions from before the poll. A consumer may do all its work inside an `except` clause."""

    def begin_poll(self) -> None:
        """Note the start of a poll, which counts all earlier records as processed."""
        self._is_polling, self._is_iterating = True, False
        self._earlier_errors = _current_errors()
        if (previous := self._copy) is not None:
            # Break the reference cycle with the iterator, so that the records are freed promptly.
            previous.is_watched, previous.iterator = False, None
        self._records, self._copy = [], None

    def watch(self, records: list[T]) -> list[T]:
        """Note the end of a poll, and return its records for the application."""
        if records:
            copy = _PolledRecords(records)
            self._records, self._copy = records, copy
            records = copy
        self._is_polling = False
        return records

    def hand_over(self, record: T) -> T:
        """Note the end of a poll whose first record the application takes directly, and return the record."""
        self._is_iterating, self._is_polling = True, False
        return record

    def finished_part(self) -> list[Any] | None:
        """Return the finished records of the last poll, or None if all are finished."""
        errors = zip(_current_errors(), self._earlier_errors, strict=True)
        has_failed = any(error is not None and error is not earlier for error, earlier in errors)
        if has_failed or self._is_polling or (self._is_iterating and self.may_be_interrupted):
            return []
        copy = self._copy
        if copy is None or copy.is_taken_whole or copy.is_exhausted:
            return None
        if not copy and not self.may_be_interrupted:
            return None
        if copy != self._records:  # its indexes are no longer those of the poll
            return []
        if len(copy) in (copy.indexed_count, len(copy.picked_indexes)) and not self.may_be_interrupted:
            return None
        iterated_count = 0 if copy.iterator is None else len(copy) - length_hint(copy.iterator)
        taken_count = max(iterated_count, copy.indexed_count)
        return list(islice(self._records, max(taken_count - 1, 0)))


class _PolledRecords(list[T]):
    """A list that remembers how far it has been read.

    `list`'s own methods read the items without an iterator, so those that hand out records are overridden.
    """

    is_watched = True
    iterator: Iterator[T] | None = None
    """The iterator of the first loop that has reached the end, or else of the latest loop."""
    indexed_count = 0
    """The number of records from the start that were taken by index or slice, without a gap."""
    picked_indexes: set[int]
    """The indexes that were taken by any slice, or one by one from the end backwards.

    Other single indexes are left out, or a look at the last record would complete a loop that has stopped before it.
    """
    is_taken_whole = False
    """Whether a backward loop has ended, or the records were added to another list."""

    def __init__(self, records: list[T]) -> None:
        super().__init__(records)
        self.picked_indexes = set()

    def __iter__(self) -> Iterator[T]:
        iterator = super().__iter__()
        if self.is_watched and not self.is_exhausted:
            self.iterator = iterator
        return iterator

    def __getitem__(self, key: SupportsIndex | slice) -> Any:
        item = super().__getitem__(key)
        if isinstance(key, slice):
            start, stop, step = key.indices(len(self))
        else:
            start = index(key) % len(self)
            stop, step = start + 1, 1
        if step == 1 and start <= self.indexed_count < stop:
            self.indexed_count = stop
        if isinstance(key, slice) or stop == len(self) or stop in self.picked_indexes:
            self.picked_indexes.update(range(start, stop, step))
        return item

    def __reversed__(self) -> Iterator[T]:
        yield from super().__reversed__()
        self.is_taken_whole = True

    def copy(self) -> list[T]:
        return list(self)

    def __add__(self, other: Any) -> Any:
        return self.copy() + other

    def __radd__(self, other: object) -> Any:
        # Python asks this first, also for `other += self`. `list` then does the work, in place where it should.
        self.is_taken_whole |= isinstance(other, list)
        return NotImplemented

    def __mul__(self, count: SupportsIndex) -> list[T]:
        return self.copy() * count

    __rmul__ = __mul__

    def __imul__(self, count: SupportsIndex) -> Self:
        return super().__imul__(count)  # or `*=` would call `__mul__`, and not change the list

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)

    @property
    def is_exhausted(self) -> bool:
        """Whether a loop has gone past the last record. Such an iterator is pickled without a position."""
        return self.iterator is not None and not self.iterator.__reduce__()[2:]


def _current_errors() -> tuple[BaseException | None, BaseException | None]:
    """Return the exception that is being handled, and the uncaught one that an exit handler would find."""
    return sys.exception(), sys.__dict__.get("last_value")
