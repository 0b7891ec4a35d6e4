"""The file `.tenant-usage`, in which one run of a broker tells the next what the usage topic may lack.

A stopping broker often cannot write to the topic, because it leads the partition itself or the whole cluster stops.
It saves its last records here, and the next run sends them. Records hold totals, so sending one twice does no harm.
"""

import json
from collections.abc import Callable, Mapping
from typing import Final

from rafka.core.effects import Unlink
from rafka.core.errors import StorageError
from rafka.core.log.directory import ROOT, content, entries_of
from rafka.core.log.formats.checkpoint import TEMPORARY, replace
from rafka.core.machine import Outbox
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable, value
from rafka.core.types import File, Now

USAGE_FILE: Final = File(".tenant-usage")
_LEFTOVER: Final = File(f"{USAGE_FILE}.0{TEMPORARY}")
"""What a crash during a write leaves. A shorter content would not overwrite all of it."""


@value
class SavedUsage:
    """The content of the file."""

    running_since_ms: int = 0
    """The start of a run that has not stopped cleanly, or 0. A starting broker that finds a time here has crashed."""
    records: Mapping[str, bytes] = field(factory=dict)
    """The last records of stopped runs that are not known to be in the topic, by their keys in `UsageWriter`."""


@mutable(repr=False)
class UsageFile:
    """Reads the file once, and then replaces it with one write at a time. Failures are logged, and not retried."""

    out: Outbox
    is_busy: bool = False
    """Whether a write is in flight."""
    _wanted: SavedUsage | None = None
    """The content of the latest call of `save`."""

    def load(self, on_loaded: Callable[[SavedUsage, Now], None]) -> None:
        """Read the file. A missing or damaged one counts as empty."""
        run(self._read(), self.out, on_loaded)

    def save(self, saved: SavedUsage) -> None:
        """Write this content, unless the file has it already. Call this only after `load` has delivered."""
        if saved != self._wanted:
            self._wanted = saved
            if not self.is_busy:
                self.is_busy = True
                run(self._write(), self.out)

    def _read(self) -> Script[SavedUsage]:
        try:
            sizes = {entry.name: entry.size for entry in (yield from entries_of(ROOT)) or ()}
            if _LEFTOVER in sizes:
                yield Unlink(_LEFTOVER)
            if USAGE_FILE not in sizes:
                return SavedUsage()
            fields = json.loads((yield from content(USAGE_FILE, sizes[USAGE_FILE])))
            records = {key: text.encode() for key, text in fields["records"].items()}
            return SavedUsage(int(fields["running_since_ms"]), records)
        except (StorageError, ValueError, LookupError, TypeError, AttributeError) as error:
            self.out.note("warning", "tenant usage not read", file=USAGE_FILE, reason=str(error))
            return SavedUsage()

    def _write(self) -> Script[None]:
        written = None
        while (saved := self._wanted) is not None and saved is not written:
            written = saved
            records = {key: payload.decode() for key, payload in saved.records.items()}
            text = json.dumps({"running_since_ms": saved.running_since_ms, "records": records})
            try:
                yield from replace(USAGE_FILE, text.encode(), 0)
            except StorageError as error:
                self.out.note("warning", "tenant usage not saved", file=USAGE_FILE, reason=str(error))
        self.is_busy = False
