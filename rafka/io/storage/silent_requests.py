"""Repeats a request to the object store that gets no answer, while the first attempt goes on.

A store now and then leaves one request unanswered, and a second request usually takes another path. A short timeout
would do the same, but would also fail every request to a store that is merely slow.
"""

from collections.abc import Callable
from queue import Empty, SimpleQueue
from threading import Semaphore, Thread

from rafka.core.backoff import Backoff
from rafka.core.events import DiskEvent

PATIENCE_S = Backoff(1.5, 6.0)
"""How long a small request may stay unanswered before each repeat."""
SLOW_BYTES_PER_S = 4 << 20
"""A request also gets the time that its bytes need at this speed."""
REPEATS_MAX = 2
"""The most repeats of one request."""
OPEN_REPEATS_MAX = 4
"""The most unanswered repeats of one `RequestRepeater`, so that it adds little load to an overloaded store."""


class RequestRepeater:
    """Performs requests that are safe to make twice, and returns the first answer of any attempt."""

    def __init__(self) -> None:
        self._open_repeats = Semaphore(OPEN_REPEATS_MAX)

    def perform(self, attempt: Callable[[], DiskEvent], size_bytes: int) -> DiskEvent:
        """Call `attempt`, which must not raise, in one or more threads. Block until one call has returned."""
        answers: SimpleQueue[DiskEvent] = SimpleQueue()

        def repeat() -> None:
            answer = attempt()
            self._open_repeats.release()
            answers.put(answer)

        Thread(target=lambda: answers.put(attempt()), name="rafka-store-attempt", daemon=True).start()
        repeats = 0
        while repeats < REPEATS_MAX:
            try:
                return answers.get(timeout=PATIENCE_S.pause(repeats) + size_bytes / SLOW_BYTES_PER_S)
            except Empty:
                if self._open_repeats.acquire(blocking=False):
                    repeats += 1
                    Thread(target=repeat, name="rafka-store-repeat", daemon=True).start()
        return answers.get()
