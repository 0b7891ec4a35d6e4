"""Periodic work in a thread, which keeps a membership or a lock while the command's output blocks."""

from collections.abc import Callable
from threading import Event, Thread
from types import TracebackType
from typing import Self

from rafka.core.errors import RafkaError

INTERRUPT_S = 3.0
"""How long an interrupted command waits for a broker."""


class PeriodicThread:
    """Calls `work` at an interval during a `with` block. A RafkaError ends the calls, and is raised after the block."""

    def __init__(self, work: Callable[[], None], interval_s: float) -> None:
        self.failure: RafkaError | None = None
        self._stopped = Event()
        self._thread = Thread(target=self._run, args=(work, interval_s), daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stopped.set()
        self._thread.join(None if error is None else INTERRUPT_S)
        if error is None and self.failure is not None:
            raise self.failure

    @property
    def is_running(self) -> bool:
        """Whether the thread has not ended. After an exception in the block, a call may still be under way."""
        return self._thread.is_alive()

    def _run(self, work: Callable[[], None], interval_s: float) -> None:
        try:
            while not self._stopped.wait(interval_s):
                work()
        except RafkaError as error:
            self.failure = error
