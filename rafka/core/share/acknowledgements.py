"""The acknowledgements in ShareFetch and ShareAcknowledge. Sources: KIP-932, KIP-1222."""

from collections.abc import Iterable
from itertools import groupby
from typing import Final, NamedTuple, Protocol

GAP: Final = 0
"""The consumer found no record at an acquired offset."""
ACCEPT: Final = 1
RELEASE: Final = 2
REJECT: Final = 3
RENEW: Final = 4
RETURN: Final = 100
"""A worker gives back a job that it has not started, so the delivery does not count. Kafka lacks this type."""
RUN_ALONE: Final = 101
"""A worker is about to run this job and no other, so a crash is the job's fault. Kafka lacks this type too."""

_ALWAYS_ALLOWED: Final = frozenset([GAP, ACCEPT, RELEASE, REJECT])


class AcknowledgedRange(NamedTuple):
    """Consecutive offsets with one type of acknowledgement."""

    first_offset: int
    last_offset: int
    kind: int
    """One of the types above."""


class AnyAcknowledgementBatch(Protocol):
    """The `AcknowledgementBatch` of either request. It has one type for all offsets, or one for each."""

    first_offset: int
    last_offset: int
    acknowledge_types: list[int]


def acknowledged_ranges(
    batches: Iterable[AnyAcknowledgementBatch], *, may_renew: bool, is_worker: bool = False
) -> list[AcknowledgedRange] | None:
    """Return one partition's acknowledgements as ascending, disjoint ranges; None if they are malformed."""
    allowed = _ALWAYS_ALLOWED.union([RENEW] if may_renew else [], [RETURN, RUN_ALONE] if is_worker else [])
    ranges: list[AcknowledgedRange] = []
    for batch in batches:
        first, last, kinds = batch.first_offset, batch.last_offset, batch.acknowledge_types
        previous = ranges[-1].last_offset if ranges else -1
        if not previous < first <= last or len(kinds) not in (1, last - first + 1):
            return None
        if not allowed.issuperset(kinds):
            return None
        if len(kinds) == 1:
            ranges.append(AcknowledgedRange(first, last, kinds[0]))
            continue
        for kind, run in groupby(kinds):
            length = len(list(run))
            ranges.append(AcknowledgedRange(first, first + length - 1, kind))
            first += length
    return ranges
