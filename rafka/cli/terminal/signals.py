"""SIGTERM and SIGHUP as an exception, for commands that must tell a broker that they end."""

import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from rafka.io.signals import handled_signals


@contextmanager
def exit_on_sigterm() -> Iterator[None]:
    """Raise SystemExit with the usual exit code at SIGTERM within the block, or if the terminal closes."""
    previous = {
        number: signal.signal(number, lambda received, _: sys.exit(128 + received))
        for number in handled_signals()
        if number != signal.SIGINT
    }
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
