"""Keeps the first set-up of a test's fixtures, in case they cannot be set up a second time.

A fixture that creates a table with a fixed name and never drops it works only once. So does one that adds the same
rows again. By the time a second set-up has shown this, it is too late to set the fixtures up for the remaining seeds.
So the first seed leaves a copy of its process, the "standby", just before it calls the test. If the standby is
needed, the remaining seeds are its forks.
"""

import os
import pickle
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from rafka.core.errors import RafkaError
from rafka.testing.simulation.launch import WorkerVerdict
from rafka.testing.simulation.saved_files import SavedFiles
from rafka.testing.simulation.search import SearchProgress, fork
from rafka.testing.simulation.shared_files import FileWatch

ResumedSearch = Callable[[SearchProgress, SavedFiles], WorkerVerdict]
"""Finishes a search in the standby."""


class Standby:
    """The link to the standby process. The worker creates this object before it forks any seed."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._request_reader, self._request_writer = os.pipe()
        self._verdict_reader, self._verdict_writer = os.pipe()

    @property
    def has_started(self) -> bool:
        """Whether any run has set up the fixtures and called `start`."""
        return self._folder.exists()

    def start(self, created: tuple[Path, ...], resume: ResumedSearch) -> None:
        """Fork the standby from this run. `created` has the files and directories that the set-up has made."""
        self._folder.mkdir()
        if child := fork():
            with suppress(ChildProcessError):  # a fixture may ignore SIGCHLD
                os.waitpid(child, 0)
            return
        try:
            if FileWatch.running is not None:
                FileWatch.running.stop_after_set_up()
            _release_descriptors(keep={self._request_reader, self._verdict_writer})
            files = SavedFiles(created, self._folder)
            if not fork():  # a second fork, so that a fixture that waits for its children does not find it
                self._serve(files, resume)
        finally:
            os._exit(0)

    def _serve(self, files: SavedFiles, resume: ResumedSearch) -> None:
        with os.fdopen(self._request_reader, "rb") as requests:
            progress = pickle.load(requests)  # noqa: S301 – from the worker
        if progress is None:
            return
        files.revive()
        try:
            verdict = resume(progress, files)
        except RafkaError as error:  # the process of a seed has died
            verdict = WorkerVerdict([], failure=str(error))
        finally:
            files.remove()
        with os.fdopen(self._verdict_writer, "wb") as verdicts:
            pickle.dump(verdict, verdicts)

    def take_over(self, progress: SearchProgress) -> WorkerVerdict | None:
        """Let the standby finish the search. Return None if it ends without a verdict."""
        os.close(self._request_reader)
        os.close(self._verdict_writer)
        with suppress(BrokenPipeError, EOFError), os.fdopen(self._verdict_reader, "rb") as verdicts:
            self._send(progress)
            verdict: WorkerVerdict = pickle.load(verdicts)  # noqa: S301 – from our own fork
            return verdict
        return None

    def dismiss(self) -> None:
        """End the standby if it is still waiting."""
        with suppress(BrokenPipeError):
            self._send(None)

    def _send(self, request: SearchProgress | None) -> None:
        with os.fdopen(self._request_writer, "wb", closefd=False) as requests:
            pickle.dump(request, requests)


def _release_descriptors(keep: set[int]) -> None:
    """Let go of sockets, pipes and file locks, which would otherwise outlive the teardown of their fixtures."""
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in {int(path.name) for path in Path("/dev/fd").iterdir()} - keep:
        with suppress(OSError):
            mode = os.fstat(descriptor).st_mode
            if stat.S_ISSOCK(mode) or stat.S_ISFIFO(mode) or _is_locked(descriptor):
                os.dup2(null, descriptor)


def _is_locked(descriptor: int) -> bool:
    return b"\nlock:" in Path(f"/proc/self/fdinfo/{descriptor}").read_bytes()
