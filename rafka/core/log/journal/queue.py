"""What the logs of a node see of its journal. `journal.py` acts on it at the end of the turn."""

from typing import Final, Generic, TypeVar

from rafka.core.types import File

WRITE_BYTES_MAX: Final = 64 << 10
"""A larger write is synced in its segment: a second copy would cost more than that sync."""

L = TypeVar("L")
W = TypeVar("W")


class JournalQueue(Generic[L, W]):
    """The writes W of logs L that wait for the journal's next sync, and the logs' requests."""

    __slots__ = ("blocked", "held", "is_checkpoint_due", "is_disk_full", "is_open", "writes")

    def __init__(self) -> None:
        self.is_open = False
        """Whether the journal takes writes."""
        self.writes: list[tuple[L, W]] = []
        self.held: dict[File, int] = {}
        """The directories for which a crash may leave entries, each with the base offset of the oldest such segment."""
        self.blocked: dict[L, None] = {}
        """The logs to flush after the next checkpoint."""
        self.is_checkpoint_due = False
        self.is_disk_full = False
        """Whether a log needs the journal's space."""

    def release(self, directory: File) -> bool:
        """Return whether the journal has no entries for a directory. If it has, ask for a checkpoint."""
        if directory not in self.held:
            return True
        self.is_checkpoint_due = True
        return False
