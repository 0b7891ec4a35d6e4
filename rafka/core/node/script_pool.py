"""Runs many scripts, a few at a time, so that a start with ten thousand logs does not open all their files at once.

A script is a generator that yields disk effects and receives their results (`core/script.py`).
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from rafka.core.machine import Outbox, bind
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now

T = TypeVar("T")


@mutable(repr=False)
class ScriptPool:
    """Runs at most `limit` scripts at once."""

    out: Outbox
    limit: int
    _waiting: deque[tuple[Iterator[Script[Any]], Callable[[Any, Now], None] | None]] = field(factory=deque)
    _active: int = 0

    @property
    def is_idle(self) -> bool:
        """Whether every script has finished."""
        return not self._active and not self._waiting

    @property
    def has_room(self) -> bool:
        """Whether another script would start at once."""
        return self._active < self.limit

    def add(self, script: Script[T], on_done: Callable[[T, Now], None] | None = None) -> None:
        """Run a script as soon as there is room. It has left the pool when `on_done` takes its result."""
        self.add_each(iter((script,)), on_done)

    def add_each(self, scripts: Iterator[Script[T]], on_done: Callable[[T, Now], None] | None = None) -> None:
        """Like `add` for each script, which is taken from the iterator only when there is room."""
        self._waiting.append((scripts, on_done))
        self._fill()

    def _finished(self, on_done: Callable[[Any, Now], None] | None, result: object, now: Now) -> None:
        self._active -= 1
        self._fill()
        if on_done is not None:
            on_done(result, now)

    def _fill(self) -> None:
        while self._waiting and self._active < self.limit:
            scripts, on_done = self._waiting[0]
            script = next(scripts, None)
            if script is None:
                self._waiting.popleft()
            else:
                self._active += 1
                run(self._counted(script), self.out, bind(self._finished, on_done))

    def _counted(self, script: Script[T]) -> Script[T]:
        """Run a script, and free its room if it raises. The pool may be shared with work that goes on."""
        try:
            return (yield from script)
        except Exception:
            self._active -= 1
            self.out.alarms.set(self._refill, MonoNs(0))
            raise

    def _refill(self, _now: Now) -> None:
        self._fill()
