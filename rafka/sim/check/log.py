"""Checks a history of sends and polls for every anomaly of `jepsen.tests.kafka`, and for some more.

Anomaly names and the rules for allowing them are Jepsen's; additions are marked "beyond Jepsen". The first pass
(orders.py) finds the value at every offset, and the second checks sends and polls against that. Records are
compared as slices; only slices that differ are examined record by record.

As in `history.py`, an op is the number of an operation, a key that of a partition, and a vid that of a value. A
segment is the records of one key that one poll returned. A record's index is its position among the known records
of its log, which skips offsets without one. Anomalies are added to a `Findings`.

The lists `history.v_*` are indexed by vid, and `history.s_*` by segment. Of `Orders`, the first pass's result:

    offsets[key], vids[key]   the known records of a log, by index
    place[key][offset]        the index of an offset; `index[vid]` is that of a value
    starts[segment]           the index of its first record, or UNKNOWN unless it is a contiguous range of the log
    conflicts, doubled        the keys with several values at one offset, and with one value at several offsets
    happened[op]              whether the op is known to have taken effect
"""

from collections.abc import Sequence
from itertools import accumulate, filterfalse, islice, pairwise
from operator import lt
from typing import Final

from rafka.sim.check.groups import check_groups
from rafka.sim.check.history import INFO, NEVER, OK, UNKNOWN, Assignment, History
from rafka.sim.check.orders import Orders, excused, failed_and_read, order_logs
from rafka.sim.check.producers import check_producers
from rafka.sim.check.report import KEPT, Findings, say_key

HOLE: Final = 1_000
"""The most offsets examined in one hole."""


def check_log(history: History, found: Findings) -> Orders:
    """Check sends, polls and transactions, and return the version orders for other checkers."""
    orders = order_logs(history)
    found.stats["sends"] = sum(map(len, history.sends))
    found.stats["records read"] = sum(map(len, history.s_vids))
    check_offsets(history, orders, found)
    check_existence(history, orders, found)
    bounds = Polls(history, orders, found).check()
    check_loss(history, orders, found, bounds)
    check_holes(history, orders, found)
    check_sends(history, orders, found)
    check_realtime(history, orders, found)
    check_producers(history, orders, found)
    check_groups(history, orders, found)
    return orders


def check_offsets(history: History, orders: Orders, found: Findings) -> None:
    """Find `inconsistent-offsets` and `duplicate`."""
    for key, conflicts in orders.conflicts.items():
        for offset, vids in conflicts.items():
            ends = ((history.v_op[vid], orders.first_reader.get(vid, UNKNOWN)) for vid in vids)
            ops = [op for both in ends for op in both if op != UNKNOWN]
            values = " and ".join(repr(history.v_value[vid]) for vid in vids)
            found.add(
                "inconsistent-offsets", ops, "offset {} of {} holds {}", offset, history.keys[key], values
            )
    for key in range(len(orders.logs)):
        if key in orders.doubled or key in orders.conflicts:
            check_duplicates(history, orders, found, key)


def check_duplicates(history: History, orders: Orders, findings: Findings, key: int) -> None:
    """Find the values of a key that are at more than one offset."""
    held = {(vid, offset) for offset, vid in zip(orders.offsets[key], orders.vids[key], strict=True)}
    held.update((vid, offset) for offset, vids in orders.conflicts.get(key, {}).items() for vid in vids)
    offsets_by_vid: dict[int, list[int]] = {}
    for vid, offset in sorted(held):
        offsets_by_vid.setdefault(vid, []).append(offset)
    duplicated = {vid: offsets for vid, offsets in offsets_by_vid.items() if len(offsets) > 1}
    read_by: dict[int, list[int]] = {vid: [] for vid in duplicated}
    for segment, vids in enumerate(history.s_vids):
        for vid in duplicated.keys() & set(vids) if history.s_key[segment] == key else ():
            read_by[vid].append(history.s_op[segment])
    for vid, offsets in duplicated.items():
        ops = [op for op in (history.v_op[vid], *read_by[vid][:KEPT]) if op != UNKNOWN]
        where = " and ".join(map(str, offsets))
        template = "{!r} is at offsets {} of {}"
        findings.add("duplicate", ops, template, history.v_value[vid], where, history.keys[key])


