"""Checks in a history that committed offsets persist, and that a client's watermarks never decrease.

Jepsen's Kafka test lacks these anomalies: `commit-regress`, `unwritten-commit`, `commit-ahead`,
`double-processing`, `watermark-regress`. All checks are cheap, and are skipped if the history has no such
operations.

As in `history.py`, a key is the number of a partition, an op the number of an operation, and a segment the records
of one key that one poll returned. Line numbers serve as time. Anomalies are added to a `Findings`.
"""

from bisect import bisect_left

from rafka.sim.check.history import FAIL, INFO, NEVER, OK, UNKNOWN, Commit, History, Watermarks
from rafka.sim.check.orders import Orders, excused
from rafka.sim.check.report import Findings

GroupKey = tuple[str, int]
"""A group's id and a partition's number."""


def check_groups(history: History, orders: Orders, found: Findings) -> None:
    """Check group offsets and watermarks."""
    writes: dict[GroupKey, list[Commit]] = {}
    for row in history.commits:
        if history.outcome[row.op] != FAIL:
            writes.setdefault((row.group, row.key), []).append(row)
    reads: dict[GroupKey, list[Commit]] = {}
    for row in history.committed:
        reads.setdefault((row.group, row.key), []).append(row)
    committing_ops = {row.op for row in history.commits}
    # A transaction with an unknown outcome may have committed offsets that the history does not show.
    in_doubt = bool(reads) and any(
        history.outcome[op] == INFO and f == "txn" and op not in committing_ops
        for op, f in enumerate(history.f)
    )
    for group_key, rows in reads.items():
        check_committed(history, writes.get(group_key, []), rows, found, in_doubt=in_doubt)
    if history.commits:
        check_ahead(history, orders, writes, found)
        check_double(history, found)
    if history.watermarks:
        check_watermarks(history, found)


def check_committed(
    history: History, writes: list[Commit], reads: list[Commit], findings: Findings, *, in_doubt: bool
) -> None:
    """Check the reads of one group's offset for one key against the commits.

    A read may return the value of any commit that began before the read ended, unless another commit lies entirely
    between the two. Initially there is no offset. `in_doubt` means that a transaction with an unknown outcome may
    have committed offsets that the history does not record.
    """
    acknowledged = sorted(
        (history.end[row.op], history.begin[row.op]) for row in writes if history.outcome[row.op] == OK
    )
    ends = [end for end, _ in acknowledged]
    # `newest[n]` is the latest invocation among the first n commits to be acknowledged.
    newest = [0]
    for _, begin in acknowledged:
        newest.append(max(newest[-1], begin))
    by_offset: dict[int, list[int]] = {}
    for row in writes:
        by_offset.setdefault(row.offset, []).append(row.op)
    for read in reads:
        begin, end = history.begin[read.op], history.end[read.op]
        # A commit that ended before this line had been replaced when the read began.
        overwritten = newest[bisect_left(ends, begin)]
        ops = [op for op in by_offset.get(read.offset, ()) if history.begin[op] < end]
        fresh = any(history.end[op] >= overwritten for op in ops)
        details = read.group, history.keys[read.key], "none" if read.offset == UNKNOWN else read.offset
        if fresh or (read.offset == UNKNOWN and overwritten == 0):
            continue
        if ops or read.offset == UNKNOWN:
            later = next(row.op for row in writes if history.begin[row.op] == overwritten)
            template = "the offset of {} for {} was read as {}, which a later commit had replaced"
            findings.add("commit-regress", [*ops[:1], later, read.op], template, *details)
        elif not in_doubt:
            template = "the offset of {} for {} was read as {}, which no client had committed"
            findings.add("unwritten-commit", [read.op], template, *details)


def check_ahead(
    history: History, orders: Orders, writes: dict[GroupKey, list[Commit]], findings: Findings
) -> None:
    """Find commits beyond records that no member of the group had received.

    A group that has not read a key may commit any position, since it may start at the end. So may a consumer between a
    seek and its next read. Offsets in declared holes are ignored.
    """
    members: dict[str, set[int]] = {}
    for row in history.commits:
        members.setdefault(row.group, set()).add(history.process[row.op])
    # An indeterminate poll may have returned any record.
    unknown_polls: dict[str, list[tuple[int, int]]] = {group: [] for group in members}
    for op, f in enumerate(history.f):
        if f in ("poll", "txn") and history.outcome[op] == INFO and not history.segments[op]:
            for group, processes in members.items():
                if history.process[op] in processes:
                    unknown_polls[group].append((history.begin[op], NEVER))
    for (group, key), rows in writes.items():
        polled: list[tuple[int, int]] = []
        for segment, segment_key in enumerate(history.s_key):
            op = history.s_op[segment]
            if segment_key == key and history.process[op] in members[group] and history.s_offsets[segment]:
                known_from = history.begin[op] if history.end[op] == NEVER else history.end[op]
                polled.append((known_from, max(history.s_offsets[segment])))
        polled += unknown_polls[group]
        polled.sort()
        lines = [line for line, _ in polled]
        # `highest[n]` is the highest offset that the first n polls have returned.
        highest = [UNKNOWN]
        for _, offset in polled:
            highest.append(max(highest[-1], offset))
        offsets = orders.offsets[key]
        if key in history.holes:
            offsets = [offset for offset in offsets if not excused(history, key, [offset])]
        seeks = seeks_of(history, key, members[group])
        for row in rows:
            # A transaction polls and commits in one operation; its polled records may be unknown.
            has_polled = bool(history.segments[row.op])
            deadline = 1 + (history.end[row.op] if has_polled else history.begin[row.op])
            reached = highest[bisect_left(lines, deadline)]
            last = bisect_left(offsets, row.offset) - 1  # the index of the last record below the commit
            passes_unread_record = reached != UNKNOWN and last >= 0 and offsets[last] > reached
            if passes_unread_record:
                if any(seek_line < deadline <= read_line for seek_line, read_line in seeks):
                    continue
                template = "{} committed {} for {}, but had read up to {} only, and there is a record at {}"
                details = group, row.offset, history.keys[key], reached, offsets[last]
                findings.add("commit-ahead", [row.op], template, *details)


