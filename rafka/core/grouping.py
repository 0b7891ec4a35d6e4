"""Grouping of pairs by key. Kafka's messages nest partitions under their topic, while the code keeps flat pairs."""

from collections.abc import Iterable
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")


def grouped(pairs: Iterable[tuple[K, V]]) -> dict[K, list[V]]:
    """Collect the values of equal keys, in order."""
    groups: dict[K, list[V]] = {}
    for key, member in pairs:
        groups.setdefault(key, []).append(member)
    return groups


def repeated(named: Iterable[K]) -> dict[K, int]:
    """Return the duplicates with their counts, in linear time: a request may have a million entries."""
    counts: dict[K, int] = {}
    for key in named:
        counts[key] = counts.get(key, 0) + 1
    return {key: count for key, count in counts.items() if count > 1}
