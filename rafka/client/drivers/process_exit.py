"""Runs a function when the process ends, also in the workers that end with `os._exit` and so skip `atexit`."""

import atexit
import os
import sys
from collections.abc import Callable


class ExitHook:
    """A function that runs at the end of the process. It may run more than once."""

    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function
        self._multiprocessing_pid = 0
        atexit.register(function)

    def cover_worker(self) -> None:
        """Also register with `multiprocessing` and Celery, if the process uses them. Call this in each process."""
        multiprocessing_util = sys.modules.get("multiprocessing.util")
        if hasattr(multiprocessing_util, "Finalize") and self._multiprocessing_pid != os.getpid():
            from multiprocessing.util import register_after_fork

            self._add_finalizer()
            # A fork server's worker drops its finalizers after it has imported the main module.
            register_after_fork(self, ExitHook._add_finalizer)
        if shutdown_signal := getattr(sys.modules.get("celery.signals"), "worker_process_shutdown", None):
            shutdown_signal.connect(self._run, weak=False, dispatch_uid=self._function.__module__)

    def _add_finalizer(self) -> None:
        from multiprocessing.util import Finalize

        self._multiprocessing_pid = os.getpid()
        Finalize(None, self._run, exitpriority=-1)

    def _run(self, **_details: object) -> None:
        self._function()