def seeks_of(history: History, key: int, members: set[int]) -> list[tuple[int, int]]:
    """Return the line of each seek of `members` in a key, with the line of that process's next read there."""
    # A rebalance log also yields "seek" rows. Only those of explicit seek operations count.
    asked = {history.end[op] for op, f in enumerate(history.f) if f == "seek"}
    seeks = [
        row
        for row in history.assignments
        if row.line in asked and row.how == "seek" and key in row.keys and row.process in members
    ]
    if not seeks:
        return []
    reads: dict[int, list[int]] = {row.process: [] for row in seeks}
    for op, segment_key, offsets in zip(history.s_op, history.s_key, history.s_offsets, strict=True):
        if segment_key == key and offsets and history.process[op] in reads:
            reads[history.process[op]].append(op)
    seek_lines = []
    for row in seeks:
        ops = reads[row.process]
        index = bisect_left(ops, row.line, key=history.begin.__getitem__)
        seek_lines.append((row.line, history.end[ops[index]] if index < len(ops) else NEVER))
    return seek_lines


def check_double(history: History, findings: Findings) -> None:
    """Find input records that two committed transactions of one group processed.

    A transaction has processed the records that it polled, or its process polled since its last transaction, below the
    offset that it commits.
    """
    commits: dict[int, list[Commit]] = {}
    for row in history.commits:
        if history.f[row.op] == "txn":
            commits.setdefault(row.op, []).append(row)
    if not commits:
        return
    # By group and key: the transaction that has processed each offset.
    done: dict[GroupKey, dict[int, int]] = {}
    # By process and key: the offsets polled since the process's last transaction.
    pending: dict[int, dict[int, set[int]]] = {}
    for op, segments in enumerate(history.segments):
        polled = pending.setdefault(history.process[op], {})
        for segment in segments:
            polled.setdefault(history.s_key[segment], set()).update(history.s_offsets[segment])
        if history.f[op] != "txn":
            continue
        if history.outcome[op] == OK:
            for row in commits.get(op, ()):
                before = done.setdefault((row.group, row.key), {})
                for offset in sorted(
                    polled_offset for polled_offset in polled.get(row.key, ()) if polled_offset < row.offset
                ):
                    if offset in before:
                        template = "the record at {} of {} was processed by two committed transactions of {}"
                        details = offset, history.keys[row.key], row.group
                        findings.add("double-processing", [before[offset], op], template, *details)
                    before[offset] = op
        polled.clear()


def check_watermarks(history: History, findings: Findings) -> None:
    """Find watermarks that one process saw decrease, or fall below a record that it had read."""
    by_op: dict[int, list[Watermarks]] = {}
    for row in history.watermarks:
        by_op.setdefault(row.op, []).append(row)
    # By process and key: the latest known watermarks, and the highest offset read with the op that read it.
    last: dict[tuple[int, int], Watermarks] = {}
    read: dict[tuple[int, int], tuple[int, int]] = {}
    for op, segments in enumerate(history.segments):
        process = history.process[op]
        for segment in segments:
            if history.s_offsets[segment] and history.outcome[op] != INFO:
                process_key = process, history.s_key[segment]
                read[process_key] = max(
                    read.get(process_key, (UNKNOWN, op)), (max(history.s_offsets[segment]), op)
                )
        for row in by_op.get(op, ()):
            process_key = process, row.key
            before = last.get(process_key, row)
            for name in ("start", "stable", "high"):
                now, was = getattr(row, name), getattr(before, name)
                if UNKNOWN < now < was:
                    template = "process {} saw the {} offset of {} go back from {} to {}"
                    details = process, name, history.keys[row.key], was, now
                    findings.add("watermark-regress", [before.op, op], template, *details)
            top, reader = read.get(process_key, (UNKNOWN, op))
            if UNKNOWN < row.high <= top:
                template = "process {} was told the high watermark {} of {}, but had read offset {}"
                findings.add(
                    "watermark-regress", [reader, op], template, process, row.high, history.keys[row.key], top
                )
            # Of start, stable and high, each one that this row omits keeps its earlier value.
            kept = [now if now != UNKNOWN else was for now, was in zip(row[2:], before[2:], strict=True)]
            last[process_key] = Watermarks(op, row.key, *kept)
