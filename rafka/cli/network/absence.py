"""Lets a command that was asked to stop notice that its cluster is gone, so that it does not wait for timeouts.

A graceful stop commits offsets and leaves groups. Without a broker none of that can work, and ending at once is the
same as a crash, from which every program recovers.
"""

import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from queue import SimpleQueue

from rafka.client.settings import addresses_of

LOOK_S = 0.5
"""The interval between looks. It also gives a stop time to end by itself."""
CONNECT_S = 2.0


def _accepts_connections(address: tuple[str, int]) -> bool:
    """The kernel accepts a connection even for a broker that is busy, so a slow cluster does not count as gone."""
    with suppress(OSError, UnicodeError), socket.create_connection(address, CONNECT_S):
        return True
    return False


def is_absent(bootstrap: str, known_brokers: Iterable[tuple[str, int]]) -> bool:
    """Whether no broker of a cluster can be reached."""
    addresses = {*addresses_of(bootstrap), *known_brokers}
    answers: SimpleQueue[bool] = SimpleQueue()
    for address in addresses:
        threading.Thread(target=lambda at=address: answers.put(_accepts_connections(at)), daemon=True).start()
    return not any(answers.get() for _ in addresses)


@contextmanager
def watching_for_absence(
    bootstrap: str,
    known_brokers: Callable[[], Iterable[tuple[str, int]]],
    is_stopping: Callable[[], bool],
    give_up: Callable[[], None],
) -> Iterator[None]:
    """During the block, call `give_up` in another thread if the command is stopping and no broker can be reached."""
    has_ended = threading.Event()

    def watch() -> None:
        while not has_ended.wait(LOOK_S):
            is_late = is_stopping() and not has_ended.wait(LOOK_S)
            if is_late and is_absent(bootstrap, known_brokers()) and not has_ended.is_set():
                give_up()
                return

    threading.Thread(target=watch, name="rafka-absence", daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()
