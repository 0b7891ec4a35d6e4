"""An asyncio loop in a background thread, through which the synchronous connectors use asyncio libraries."""

import asyncio
import threading
from collections.abc import Coroutine
from typing import Any, TypeVar

from rafka.connect.connectors.messaging.messages import TIMEOUT_S

T = TypeVar("T")


class BackgroundLoop:
    """Runs coroutines for another thread. The loop keeps running between calls, so heartbeats are still answered."""

    def __init__(self) -> None:
        started = threading.Event()

        async def main() -> None:
            self._loop, self._closing = asyncio.get_running_loop(), asyncio.Event()
            self._loop.set_exception_handler(lambda *_: None)  # a failure also reaches the caller of `run`
            started.set()
            await self._closing.wait()

        self._thread = threading.Thread(target=asyncio.run, args=[main()], name="rafka-asyncio", daemon=True)
        self._thread.start()
        started.wait()

    def run(self, work: Coroutine[Any, Any, T], timeout_s: float = 2 * TIMEOUT_S) -> T:
        """Return a coroutine's result. Raises TimeoutError, and ConnectionError if its library cancels it."""

        async def bounded() -> T:
            try:
                return await asyncio.wait_for(work, timeout_s)
            except asyncio.CancelledError:
                raise ConnectionError("the connection to the server is lost") from None

        return asyncio.run_coroutine_threadsafe(bounded(), self._loop).result()

    def close(self, last: Coroutine[Any, Any, object] | None) -> None:
        """Run a last coroutine for a moment, and cancel all that is left."""
        try:
            if last is not None:
                self.run(last, 5)
        finally:
            self._loop.call_soon_threadsafe(self._closing.set)
            self._thread.join(TIMEOUT_S)
