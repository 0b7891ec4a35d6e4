"""Splits an input partition into channels, and tracks the event time and idleness of each.

A channel is a sequence of records that are in order among themselves, like an input channel in Flink. A source
partition is one channel. A partition of a repartition topic interleaves the output of all upstream tasks, each at
its own event time, so it has one channel for each of them. The key of each record is tagged with the task that
wrote it. Upstream tasks also write marks: control records that carry their watermark (see `timing/marks.py`).

A "feed" buffers the fetched records of a partition, and a "lane" merges channels in event-time order. An `Arrival`
has the local time at which records became readable (`at`), and one at which none of them existed (`complete_before`).
A mark promises that its task has processed all input that was written more than `lag_ms` before the mark was made.

Except for the offset `resumes_at`, a name that ends in `_at` is a local time, in milliseconds of the monotonic clock.
The clock of one machine is never compared with that of another.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from itertools import accumulate, groupby
from operator import itemgetter
from typing import Final, NamedTuple

import attrs

from rafka.core.record.reader import RecordRow
from rafka.streams.operators.topics import AHEAD_MS
from rafka.streams.runtime.engine.feeds import NEVER, OFFSET, TIME, Arrival, PartitionFeed
from rafka.streams.timing.clock import NO_TIME
from rafka.streams.timing.marks import MARK, TAG_BYTES, TAGS, ProgressMark, mark_in

UNTAGGED: Final = -1
"""Stands in for the upstream task of source records, and of records that were repartitioned without watermarks."""
_PULLED: Final = 4096
"""The most records that one `pull` takes from the feed."""


@attrs.define
class ChannelRun:
    """An entry in a channel's queue: consecutive records that arrived together, or a single mark."""

    rows: list[RecordRow]
    times: list[int]
    """The time by which each record is merged. Within a run, these never decrease."""
    arrival: Arrival
    mark: ProgressMark | None = None
    top: int = NO_TIME
    """For a mark, the highest event time in the partition up to the mark, over all channels."""
    taken: int = 0
    """How many of the records have been processed."""


class _IdleMark(NamedTuple):
    """A reading of an idle upstream task's wall clock, and the partition's highest event time by then."""

    wall_ms: int
    top: int