def check_existence(history: History, orders: Orders, found: Findings) -> None:
    """Find `G1a`, `precommitted-read` and, beyond Jepsen, `unwritten-read`."""
    for vid in failed_and_read(history, orders):
        ops = [history.v_op[vid], orders.first_reader[vid]]
        found.add(
            "G1a",
            ops,
            "{!r} was read from {}, but its send failed",
            history.v_value[vid],
            say_key(history, vid),
        )
    # `early` has the values that were read before any client had sent them.
    for vid in history.early:
        writer = history.v_op[vid]
        details = (history.v_value[vid], say_key(history, vid))
        ops = [orders.first_reader[vid], *([] if writer == UNKNOWN else [writer])]
        text = "no client sent it" if writer == UNKNOWN else "not yet sent"
        found.add("unwritten-read", ops, "{!r} was read from {}, but {}", *details, text)
    if history.lists:
        return
    for op in [op for op in dict.fromkeys(history.s_op) if history.sends[op]]:
        for segment in history.segments[op]:
            own_vids = set(history.s_vids[segment]).intersection(history.sends[op])
            if own_vids:
                vid = min(own_vids)
                text = "{!r} was read from {} by the operation that sent it"
                found.add("precommitted-read", [op], text, history.v_value[vid], say_key(history, vid))


