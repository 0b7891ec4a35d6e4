"""Merkle trees as in RFC 9162, section 2.1: roots, the shapes of proofs, and their verification.

A proof is a list of the roots of spans of leaves. The spans depend only on the sizes, so a tree on disk reads just
the *perfect* subtrees (those whose size is a power of two) that `perfect_parts` names, and a tree in memory slices
its leaves.
"""

from collections.abc import Sequence
from hashlib import sha256
from typing import Final

EMPTY_ROOT: Final = sha256().digest()

LeafSpan = tuple[int, int]
"""The index of a first leaf, and the index after the last."""


def node_hash(left: bytes, right: bytes) -> bytes:
    """Return the hash of an inner node."""
    return sha256(b"\1" + left + right).digest()


def parents(level: Sequence[bytes]) -> list[bytes]:
    """Return the next level of a tree. A last node without a sibling moves up unchanged."""
    above = [sha256(b"\1" + level[right - 1] + level[right]).digest() for right in range(1, len(level), 2)]
    return [*above, level[-1]] if len(level) % 2 else above


def root_of(leaves: Sequence[bytes]) -> bytes:
    """Return the root of the tree with these leaf hashes."""
    while len(leaves) > 1:
        leaves = parents(leaves)
    return leaves[0] if leaves else EMPTY_ROOT


def perfect_parts(span: LeafSpan) -> list[LeafSpan]:
    """Split a subtree into perfect ones, largest first."""
    start, end = span
    parts = []
    while start < end:
        width = 1 << (end - start).bit_length() - 1
        parts.append((start, start + width))
        start += width
    return parts


def joined(roots: Sequence[bytes]) -> bytes:
    """Return the root of a subtree, given the roots of its `perfect_parts`."""
    if not roots:
        return EMPTY_ROOT
    root = roots[-1]
    for left in roots[-2::-1]:
        root = node_hash(left, root)
    return root


def inclusion_spans(index: int, size: int) -> list[LeafSpan]:
    """Return the subtrees whose roots lead from a leaf to the root of a tree of `size` leaves."""
    assert 0 <= index < size
    spans = []
    start = 0
    end = size
    while end - start > 1:
        middle = _middle(start, end)
        if index < middle:
            spans.append((middle, end))
            end = middle
        else:
            spans.append((start, middle))
            start = middle
    return spans[::-1]


def consistency_spans(earlier: int, size: int) -> list[LeafSpan]:
    """Return the subtrees whose roots show that the first `earlier` leaves are a prefix of `size` leaves."""
    assert 0 <= earlier <= size
    spans = []
    start = 0
    end = size
    while 0 < earlier < end:
        middle = _middle(start, end)
        if earlier <= middle:
            spans.append((middle, end))
            end = middle
        else:
            spans.append((start, middle))
            start = middle
    if start:  # otherwise this subtree is the earlier tree, whose root the verifier has
        spans.append((start, end))
    return spans[::-1]


def is_included(leaf: bytes, index: int, size: int, path: Sequence[bytes], root: bytes) -> bool:
    """Return whether a path leads from a leaf hash at `index` of `size` leaves to `root`."""
    if not 0 <= index < size:
        return False
    spans = inclusion_spans(index, size)
    if len(spans) != len(path):
        return False
    for (start, _), sibling in zip(spans, path, strict=True):
        leaf = node_hash(leaf, sibling) if start > index else node_hash(sibling, leaf)
    return leaf == root


def is_consistent(earlier: int, earlier_root: bytes, size: int, root: bytes, path: Sequence[bytes]) -> bool:
    """Return whether a path shows that one tree is a prefix of another. Equal and empty trees need no path."""
    if not 0 <= earlier <= size:
        return False
    if earlier == 0:
        return not path and earlier_root == EMPTY_ROOT and (size > 0 or root == EMPTY_ROOT)
    spans = consistency_spans(earlier, size)
    if len(spans) != len(path):
        return False
    old = new = earlier_root
    for (start, end), sibling in zip(spans, path, strict=True):
        if end == earlier:
            old = new = sibling
        elif start >= earlier:
            new = node_hash(new, sibling)
        else:
            old = node_hash(sibling, old)
            new = node_hash(sibling, new)
    return (old, new) == (earlier_root, root)


def _middle(start: int, end: int) -> int:
    """Return where RFC 9162 splits a span: after the largest power of two that is smaller than its size."""
    return start + (1 << (end - start - 1).bit_length() - 1)