class InputChannel:
    """The queue of records and marks from one source partition or one upstream task."""

    def __init__(
        self, feed: PartitionFeed, rank: tuple[int, int], *, is_awaited: bool, is_held: bool
    ) -> None:
        self.feed = feed
        self.rank = rank
        """Breaks ties between equal times: the index of the input, and the number of the upstream task."""
        self.is_awaited = is_awaited
        """Whether other channels wait for this one while it is empty."""
        self.is_held = is_held
        """Whether records may come later than their event times, as the results of an upstream window do."""
        self.runs: deque[ChannelRun] = deque()
        self.position = NO_TIME
        """The event time of the last record or mark that was taken from the queue."""
        self.last_time = NO_TIME
        """The event time of the last record or mark that was added to the queue."""
        self.watermark = NO_TIME
        """The highest watermark in the marks that were taken."""
        self.hold = NO_TIME if is_held else None
        """The oldest event time that may still come, or None if records come in order. See `TimeHeld`."""
        self.floor = NO_TIME
        """Records of other channels before this event time need not wait: the marks show that this task was idle
        then.
        """
        self.resumes_at = 0
        """The channel's records before this offset were processed by an earlier owner of the task."""
        self.stands_for_writers: bool | None = None
        """Whether this channel blocks the lane in place of upstream tasks whose number no mark has told yet.

        It is None except on the untagged channel of a topic with watermarks.
        """
        self.active_at = NEVER
        """When the last record, or the last mark of an upstream task that was not idle, arrived."""
        self._proven_complete_at = NEVER if rank[1] != UNTAGGED else -NEVER
        """The local time up to which the upstream task's marks prove its output complete. Unlimited if untagged."""
        self._last_mark: ChannelRun | None = None
        self._idle_marks: deque[_IdleMark] = deque()
        """The readings of the upstream task's clock since that task fell idle."""

    @property
    def complete_at(self) -> int:
        """The local time up to which everything that was written for this channel has been processed."""
        complete_at = min(self._proven_complete_at, self.feed.complete_at)
        return min(complete_at, self.runs[0].arrival.complete_before) if self.runs else complete_at

    @property
    def next_offset(self) -> int:
        """The offset before which all records of this channel have been processed."""
        if self.runs:
            return self.runs[0].rows[self.runs[0].taken][OFFSET]
        return max(self.feed.position, self.resumes_at)

    def note_activity(self, at: int) -> None:
        """Record that the channel was active at a local time, which ends its idleness."""
        self.active_at = at
        self.floor = NO_TIME
        self._idle_marks.clear()

    def hear(self, run: ChannelRun, idle_ms: int) -> None:
        """Update the channel's hold and idleness from a mark, once the records before the mark have been processed.

        It may be called several times with the same mark.
        """
        mark = run.mark
        assert mark is not None
        self.hold = mark.time if mark.is_held and self.is_held else None
        if self._last_mark is run:
            return
        previous = self._last_mark
        self._last_mark = run
        if mark.is_active:
            self.note_activity(run.arrival.at)
        if previous is None:
            return
        # A mark may have been long on its way. But it was made after the one before it had reached the log.
        self._proven_complete_at = max(
            self._proven_complete_at, previous.arrival.complete_before - mark.lag_ms
        )
        # If the upstream task has been idle for `idle_ms` by its own clock since one of these readings, the records
        # that the partition had by then need not wait for it.
        idle_marks = self._idle_marks
        while idle_marks and idle_marks[0].wall_ms + idle_ms <= mark.wall_ms - mark.lag_ms:
            self.floor = idle_marks.popleft().top + 1
        if not idle_marks or idle_marks[-1].top != previous.top:
            idle_marks.append(_IdleMark(mark.wall_ms, previous.top))