class Polls:
    """Finds the records that a consumer skipped or read again.

    Within one operation: `int-poll-skip`, `int-nonmonotonic-poll`; from one to the next of a process: `poll-skip`,
    `nonmonotonic-poll`. Keys that were rebalanced are excused, and a process that subscribes may go anywhere unless
    the history promises to record every rebalance.
    """

    def __init__(self, history: History, orders: Orders, found: Findings) -> None:
        self.history = history
        self.orders = orders
        self.found = found
        self.bounds: dict[int, tuple[int, int]] = {}
        """key → the greatest index that an ok op read, and that op."""
        self._subscribed: set[int] = set()
        self._cursors: dict[int, dict[int, tuple[int, int]]] = {}
        """process → key → the index that it read last, and the op."""
        self._waiting: dict[int, list[Assignment]] = {}
        """process → its assignment changes that are not applied yet, the earliest last."""
        for row in sorted(history.assignments, key=lambda row: -row.line):
            self._waiting.setdefault(row.process, []).append(row)

    def check(self) -> dict[int, tuple[int, int]]:
        """Check every poll and return `bounds`."""
        history = self.history
        cursors = self._cursors
        waiting = self._waiting
        bounds = self.bounds
        starts = self.orders.starts
        for op, segments in enumerate(history.segments):
            if not segments:
                continue
            process = history.process[op]
            cursor = cursors.get(process)
            if cursor is None:
                cursor = cursors[process] = {}
            if process in waiting:
                self._assign(process, op, cursor)
            # Fast path: one contiguous range that continues the previous one.
            if len(segments) == 1 and history.outcome[op] == OK and op not in history.rebalanced:
                segment = segments[0]
                first = starts[segment]
                key = history.s_key[segment]
                if first != UNKNOWN and (key not in cursor or first == cursor[key][0] + 1):
                    last = first + len(history.s_vids[segment]) - 1
                    cursor[key] = last, op
                    if key not in bounds or bounds[key][0] < last:
                        bounds[key] = last, op
                    continue
            self._op(op, segments, cursor)
        return bounds

    def _assign(self, process: int, op: int, cursor: dict[int, tuple[int, int]]) -> None:
        """Apply the assignment changes that precede the op."""
        rows = self._waiting[process]
        while rows and rows[-1].line < self.history.begin[op]:
            row = rows.pop()
            if row.how == "assign":
                self._subscribed.discard(process)
            elif row.how == "subscribe":
                self._subscribed.add(process)
            for key in list(cursor):
                # A seek forgets the positions of the keys that it names, and an assign or subscribe those of the
                # others.
                if row.how == "rebalance" or (key in row.keys) == (row.how == "seek"):
                    del cursor[key]

    def _op(self, op: int, segments: range, cursor: dict[int, tuple[int, int]]) -> None:
        """Check the segments of one op record by record, and advance its process's cursor if the op is ok."""
        history = self.history
        index_of = self.orders.place
        ok = history.outcome[op] == OK
        rebalanced_keys = history.rebalanced.get(op, frozenset()) if history.rebalanced else frozenset()
        last_in_op: dict[int, int] = {}
        for segment in segments:
            offsets = history.s_offsets[segment]
            if not offsets:
                continue
            key = history.s_key[segment]
            is_rebalanced = rebalanced_keys is None or key in rebalanced_keys
            first = index_of[key][offsets[0]]
            last = top = first + len(offsets) - 1
            if self.orders.starts[segment] == UNKNOWN:
                indexes = list(map(index_of[key].__getitem__, offsets))
                last = indexes[-1]
                top = max(indexes)
                if not is_rebalanced:
                    self._steps(op, key, indexes)
            if not is_rebalanced:
                before = last_in_op.get(key)
                if before is not None:
                    if first != before + 1:
                        self._steps(op, key, [before, first])
                elif key in cursor and first != cursor[key][0] + 1:
                    self._jump(op, key, cursor[key], first)
            last_in_op[key] = last
            if ok and (key not in self.bounds or self.bounds[key][0] < top):
                self.bounds[key] = top, op
        if ok:
            for key, last in last_in_op.items():
                cursor[key] = last, op
        if rebalanced_keys is None:
            cursor.clear()
        for key in rebalanced_keys or ():
            cursor.pop(key, None)

    def _steps(self, op: int, key: int, indexes: Sequence[int]) -> None:
        """Report skips and rewinds within one op."""
        for before, after in pairwise(indexes):
            if after > before + 1:
                self._skip("int-poll-skip", (op,), key, before, after)
            elif after <= before:
                self._back("int-nonmonotonic-poll", (op,), key, before, after)

    def _jump(self, op: int, key: int, was: tuple[int, int], after: int) -> None:
        """Report a skip or rewind between two ops of a process."""
        before, last_op = was
        may_jump = self.history.process[op] in self._subscribed and not self.history.knows_rebalances
        if after > before + 1:
            self._skip("poll-skip", (last_op, op), key, before, after, allowed=may_jump)
        else:
            self._back("nonmonotonic-poll", (last_op, op), key, before, after, allowed=may_jump)

    def _skip(
        self, name: str, ops: tuple[int, ...], key: int, before: int, after: int, *, allowed: bool = False
    ) -> None:
        offsets = self.orders.offsets[key]
        skipped = offsets[before + 1 : after]
        if not excused(self.history, key, skipped):
            template = "reading {} went from offset {} to {}, over {} known record(s) from offset {} on"
            details = self.history.keys[key], offsets[before], offsets[after], len(skipped), skipped[0]
            self.found.add(name, ops, template, *details, allowed=allowed)

    def _back(
        self, name: str, ops: tuple[int, ...], key: int, before: int, after: int, *, allowed: bool = False
    ) -> None:
        offsets = self.orders.offsets[key]
        template = "reading {} went from offset {} back to {}"
        self.found.add(
            name, ops, template, self.history.keys[key], offsets[before], offsets[after], allowed=allowed
        )


