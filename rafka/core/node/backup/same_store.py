"""Lets a leader check that it has the same object store as the backup's coordinator, before it uploads anything.

A restore point would otherwise name objects that are in another store. The coordinator stores a chain's marker before
it asks for copies, so the leader looks for that marker. This needs nothing from the metadata.
"""

from typing import Final

from rafka.core.backup.names import CHAINS, ChainId
from rafka.core.backup.reads import BackupError, DamagedBackup, ensure_stored
from rafka.core.effects import GetObject
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.time_units import SECOND

OTHER_STORE: Final = "its store is not that of the coordinating broker"
TRUSTED_NS: Final = 2 * SECOND
"""For how long a marker that was found is not looked for again. A read before each upload would slow the copies."""


@mutable(repr=False)
class MarkerCheck:
    """Looks for the markers of chains in one broker's store, and remembers the recent successes."""

    _found_at: dict[ChainId, int] = field(factory=dict)

    def ensure_same_store(self, chain: ChainId, mono_ns: int) -> Script[None]:
        """Raise BackupError unless the store has a chain's marker."""
        self._found_at = {
            known: found_ns for known, found_ns in self._found_at.items() if mono_ns < found_ns + TRUSTED_NS
        }
        if chain in self._found_at:
            return
        marker = chain.folder(CHAINS)
        try:
            ensure_stored((yield GetObject(marker, 0, 1)))
        except DamagedBackup:
            raise BackupError(f"{OTHER_STORE}, since it lacks {marker}") from None
        self._found_at[chain] = mono_ns