class FeedChannels:
    """One input partition, split into its channels.

    The first channel is the untagged one. In a topic with watermarks (`is_marked`), channel n + 1 has the records
    of upstream task n.
    """

    def __init__(
        self,
        feed: PartitionFeed,
        rank: int,
        clock: Callable[[RecordRow], int] | None,
        done: Sequence[int],
        *,
        is_awaited: bool,
        is_marked: bool,
        is_held: bool,
    ) -> None:
        """Create the channels that are known so far.

        `rank` is the partition's index among the task's inputs. `clock` returns a record's event time; None means
        its timestamp. `done` is what `progress` returned for the task's previous owner.
        """
        self.feed = feed
        self.topic = feed.place.topic
        self.is_marked = is_marked
        self.clock = clock or itemgetter(TIME)
        self._rank = rank
        self._is_held = is_held
        self._top = NO_TIME
        """The highest event time that was read from the partition."""
        untagged = InputChannel(
            feed, (rank, UNTAGGED), is_awaited=is_awaited and not is_marked, is_held=False
        )
        untagged.stands_for_writers = True if is_marked else None
        self.channels = [untagged]
        least_writers = 1 if is_marked else 0
        self._add_writers(max(len(done) - 1, least_writers))
        for channel, ahead in zip(self.channels, done, strict=False):
            channel.resumes_at = feed.position + ahead
        self._resumes_at = feed.position + max(done, default=0)

    def _add_writers(self, count: int) -> None:
        """Add channels until there is one for each of `count` upstream tasks."""
        self.channels += [
            InputChannel(self.feed, (self._rank, task), is_awaited=True, is_held=self._is_held)
            for task in range(len(self.channels) - 1, count)
        ]

    @property
    def offset(self) -> int:
        """The offset to commit: that of the first record which was not processed."""
        return min(
            (channel.next_offset for channel in self.channels if channel.runs), default=self.feed.position
        )

    def progress(self) -> list[int]:
        """Return by how many offsets each channel is ahead of `offset`. Empty if none is, or there is only one
        channel.
        """
        offset = self.offset
        ahead = [channel.next_offset - offset for channel in self.channels]
        return ahead if any(ahead) and len(ahead) > 1 else []

    def pull(self, wall_ms: int) -> bool:
        """Move the feed's next records to their channels. Return whether there were any."""
        feed = self.feed
        rows = feed.peek(_PULLED)
        if not rows:
            return False
        arrival = feed.arrival(rows[-1][OFFSET])
        feed.advance(len(rows))
        if len(self.channels) == 1:
            self._append(self.channels[0], rows, arrival, wall_ms)
            return True
        gathered: dict[int, list[RecordRow]] = defaultdict(list)
        # A tag begins the key: one byte for the kind of record, and then the number of the upstream task.
        for tag, group in groupby(rows, lambda row: (row[0] or b"")[:TAG_BYTES]):
            task = int.from_bytes(tag[1:]) if tag[:1] in TAGS else UNTAGGED
            if tag[:1] != MARK:
                gathered[task] += group
                continue
            self._hand_out(gathered, arrival, wall_ms)
            for row in group:
                self._append_mark(task, row, arrival, wall_ms)
        self._hand_out(gathered, arrival, wall_ms)
        return True

    def _hand_out(self, gathered: dict[int, list[RecordRow]], arrival: Arrival, wall_ms: int) -> None:
        """Move the records gathered for each upstream task to its channel, except those that an earlier owner
        processed.
        """
        for task, rows in gathered.items():
            self._add_writers(task + 1)
            channel = self.channels[task + 1]
            unprocessed = rows if rows[0][OFFSET] >= self._resumes_at else _from(channel.resumes_at, rows)
            if unprocessed:
                self._append(channel, unprocessed, arrival, wall_ms)
        gathered.clear()

    def _append(self, channel: InputChannel, rows: list[RecordRow], arrival: Arrival, wall_ms: int) -> None:
        """Add records to a channel as one run, with the times by which they are merged."""
        if self.is_marked and not channel.is_awaited:
            times = [NO_TIME - 1] * len(rows)  # nothing tells how far their writers are, so they go first
        else:
            event_times = list(map(self.clock, rows))
            if max(event_times) > wall_ms + AHEAD_MS:
                corrected = accumulate(
                    event_times, lambda last, time: plausible(time, last, wall_ms), initial=channel.last_time
                )
                event_times = list(corrected)[1:]
            channel.last_time = event_times[-1]
            # A channel is never reordered, so a record that is out of order is merged at the highest time before
            # it.
            times = list(accumulate(event_times, max)) if event_times != sorted(event_times) else event_times
            self._top = max(self._top, times[-1])
        channel.runs.append(ChannelRun(rows, times, arrival))

    def _append_mark(self, task: int, row: RecordRow, arrival: Arrival, wall_ms: int) -> None:
        mark = mark_in(row[1])
        self._add_writers(max(mark.tasks, task + 1))
        channel = self.channels[task + 1]
        self.channels[0].stands_for_writers = False
        time = max(mark.position, plausible(mark.time, mark.position, wall_ms))
        channel.last_time = time
        self._top = max(self._top, time)
        if row[OFFSET] >= channel.resumes_at:
            channel.runs.append(ChannelRun([row], [time], arrival, mark, self._top))


def _from(offset: int, rows: list[RecordRow]) -> list[RecordRow]:
    return [row for row in rows if row[OFFSET] >= offset]


def plausible(time: int, last: int, wall_ms: int) -> int:
    """Return the time by which a record is merged: its own, or the previous record's if its own is far in the
    future.

    Otherwise one wrong timestamp would make its channel wait until all other channels have reached that time.
    """
    return last if last != NO_TIME and time > max(last, wall_ms) + AHEAD_MS else time
