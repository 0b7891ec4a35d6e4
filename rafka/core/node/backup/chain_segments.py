"""Has the leaders copy the extents of tiered partitions for one chain, also between its attempts.

A restore point waits only for those below a partition's first piece. It takes the others as far as they are copied,
and they spare a restore the download of pieces. Of each partition only the end of its copies stays in memory.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from rafka.core.api.back_up_logs_request import BackUpLogsRequest
from rafka.core.api.back_up_logs_response import BackUpLogsResponse
from rafka.core.backup.names import ChainId
from rafka.core.backup.rows import CopyProgress, Cut, LogKey, segment_row, wanted_rows
from rafka.core.backup.segments import ExtentsByLog
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import bind
from rafka.core.node import channels
from rafka.core.node.backup.round import response_or_reason
from rafka.core.node.backup.segment_copier import DIVERGED
from rafka.core.node.backup.steps import BackupStep
from rafka.core.node.broker_client import BrokerClient
from rafka.core.shape import field, mutable
from rafka.core.store.extents import Extent, Extents, extents_in
from rafka.core.types import MonoNs, Now, Token

AT_ONCE: Final = 2
"""For each leader, so that its other uploads go on."""
SPARE_MAX: Final = 1_000
"""In one request."""
PAUSE_NS: Final = 10_000_000
PAUSE_MAX_NS: Final = 1_000_000_000
"""The pause between two questions about a copy is a quarter of the time so far, within these limits."""


@mutable
class _Tiered:
    """A partition with extents. needed_end: a restore point needs the copies up to this offset."""

    cut: Cut
    leader: int
    copied: CopyProgress
    needed_end: int = 0

    @property
    def is_awaited(self) -> bool:
        return self.copied.end_offset < self.needed_end


@mutable(repr=False)
class ChainSegments:
    """on_change: takes why an awaited partition cannot be copied; "" once none is awaited.

    spare: the segments of the chain before. rows: of those that no restore point has yet.
    """

    brokers: BrokerClient
    chain: ChainId
    on_change: Callable[[str, Now], None]
    spare: ExtentsByLog
    rows: bytearray = field(factory=bytearray)
    copied_bytes: int = 0
    awaited: dict[LogKey, None] = field(factory=dict)
    _tiered: dict[LogKey, _Tiered] = field(factory=dict)
    _queues: dict[int, deque[LogKey]] = field(factory=dict)
    """By leader: the partitions that are behind their cut, and not active."""
    _active: dict[LogKey, tuple[Token, int]] = field(factory=dict)
    """The last request of each, and the time of the first for this extent."""
    _asked: dict[Token, LogKey] = field(factory=dict)

    def resume(self, cuts: Sequence[Cut]) -> None:
        """Go on from the cuts of a stored point."""
        self._tiered = {
            one.key: _Tiered(one, -1, CopyProgress(one.start_offset, one.stored_end, one.stored_epoch))
            for one in cuts
            if one.start_offset < one.stored_end
        }

    def has_shrunk(self, cut: Cut) -> bool:
        """Return whether records that were in extents at the last cut are only on the disks now."""
        known = self._tiered.get(cut.key)
        return known is not None and cut.tail.start_offset < known.cut.stored_end

    def follow(
        self, cuts: Sequence[tuple[Cut, int]], pieces: Mapping[LogKey, CopyProgress], now: Now
    ) -> None:
        """Copy up to new cuts, each of which comes with its leader."""
        before, self._tiered, self._queues = self._tiered, {}, {}
        for cut, leader in cuts:
            if cut.start_offset < cut.stored_end:
                copied = _continued(before[cut.key].copied if cut.key in before else None, cut)
                needed_end = min(pieces[cut.key].start_offset, cut.stored_end)
                self._tiered[cut.key] = _Tiered(cut, leader, copied, needed_end)
        for key in list(self._active):
            old, new = before[key], self._tiered.get(key)
            if new is None or (old.cut.leader_epoch, old.copied) != (new.cut.leader_epoch, new.copied):
                self._end(key)
        self.awaited = {}
        for key in self._tiered:
            self._queue(key)
        for leader in self._queues:
            self._fill(leader, now)

    def stop(self) -> None:
        """Ask for nothing more."""
        for key in list(self._active):
            self._end(key)

    def completed(self, cut: Cut) -> Cut:
        """Return the cut of a partition's pieces, with the segments that lie below them."""
        known = self._tiered.get(cut.key)
        if known is None or known.copied.end_offset < max(cut.start_offset, known.copied.start_offset + 1):
            return cut._replace(stored_end=0, stored_epoch=-1)
        start, end, epoch, _ = known.copied
        return cut._replace(
            start_offset=max(known.cut.start_offset, start), stored_end=end, stored_epoch=epoch
        )

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take a leader's copies, and ask it for the next."""
        if (key := self._asked.pop(event.token, None)) is None:
            return
        known, body = self._tiered[key], event.body if isinstance(event, Answered) else None
        response, was_awaited = response_or_reason(event, known.leader), key in self.awaited
        if not isinstance(response, str) and not response.rows:
            pause_ns = min(max((now.mono - self._active[key][1]) // 4, PAUSE_NS), PAUSE_MAX_NS)
            self.brokers.out.alarms.set(bind(self._ask_again, key), MonoNs(now.mono + pause_ns))
            return
        self._end(key)
        if isinstance(body, BackUpLogsResponse) and body.error_code == DIVERGED:
            known.copied = _continued(None, known.cut)
        elif isinstance(response, str):
            self._fill(known.leader, now)
            if was_awaited:
                self.on_change(response, now)
            return
        else:
            self._take(known, extents_in(response.rows))
        self._queue(key)
        self._fill(known.leader, now)
        if was_awaited and not self.awaited:
            self.on_change("", now)

    def _take(self, known: _Tiered, copies: list[Extent]) -> None:
        """A copy begins where the last one ends, also if an unclean election has left a gap there."""
        start, end, _, _ = known.copied
        if start == end:
            start = end = copies[0].start_offset
        for copy in copies:
            self.rows += segment_row(known.cut.key, copy._replace(start_offset=end))
            self.copied_bytes += copy.size_bytes * (copy.home == self.chain.home)
            end = copy.end_offset
        known.copied = CopyProgress(start, end, copies[-1].last_epoch)

    def _queue(self, key: LogKey) -> None:
        known = self._tiered[key]
        self.awaited.pop(key, None)
        if known.is_awaited:
            self.awaited[key] = None
        if known.copied.end_offset < known.cut.stored_end and key not in self._active:
            queue = self._queues.setdefault(known.leader, deque())
            (queue.appendleft if known.is_awaited else queue.append)(key)

    def _fill(self, leader: int, now: Now) -> None:
        queue = self._queues.get(leader, deque())
        while queue and sum(self._tiered[key].leader == leader for key in self._active) < AT_ONCE:
            key = queue.popleft()
            spare = self.spare.get(key) or Extents()
            first = spare.index_of(self._tiered[key].copied.end_offset)
            self._ask(key, spare.rows(first, first + SPARE_MAX), now.mono)

    def _ask_again(self, key: LogKey, _now: Now) -> None:
        self._ask(key, b"", self._active[key][1])

    def _ask(self, key: LogKey, spare: bytes, began_at: int) -> None:
        known = self._tiered[key]
        rows = wanted_rows([(known.cut, known.copied)]) + spare
        request = BackUpLogsRequest(step=BackupStep.SEGMENTS, chain=self.chain.text, rows=rows)
        token = self.brokers.send(self, known.leader, request, channels.BACKUP_SEGMENTS)
        self._asked[token], self._active[key] = key, (token, began_at)

    def _end(self, key: LogKey) -> None:
        self._asked.pop(self._active.pop(key)[0], None)
        self.brokers.out.alarms.clear(bind(self._ask_again, key))


def _continued(copied: CopyProgress | None, cut: Cut) -> CopyProgress:
    """Return what is copied of a partition; nothing if retention has passed it, or the list has lost some of it."""
    if copied is not None and max(cut.start_offset, copied.start_offset) < copied.end_offset:
        is_level = (copied.end_offset, copied.last_epoch) == (cut.stored_end, cut.stored_epoch)
        if is_level or copied.end_offset < cut.stored_end:
            return copied
    return CopyProgress(cut.start_offset, cut.start_offset)
