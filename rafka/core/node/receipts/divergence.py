"""Finds where a replica's hash tree and its log differ, after the log was truncated."""

from rafka.core.log.log import Log
from rafka.core.receipts.batches import (
    unless_failed,
)
from rafka.core.receipts.tree import HashTree
from rafka.core.script import Script


def size_before_divergence(log: Log, tree: HashTree) -> Script[int | None]:
    """Return the largest size at which the tree still agrees with the log, or None if all of it agrees."""
    agreeing_size = tree.first - 1
    differing_size = tree.size
    if (yield from _is_in_log(log, tree, differing_size)):
        return None
    while differing_size - agreeing_size > 1:
        middle = (agreeing_size + differing_size) // 2
        if (yield from _is_in_log(log, tree, middle)):
            agreeing_size = middle
        else:
            differing_size = middle
    return agreeing_size


def _is_in_log(log: Log, tree: HashTree, size: int) -> Script[bool]:
    """Return whether the last batch of a tree of this size is in the log, or was deleted or compacted from it."""
    end, epoch = yield from tree.end_at(size)
    if size == 0 or end <= log.log_start_offset:
        return True
    if end > log.written_offset:
        return False
    header = unless_failed((yield from log.checked_header(end - 1)))
    return header.base_offset >= end or (header.last_offset + 1, header.leader_epoch) == (end, epoch)
