"""Lets a command that was asked to stop notice that its cluster is gone, so that it does not wait for timeouts.

A graceful stop commits offsets and leaves groups. Without a broker none of that can work, and ending at once is the
same as a crash, from which every program recovers.
"""

import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from queue import SimpleQueue

from rafka.client.settings import addresses_of

LOOK_S = 0.5
"""The interval between looks. It also gives a stop time to end by itself."""
CONNECT_S = 2.0
HANG_UP_S = 0.1
"""A proxy without a broker behind it, such as Docker's, accepts a connection and closes it within this time."""
ANSWER_S = 3.0
"""A broker that takes longer to notice the end of a connection counts as frozen."""
STOP_S = 20.0
"""The longest that a stop waits for a cluster whose brokers respond, but cannot commit."""


def _responds(address: tuple[str, int]) -> bool:
    """Whether a process serves an address. The kernel alone accepts connections, even for a frozen process.

    A broker waits for a first request, and hangs up once the client has. This needs neither TLS nor a login.
    """
    with suppress(OSError, UnicodeError), socket.create_connection(address, CONNECT_S) as connection:
        connection.settimeout(HANG_UP_S)
        with suppress(TimeoutError):
            return bool(connection.recv(1))
        connection.shutdown(socket.SHUT_WR)
        connection.settimeout(ANSWER_S)
        with suppress(ConnectionResetError):
            connection.recv(1)
        return True
    return False


def is_absent(bootstrap: str, known_brokers: Iterable[tuple[str, int]]) -> bool:
    """Whether no broker of a cluster can be reached."""
    addresses = {*addresses_of(bootstrap), *known_brokers}
    answers: SimpleQueue[bool] = SimpleQueue()
    for address in addresses:
        threading.Thread(target=lambda at=address: answers.put(_responds(at)), daemon=True).start()
    return not any(answers.get() for _ in addresses)


@contextmanager
def watching_for_absence(
    bootstrap: str,
    known_brokers: Callable[[], Iterable[tuple[str, int]]],
    is_stopping: Callable[[], bool],
    give_up: Callable[[str], None],
    patience_s: float = STOP_S,
) -> Iterator[None]:
    """During the block, call `give_up` in another thread if the command is stopping and no broker can be reached.

    It is also called once the stop has taken `patience_s`, as with a slow sink or a cluster that has lost its quorum.
    Its argument is the reason, in words for the log.
    """
    has_ended = threading.Event()

    def watch() -> None:
        while not (has_ended.wait(LOOK_S) or is_stopping()):
            pass
        deadline = time.monotonic() + patience_s
        while not has_ended.wait(LOOK_S):
            if is_absent(bootstrap, known_brokers()):
                reason = "no broker can be reached"
            elif time.monotonic() >= deadline:
                reason = f"the stop has taken more than {patience_s:g} s"
            else:
                continue
            if not has_ended.is_set():
                give_up(reason)
            return

    threading.Thread(target=watch, name="rafka-absence", daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()
