"""Turns SIGTERM and Ctrl-C into a request to stop, for the workers and stream applications of the main thread.

A forked child has none of them, so it gets the earlier handlers back, and `terminate()` ends it.
"""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)


class _StopHandler:
    """The handler of both signals. Workers share it, because those of one event loop can end in any order."""

    def __init__(self, *, tells_application: bool) -> None:
        self.listeners: list[Callable[[int], None]] = []
        self.previous = {number: signal.getsignal(number) or signal.SIG_DFL for number in _SIGNALS}
        self._tells_application = tells_application

    def __call__(self, number: int, frame: FrameType | None) -> None:
        previous = self.previous[signal.Signals(number)]
        if not self.listeners:  # somebody has put this handler back after the last worker had ended
            signal.signal(number, previous)
            signal.raise_signal(number)
            return
        if number == signal.SIGINT:
            signal.signal(number, previous)  # a second Ctrl-C does what it did before
        for listener in self.listeners:
            listener(number)
        # A handler for SIGINT alone is that of Python or of the event loop, and would cancel the running jobs.
        if self._tells_application and callable(previous) and previous == self.previous[signal.SIGTERM]:
            previous(number, frame)

    def uninstall(self) -> None:
        """Restore the previous handlers, unless the application has installed others since."""
        for number, previous in self.previous.items():
            if signal.getsignal(number) is self:
                signal.signal(number, previous)


@contextmanager
def listening_for_stop(listener: Callable[[int], None], *, tells_application: bool) -> Iterator[None]:
    """Call `listener` with each SIGTERM and the first SIGINT. Outside the main thread, this does nothing.

    With `tells_application`, a handler that the application has installed for SIGTERM is called too.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    current = signal.getsignal(signal.SIGTERM)
    handler = (
        current if isinstance(current, _StopHandler) else _StopHandler(tells_application=tells_application)
    )
    handler.listeners.append(listener)
    try:
        for number in _SIGNALS:
            signal.signal(number, handler)
        yield
    finally:
        handler.listeners.remove(listener)
        if not handler.listeners:
            handler.uninstall()


_MASKS_BEFORE_FORK: dict[int, set[int | signal.Signals]] = {}
"""The blocked signals of each thread that is forking while a handler is installed."""


def _installed_handlers() -> list[_StopHandler]:
    return [handler for handler in map(signal.getsignal, _SIGNALS) if isinstance(handler, _StopHandler)]


def _before_fork() -> None:
    """Hold the signals back, because Python drops those that a child handles before its fork hooks have run."""
    if _installed_handlers():
        _MASKS_BEFORE_FORK[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)


def _restore_mask() -> None:
    if (mask := _MASKS_BEFORE_FORK.pop(threading.get_ident(), None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    for handler in _installed_handlers():
        handler.uninstall()
    _restore_mask()
    _MASKS_BEFORE_FORK.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_before_fork, after_in_parent=_restore_mask, after_in_child=_after_fork_in_child
    )
