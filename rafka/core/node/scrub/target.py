"""The interface between a scrub's schedule and what it checks: the local logs, or the objects in the store."""

from enum import Enum, auto
from typing import Protocol

from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.shape import value


class Soundness(Enum):
    """What a check says about the data."""

    SOUND = auto()
    """It is as it was written, or it has been deleted."""
    DAMAGED = auto()
    UNKNOWN = auto()
    """It could not be read this time."""


@value
class ScrubResult:
    """The result of one step of a scrub."""

    soundness: Soundness
    next_offset: int
    """Where the pass continues. It is above the offset that was checked."""
    size_bytes: int = 0
    """The number of bytes that were checked."""
    cost_bytes: int = 0
    """What the step counts as for the rate limit. Many small batches or requests cost more than their size."""
    damaged_offset: int = -1
    """If there is damage, the offset with which `check_again` finds it."""


class ScrubTarget(Protocol):
    """One kind of stored data, addressed by partition and offset."""

    def end_offset(self, partition: Partition) -> int | None:
        """Return the offset at which a partition's data ends; None if this node cannot check it now."""

    def check(self, partition: Partition, offset: int, pass_number: int) -> Script[ScrubResult]:
        """Check a few megabytes at most, at or after `offset`. Report any damage, and begin its repair."""

    def check_again(self, partition: Partition, offset: int) -> Script[ScrubResult]:
        """Repeat the check of an offset at which damage was found."""

    def count_damaged(self) -> int:
        """Return the number of logs or objects that are known to be damaged now."""
