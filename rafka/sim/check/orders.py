"""Works out the version order of every log in a history: the value at each offset, as the history proves it.

A poll counts regardless of its operation's outcome, since consumers may only ever see committed records. A send
counts if it is known to have taken effect. This module reports no anomalies, but keeps different values at one
offset as conflicts; a key with conflicts is called torn. Most work is done by bulk operations on slices, dicts and
sets.

As in `history.py`, an op is the number of an operation, a key that of a partition, and a vid that of a value. A
segment is the records of one key that one poll returned. The lists `history.v_*` are indexed by vid, and
`history.s_*` by segment. An op's outcome is OK, FAIL, or INFO if it is unknown.
"""

from functools import cached_property
from itertools import chain, compress, pairwise, repeat
from operator import add, not_
from typing import Final

from rafka.sim.check.history import FAIL, INFO, OK, UNKNOWN, History

MANY_READ: Final = 2
"""The mean number of values per poll from which comparing slices is faster."""


class Orders:
    """The logs as offset → vid, by key. Derived indexes are computed lazily."""

    def __init__(self, history: History) -> None:
        ok = [history.outcome[op] == OK for op in history.s_op]
        self.seen_ok = set(chain.from_iterable(compress(history.s_vids, ok)))
        """The vids read by ok operations."""
        self.seen = self.seen_ok
        """The vids read by any operation."""
        if not all(ok):
            self.seen = self.seen_ok.union(chain.from_iterable(compress(history.s_vids, map(not_, ok))))
        self.happened = have_happened(history, self.seen_ok)
        """By op: whether it is ok or one of its values was read."""
        self.conflicts: dict[int, dict[int, list[int]]] = {}
        """By key: offsets with more than one value, and those values."""
        self.logs, self.sent = logs_as_sent(history, self.happened)
        """`logs` maps offset to vid, by key. `sent` holds each vid's acknowledged offset, or UNKNOWN.

        Only a read can place a vid at a second offset.
        """
        self.is_as_sent = True
        """Whether the sends alone determine the logs."""
        self._history = history

    def forget(self) -> None:
        """Invalidate the derived indexes after reads have added to the logs."""
        self.is_as_sent = False
        for name in ("offsets", "vids", "place", "starts"):
            self.__dict__.pop(name, None)

    @cached_property
    def offsets(self) -> list[list[int]]:
        """By key: the offsets that hold a record, ascending."""
        return [sorted(log) for log in self.logs]

    @cached_property
    def vids(self) -> list[list[int]]:
        """By key: the vids at `offsets`."""
        return [
            list(map(log.__getitem__, offsets)) for log, offsets in zip(self.logs, self.offsets, strict=True)
        ]

    @cached_property
    def place(self) -> list[dict[int, int]]:
        """By key: offset → index in `offsets` and `vids`."""
        return [dict(zip(offsets, range(len(offsets)), strict=True)) for offsets in self.offsets]

    @cached_property
    def starts(self) -> list[int]:
        """By segment: the index of its first record if it is a contiguous range of the log; else UNKNOWN."""
        history, offsets_of, vids_of = self._history, self.offsets, self.vids
        starts = []
        for key, offsets, vids in zip(history.s_key, history.s_offsets, history.s_vids, strict=True):
            first = UNKNOWN
            if vids:
                first = self.place[key].get(offsets[0], UNKNOWN)
                end = first + len(vids)
                if len(vids) == 1:
                    if first != UNKNOWN and vids_of[key][first] != vids[0]:
                        first = UNKNOWN
                elif vids_of[key][first:end] != vids or offsets_of[key][first:end] != offsets:
                    first = UNKNOWN
            starts.append(first)
        return starts

    @cached_property
    def index(self) -> list[int]:
        """By vid: its (first) index in its log, or UNKNOWN."""
        index = [UNKNOWN] * len(self._history.v_key)
        for key, vids in enumerate(self.vids):
            for position, vid in enumerate(vids):
                index[vid] = position
            if key in self.doubled:
                for position in range(len(vids) - 1, -1, -1):
                    index[vids[position]] = position
        return index

    @cached_property
    def first_reader(self) -> dict[int, int]:
        """By vid that was read: the op that read it first; for explanations."""
        history = self._history
        first: dict[int, int] = {}
        for op, vids in zip(reversed(history.s_op), reversed(history.s_vids), strict=True):
            first.update(dict.fromkeys(vids, op))
        return first

    @cached_property
    def doubled(self) -> set[int]:
        """The keys with a value at more than one offset."""
        if self.is_as_sent:
            return set()
        return {key for key, log in enumerate(self.logs) if len(set(log.values())) < len(log)}

    @cached_property
    def after(self) -> list[int]:
        """By vid: the next vid in its log, or UNKNOWN. These entries are followed by each key's first vid.

        The logs in `doubled` have only UNKNOWN.

        Iterating by vid follows time and has good memory locality, so it is several times faster than iterating log
        by log. It suffices for logs without gaps.
        """
        logs = self.logs
        after = [UNKNOWN] * len(self._history.v_key)
        # Each log's lowest offset. Testing for 0 first usually saves the search for the minimum.
        firsts = [UNKNOWN if not log else 0 if 0 in log else min(log) for log in logs]
        gapless = all(
            max(log, default=UNKNOWN) - first < max(len(log), 1)
            for log, first in zip(logs, firsts, strict=True)
        )
        if gapless and self.is_as_sent:
            next_offsets = map(add, self.sent, repeat(1))
            log_by_vid = map(logs.__getitem__, self._history.v_key)
            after = list(map(dict.get, log_by_vid, next_offsets, repeat(UNKNOWN)))
            # An UNKNOWN offset (-1) would otherwise be followed by offset 0.
            if UNKNOWN in self.sent:
                after = [
                    UNKNOWN if offset == UNKNOWN else vid
                    for vid, offset in zip(after, self.sent, strict=True)
                ]
        else:
            for key, vids in enumerate(self.vids):
                for vid, following in () if key in self.doubled else pairwise(vids):
                    after[vid] = following
        for key, (log, first) in enumerate(zip(logs, firsts, strict=True)):
            after.append(UNKNOWN if key in self.doubled else log.get(first, UNKNOWN))
        return after


