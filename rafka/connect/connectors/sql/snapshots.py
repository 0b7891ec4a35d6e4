"""Snapshots that run in chunks beside a database's log, for the sources `postgres` and `mysql`.

They are interleaved with the changes, in the manner of Netflix's DBLog:

  read a chunk -> take a watermark -> ... changes ... -> the log reaches the watermark
                  |<------------------------ window ------------------------------->|

A watermark is a point of the log that is not older than the chunk. Within the window, each change removes its row
from the chunk, since the change itself carries that row. When the log reaches the watermark, the rest of the chunk
is as new as the log and is emitted, so no key ever goes back in time. No lock is held between two chunks.

A change from before an ALTER does not carry the row as it is now. So a snapshot after an ALTER first waits for a
"barrier", which is a watermark without a chunk.

A snapshot can also have the rows that are gone deleted from the topic. `worker/generations.py` does that work.
Each record carries its table's "generation". A batch's `renewed_tables` begin a new one, and for its `swept_tables` the
worker deletes the keys that were last written in an earlier one. A table's "label" is the name that gives its topic.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Mapping, Sequence
from enum import StrEnum
from typing import Generic, NamedTuple, TypeVar

import attrs

from rafka.connect.batches import SourceBatch
from rafka.connect.connectors.sql.changes import ChangeRecords, TableRow
from rafka.connect.records import to_json

Entry = TypeVar("Entry", bound=Hashable)
Progress = TypeVar("Progress")
Watermark = TypeVar("Watermark")


class GoneRows(StrEnum):
    """How a snapshot deletes the rows that are gone from its table. The values are stored in positions."""

    DELETE_FIRST = "first"
    """All rows are deleted before the snapshot. This is for a changed key: a reader may take an old key and a new
    one for the same, so the old key's tombstone must not follow the new key's row.
    """
    DELETE_LAST = "last"
    """The rows that the snapshot has not found are deleted after it."""
    RENEWED = "renewed"
    """The second stage of DELETE_LAST: the table's new generation has begun."""


class RowChunk(NamedTuple, Generic[Progress]):
    """Some consecutive rows of a snapshot."""

    table_id: Hashable
    """What identifies the table in the log."""
    name: tuple[str, str]
    """The table's schema and name."""
    records: ChangeRecords
    rows: list[TableRow]
    after: Progress | None
    """Where the snapshot continues; None if it is complete."""


def _identity(key: Sequence[str], row: TableRow) -> str:
    """Return what identifies a row within a window: its key as JSON, or all its values if the table has no key."""
    return to_json([row.get(name) for name in key] or row)


@attrs.define
class _Window(Generic[Entry, Progress, Watermark]):
    """A chunk that waits for the log to reach its watermark."""

    entry: Entry
    chunk: RowChunk[Progress]
    rows: dict[str, list[TableRow]]
    """The rows that no change has replaced yet, by key. Without a key, by all values, which several rows may share."""
    watermark: Watermark


def delete_all_rows(batch: SourceBatch, topic: str) -> None:
    """Have all rows of a table deleted from its topic after a batch. The batch must not get more of its records."""
    batch.renewed_tables.append(topic)
    batch.swept_tables.append(topic)