def check_loss(
    history: History, orders: Orders, findings: Findings, bounds: dict[int, tuple[int, int]]
) -> None:
    """Find `lost-write` and `unseen` and, beyond Jepsen, `torn-transaction`.

    `bounds` has, by key, the greatest index that was read, and the op that read it. An unread record below that
    index is lost, and one above it is only unseen.
    """
    unseen = set(filterfalse(orders.seen.__contains__, range(len(history.v_op))))
    if not unseen:
        return
    lost: set[int] = set()
    for key, (bound, reader) in bounds.items():
        missing = unseen.intersection(orders.vids[key][: bound + 1])
        for offset, vids in orders.conflicts.get(key, {}).items():
            if orders.place[key][offset] <= bound:
                missing.update(unseen.intersection(vids))
        for vid in sorted(missing):
            if excused(history, key, [history.v_offset[vid]]):
                continue
            lost.add(vid)
            template = "{!r} at offset {} of {} was never read, though offset {} was"
            loss_details = (
                history.v_value[vid],
                history.v_offset[vid],
                history.keys[key],
                orders.offsets[key][bound],
            )
            findings.add("lost-write", [history.v_op[vid], reader], template, *loss_details)
    for vid in sorted(unseen - lost):
        op = history.v_op[vid]
        offsets = [history.v_offset[vid]]
        details = history.v_value[vid], say_key(history, vid)
        if excused(history, history.v_key[vid], offsets):
            continue
        if history.outcome[op] == OK:
            findings.add("unseen", [op], "{!r} was acknowledged by {} and not read until the end", *details)
        elif history.outcome[op] == INFO and history.f[op] == "txn" and orders.happened[op]:
            template = "{!r} to {} was not read until the end, but other writes of its transaction were"
            findings.add("torn-transaction", [op], template, *details)


def _has_gap(offsets: list[int]) -> bool:
    """Return whether ascending offsets are not contiguous."""
    return bool(offsets) and offsets[-1] - offsets[0] >= len(offsets)


def check_holes(history: History, orders: Orders, findings: Findings) -> None:
    """Find, beyond Jepsen, `hole`: a consumer skipped an offset of a dense log that has no known record."""
    keys = range(len(history.keys)) if history.dense is None else sorted(history.dense)
    keys_with_gaps = {key for key in keys if _has_gap(orders.offsets[key])}
    if not keys_with_gaps:
        return
    reported: set[tuple[int, int]] = set()
    for segment, key in enumerate(history.s_key):
        offsets = history.s_offsets[segment]
        if key not in keys_with_gaps or not offsets or offsets[-1] - offsets[0] == len(offsets) - 1:
            continue
        for before, after in pairwise(offsets):
            known_offsets = orders.place[key]
            skipped = list(
                islice((offset for offset in range(before + 1, after) if offset not in known_offsets), HOLE)
            )
            if skipped and (key, skipped[0]) not in reported and not excused(history, key, skipped):
                reported.add((key, skipped[0]))
                template = "offset {} of {} holds nothing: a consumer went from {} to {}"
                findings.add(
                    "hole", [history.s_op[segment]], template, skipped[0], history.keys[key], before, after
                )


