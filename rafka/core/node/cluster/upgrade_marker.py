"""Keeps the file `.finalized` in the data directory exactly while the cluster cannot be downgraded to 0.1.0.

Release 0.1.0 cannot replay the write-ahead journal. A starting node must decide whether to use the journal before
it has read any metadata, so it uses the journal only if this marker file exists.
"""

from rafka.core.effects import SyncDir, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.log.directory import ROOT, ensure, entries_of
from rafka.core.log.formats.journal import FINALIZED
from rafka.core.metadata.features import RELEASE_MARKER, release_text
from rafka.core.metadata.nodes.releases import allows_journal, previous_release
from rafka.core.node.context import NodeContext
from rafka.core.script import Script, run
from rafka.core.types import MonoNs, Now

RETRY_NS = 5_000_000_000


class UpgradeMarker:
    """Creates or removes the marker file of one node as the metadata changes."""

    def __init__(self, node: NodeContext) -> None:
        self.out, self.image = node.out, node.image
        self._is_serving = False
        self._is_writing = False
        self._marked: int | None = None
        """The previous release that the directory reflects."""

    def on_begin(self, now: Now) -> None:
        """Begin, now that the image is current."""
        self._is_serving = True
        self._follow(now)

    def on_metadata(self, _topics: list[str], now: Now) -> None:
        """Follow the image."""
        self._follow(now)

    def on_drain(self, _now: Now) -> bool:
        """Return whether the node may stop."""
        self._is_serving = False
        return not self._is_writing

    def _follow(self, _now: Now) -> None:
        previous = previous_release(self.image)
        if self._is_serving and not self._is_writing and previous != self._marked:
            self._is_writing = True
            run(self._mark(previous), self.out, self._on_marked)

    def _mark(self, previous: int) -> Script[bool]:
        try:
            exists = any(entry.name == FINALIZED for entry in (yield from entries_of(ROOT)) or ())
            is_wanted = allows_journal(previous)
            if exists != is_wanted:
                ensure((yield Write(FINALIZED, 0, [RELEASE_MARKER]) if is_wanted else Unlink(FINALIZED)))
            ensure((yield SyncDir(ROOT)))
        except StorageError as error:
            self.out.note_failure("warning", "upgrade not noted", error, reason=str(error))
            return False
        if previous and not self._marked:
            advice = "run `rafka upgrade check`"
            self.out.note("info", "upgrade not finalized", previous=release_text(previous), hint=advice)
        self._marked = previous
        return True

    def _on_marked(self, is_done: bool | None, now: Now) -> None:
        self._is_writing = False
        if is_done:
            self._follow(now)
        else:
            self.out.alarms.set(self._follow, MonoNs(now.mono + RETRY_NS))