def order_logs(history: History) -> Orders:
    """Find the order of every log."""
    orders = Orders(history)
    logs = orders.logs
    torn = torn_as_sent(history, logs, orders.sent)
    # Most polls return acknowledged records; only the others add to the order.
    if new_segments := news(history, orders, torn):
        before = [log.copy() for log in logs]
        for segment in new_segments:
            log = logs[history.s_key[segment]]
            log.update(zip(history.s_offsets[segment], history.s_vids[segment], strict=True))
        # A key is torn if a read has overwritten a sent value, or if one read has overwritten another.
        torn.update(key for key, log in enumerate(logs) if not before[key].items() <= log.items())
        for segment in new_segments:
            log = logs[history.s_key[segment]]
            if list(map(log.__getitem__, history.s_offsets[segment])) != history.s_vids[segment]:
                torn.add(history.s_key[segment])
        orders.forget()
    orders.conflicts = {key: conflicts_of(history, key, orders.happened) for key in sorted(torn)}
    return orders


def news(history: History, orders: Orders, torn: set[int]) -> list[int]:
    """Return the segments with information that the sends lack, and all segments of torn keys.

    Both branches find the same segments. Which is faster depends on the number of records per poll.
    """
    sent, new_segments = orders.sent, []
    if len(orders.seen) < MANY_READ * len(history.s_vids):
        for segment, (offsets, vids) in enumerate(zip(history.s_offsets, history.s_vids, strict=True)):
            if len(vids) == 1:
                if sent[vids[0]] != offsets[0]:
                    new_segments.append(segment)
            elif list(map(sent.__getitem__, vids)) != offsets:
                new_segments.append(segment)
    else:
        for segment, (start, vids) in enumerate(zip(orders.starts, history.s_vids, strict=True)):
            if start == UNKNOWN and list(map(sent.__getitem__, vids)) != history.s_offsets[segment]:
                new_segments.append(segment)
    if torn:
        new_segments = sorted({*new_segments, *(s for s, key in enumerate(history.s_key) if key in torn)})
    return new_segments


def have_happened(history: History, seen_ok: set[int]) -> list[bool]:
    """Return, by op, whether it is known to have taken effect."""
    happened = [outcome == OK for outcome in history.outcome]
    if INFO in history.outcome:
        for op, outcome in enumerate(history.outcome):
            if outcome == INFO and not seen_ok.isdisjoint(history.sends[op]):
                happened[op] = True
    return happened


def logs_as_sent(history: History, happened: list[bool]) -> tuple[list[dict[int, int]], list[int]]:
    """Return, from the effective sends, offset → vid for each log, and each vid's offset or UNKNOWN."""
    logs: list[dict[int, int]] = [{} for _ in history.keys]
    sent = history.v_offset
    if not all(happened):
        sent = sent.copy()
        for op in compress(range(len(happened)), map(not_, happened)):
            for vid in history.sends[op]:
                sent[vid] = UNKNOWN
    for vid, (log, offset) in enumerate(zip(map(logs.__getitem__, history.v_key), sent, strict=True)):
        log[offset] = vid
    for log in logs:
        log.pop(UNKNOWN, None)
    return logs, sent


def torn_as_sent(history: History, logs: list[dict[int, int]], sent: list[int]) -> set[int]:
    """Return the keys with conflicting sends."""
    torn: set[int] = set()
    has_overwritten_sends = sum(map(len, logs)) + sent.count(UNKNOWN) < len(sent)
    if has_overwritten_sends:
        for vid, (key, offset) in enumerate(zip(history.v_key, sent, strict=True)):
            if offset != UNKNOWN and logs[key][offset] != vid:
                torn.add(key)
    return torn


def conflicts_of(history: History, key: int, happened: list[bool]) -> dict[int, list[int]]:
    """Return the offsets of a key at which several values were observed."""
    held: dict[int, dict[int, None]] = {}
    for vid, other_key in enumerate(history.v_key):
        if other_key == key and history.v_offset[vid] != UNKNOWN and happened[history.v_op[vid]]:
            held.setdefault(history.v_offset[vid], {})[vid] = None
    for segment, other_key in enumerate(history.s_key):
        if other_key == key:
            for offset, vid in zip(history.s_offsets[segment], history.s_vids[segment], strict=True):
                held.setdefault(offset, {})[vid] = None
    return {offset: list(vids) for offset, vids in sorted(held.items()) if len(vids) > 1}


def failed_and_read(history: History, orders: Orders) -> list[int]:
    """Return the vids that were read though their send failed."""
    failed = (
        vid for op, outcome in enumerate(history.outcome) if outcome == FAIL for vid in history.sends[op]
    )
    return [vid for vid in failed if vid in orders.seen_ok]


def excused(history: History, key: int, offsets: list[int]) -> bool:
    """Whether all these offsets lie in declared holes."""
    ranges = history.holes.get(key)
    return ranges is not None and all(
        any(first <= offset <= last for first, last in ranges) for offset in offsets
    )