def check_sends(history: History, orders: Orders, findings: Findings) -> None:
    """Find `nonmonotonic-send`, `int-nonmonotonic-send` and `int-send-skip` (allowed: others may write as well).

    A send of unknown outcome may be carried out after the process went on, unless an idempotent producer orders it.
    """
    index = orders.index
    key_of = history.v_key
    last: dict[int, dict[int, int]] = {}
    for op, (vids, process, has_happened) in enumerate(
        zip(history.sends, history.process, orders.happened, strict=True)
    ):
        if not vids or not has_happened:
            continue
        last_by_key = last.get(process)
        if last_by_key is None:
            last_by_key = last[process] = {}
        # The op's first send to each key is compared with the process's previous send to that key.
        firsts = vids
        if len(vids) > 1:
            keys = set(map(key_of.__getitem__, vids))
            indexes = list(map(index.__getitem__, vids))
            if len(keys) > 1 or indexes != list(range(indexes[0], indexes[0] + len(indexes))):
                check_within(history, orders, findings, op)
            firsts = (
                vids[:1] if len(keys) == 1 else list({key_of[vid]: vid for vid in reversed(vids)}.values())
            )
        for first in firsts:
            before = last_by_key.get(key_of[first])
            if before is not None and index[first] != UNKNOWN and index[first] <= index[before]:
                other = history.v_op[before]
                may_be_late = history.outcome[other] == INFO and not same_producer(history, other, op)
                template = "process {} sent {!r} to {} after {!r}, which is at a higher offset"
                details = process, history.v_value[first], say_key(history, first), history.v_value[before]
                findings.add("nonmonotonic-send", [other, op], template, *details, allowed=may_be_late)
        if len(firsts) == 1:
            last_by_key[key_of[firsts[0]]] = vids[-1]
        else:
            for vid in vids:
                last_by_key[key_of[vid]] = vid


def same_producer(history: History, first: int, other: int) -> bool:
    """Whether both ops are of one idempotent producer."""
    return UNKNOWN != history.producer[first] == history.producer[other]


def check_within(history: History, orders: Orders, findings: Findings, op: int) -> None:
    """Check the order of one op's sends to each key."""
    before: dict[int, int] = {}
    for vid in history.sends[op]:
        key = history.v_key[vid]
        index = orders.index[vid]
        last = before.get(key)
        before[key] = vid
        if last is None or index == UNKNOWN or orders.index[last] == UNKNOWN:
            continue
        details = history.v_value[last], history.v_value[vid], history.keys[key]
        if index <= orders.index[last]:
            findings.add(
                "int-nonmonotonic-send",
                [op],
                "{!r}, then {!r} was sent to {}, which has them reversed",
                *details,
            )
        elif index > orders.index[last] + 1:
            template = "between {!r} and {!r} of one operation, {} has other records"
            findings.add("int-send-skip", [op], template, *details, allowed=True)


def check_realtime(history: History, orders: Orders, findings: Findings) -> None:
    """Find, beyond Jepsen, `realtime-order`: a record sent after another was acknowledged has the lower offset.

    From the end of each log, the earliest acknowledgement of a higher offset is kept. Operations of one process
    are left to `nonmonotonic-send`.
    """
    ends_of_acked = history.end
    if history.outcome.count(OK) < len(history.outcome):
        ends_of_acked = [
            end if outcome == OK else NEVER for end, outcome in zip(history.end, history.outcome, strict=True)
        ]
    for key, vids in enumerate(orders.vids):
        if key in orders.doubled:
            vids = list(dict.fromkeys(vids))  # noqa: PLW2901  # the places at which a value is first
        ops = list(map(history.v_op.__getitem__, reversed(vids)))
        if UNKNOWN in ops:
            ops = [op for op in ops if op != UNKNOWN]
        ends = map(ends_of_acked.__getitem__, ops)
        # A quick test first: did any send begin after a send at a higher offset had been acknowledged?
        if not any(map(lt, accumulate(ends, min), map(history.begin.__getitem__, ops))):
            continue
        # The earliest acknowledgement, and the earliest of any other process.
        best = other = None
        for op in ops:
            if best is None or ends_of_acked[op] < ends_of_acked[best]:
                if best is not None and history.process[best] != history.process[op]:
                    other = best
                best = op
            elif history.process[best] != history.process[op] and (
                other is None or ends_of_acked[op] < ends_of_acked[other]
            ):
                other = op
            witness = best if history.process[best] != history.process[op] else other
            if witness is not None and ends_of_acked[witness] < history.begin[op]:
                template = "a record that was sent to {} after another was acknowledged is at a lower offset"
                findings.add("realtime-order", [witness, op], template, history.keys[key])