class ChunkedSnapshots(ABC, Generic[Entry, Progress, Watermark]):
    """The unfinished snapshots of a source, which are read one at a time. A subclass reads from its database.

    An "entry" names a table, or a part of one. `due` says where the snapshot of each entry continues. `gone_rows`
    has the labels of the tables whose snapshots also delete. Both belong into the source's position.
    """

    def __init__(
        self, due: dict[Entry, Progress], gone_rows: Mapping[str, str], topic_of: Callable[[str], str]
    ) -> None:
        self._topic_of = topic_of
        self.due = due
        labels = set(map(self._label, due))
        self.gone_rows = {label: GoneRows(stage) for label, stage in gone_rows.items() if label in labels}
        self._window: _Window[Entry, Progress, Watermark] | None = None
        self._is_behind = bool(due)
        """Whether changes from before an ALTER may still arrive.

        After a restart this is assumed for any unfinished snapshot, since the position does not store its reason.
        """
        self._barrier: Watermark | None = None
        """The watermark whose arrival ends `_is_behind`."""

    @abstractmethod
    def _label(self, entry: Entry) -> str:
        """Return the label of a whole table's entry. The result for a part of a table must be no table's label."""

    @abstractmethod
    def _start(self) -> Progress:
        """Return the progress of a snapshot that has read nothing."""

    @abstractmethod
    def _read_chunk(self, entry: Entry) -> RowChunk[Progress] | None:
        """Read the next chunk. Return None if that is not possible now.

        No chunk may be read until queries see all that the log has delivered: it would be older than emitted records.
        """

    @abstractmethod
    def _new_watermark(self) -> Watermark: ...

    @abstractmethod
    def _column_names(self, entry: Entry) -> list[str]:
        """Return the present columns of a whole table."""

    def _waits_for_barrier(self, entry: Entry) -> bool:
        del entry
        return True

    def begin(self, entry: Entry, gone_rows: GoneRows | None = None, *, is_altered: bool = False) -> None:
        """Begin a snapshot, or begin it again. `is_altered` says that an ALTER has changed the rows."""
        self.due[entry] = self._start()
        self._abandon(entry)
        if gone_rows and self.gone_rows.get(label := self._label(entry)) is not GoneRows.DELETE_FIRST:
            self.gone_rows[label] = gone_rows
        if is_altered or gone_rows:
            self._is_behind = True
            self._barrier = None

    def cancel(self, entry: Entry) -> None:
        del self.due[entry]
        self._abandon(entry)

    def _abandon(self, entry: Entry) -> None:
        """Discard what has been read for an entry, and not yet emitted."""
        if self._window is not None and self._window.entry == entry:
            self._window = None

    def advance(self, entry: Entry, chunk: RowChunk[Progress], batch: SourceBatch) -> None:
        """Note that a chunk is emitted in a batch."""
        if chunk.after is not None:
            self.due[entry] = chunk.after
            return
        del self.due[entry]
        if self.gone_rows.pop(label := self._label(entry), None) is GoneRows.RENEWED:
            batch.swept_tables.append(self._topic_of(label))

    @property
    def awaited(self) -> Watermark | None:
        """The watermark that the log has to reach before the snapshots can go on."""
        return self._barrier if self._window is None else self._window.watermark

    def open_window(self, batch: SourceBatch) -> None:
        """Take the next step, unless a window is open: set a barrier, start a generation, or read a chunk."""
        if not self.due or self._window is not None:
            return
        entry = next(iter(self.due))
        if self._is_behind and self._waits_for_barrier(entry):
            if self._barrier is None:
                self._barrier = self._new_watermark()
        elif self.gone_rows.get(self._label(entry)) in (GoneRows.DELETE_FIRST, GoneRows.DELETE_LAST):
            self._renew(entry, batch)
        elif (chunk := self._read_chunk(entry)) is not None:
            self._window = _Window(entry, chunk, {}, self._new_watermark())
            for row in chunk.rows:
                self._window.rows.setdefault(_identity(chunk.records.key, row), []).append(row)

    def _renew(self, entry: Entry, batch: SourceBatch) -> None:
        """Start a table's new generation after a batch. Every row that is not emitted from then on is gone."""
        label = self._label(entry)
        self.begin(entry)
        if self.gone_rows[label] is GoneRows.DELETE_FIRST:
            delete_all_rows(batch, self._topic_of(label))
            batch.new_columns[self._topic_of(label)] = self._column_names(entry)
            del self.gone_rows[label]
        else:
            batch.renewed_tables.append(self._topic_of(label))
            self.gone_rows[label] = GoneRows.RENEWED

    def supersede(self, table_id: Hashable, row: TableRow) -> TableRow:
        """Remove a changed row from the open window's chunk, and return it; an empty dict if it is not there."""
        window = self._window
        if window is None or window.chunk.table_id != table_id:
            return {}
        rows = window.rows.get(_identity(window.chunk.records.key, row))
        return rows.pop() if rows else {}

    def truncated(self, table_id: Hashable) -> None:
        if self._window is not None and self._window.chunk.table_id == table_id:
            self._window.rows.clear()

    def close_window(
        self, is_reached: Callable[[Watermark], bool], batch: SourceBatch
    ) -> RowChunk[Progress] | None:
        """If the log has reached the window's watermark, return what is left of its chunk, to be added to `batch`."""
        if self._barrier is not None and is_reached(self._barrier):
            self._is_behind = False
            self._barrier = None
        window = self._window
        if window is None or not is_reached(window.watermark):
            return None
        self._window = None
        self.advance(window.entry, window.chunk, batch)
        return window.chunk._replace(rows=[row for rows in window.rows.values() for row in rows])
