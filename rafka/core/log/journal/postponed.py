"""Finishes the replay of a journal for which a start found no disk space.

The start goes on without the logs whose entries could not be written: they stay offline, and can only be deleted.
The journal's files stay on disk meanwhile, and the next start would replay all of them again. So every log with an
entry is held (rule 3 in `journal.py`), and no new journal begins until the replay is complete.
"""

from collections.abc import Iterable
from typing import Final

from rafka.core.errors import StorageError
from rafka.core.log.journal import replay
from rafka.core.log.journal.journal import Journal
from rafka.core.log.state import LogState
from rafka.core.script import Script, run
from rafka.core.time_units import SECOND
from rafka.core.types import File, MonoNs, Now

RETRY_NS: Final = SECOND
POSTPONED: Final = (
    "the disk is full. The journal keeps the acknowledged records, and their partitions are offline until there is "
    "space for them: delete a topic, remove other programs' files, or enlarge the disk"
)


class PostponedReplay:
    """The entries of the last process's journal that wait for disk space.

    `journal` must not have begun. `restored` has the ranges that the start was able to write.
    """

    def __init__(self, journal: Journal, writes: replay.SegmentWrites, restored: dict[File, range]) -> None:
        self._journal = journal
        self._out = journal.out
        self._writes = writes
        self._restored_ends = {file: written.stop for file, written in restored.items()}
        journal.queue.unreplayed = {_directory_of(file) for file in writes}
        journal.queue.held = dict.fromkeys(sorted(journal.queue.unreplayed), 0)
        self._out.note("error", "journal not replayed", segments=len(writes), reason=POSTPONED)

    def begin(self, logs: Iterable[LogState], now: Now) -> None:
        """Hold the logs that the start has recovered, which they could not be until now, and begin to retry."""
        self._journal.queue.held |= {_directory_of(file): 0 for file in self._restored_ends}
        for log in logs:
            # Recovery has cut a torn tail that has entries. A second replay would put them over new batches.
            if any(segment.size_bytes < self._restored_ends.get(segment.file, 0) for segment in log.segments):
                log.wait_for_space()
        self._retry(now)

    def _retry(self, _now: Now) -> None:
        run(self._finish(), self._out, self._on_attempt)

    def _finish(self) -> Script[bool]:
        """Restore the remaining segments and remove the journal. Return whether that has succeeded."""
        try:
            for file in list(self._writes):
                yield from replay.restore(self._writes, (yield from replay.existing([file])))
                del self._writes[file]
            yield from replay.remove_journal()
        except StorageError:
            return False
        return True

    def _on_attempt(self, is_finished: bool, now: Now) -> None:
        if not is_finished:
            self._out.alarms.set(self._retry, MonoNs(now.mono + RETRY_NS))
            return
        self._out.note("info", replay.REPLAYED)
        self._journal.queue.unreplayed = set()
        self._journal.update_held(now)
        self._journal.begin()


def _directory_of(file: File) -> File:
    return File(file.rpartition("/")[0])
