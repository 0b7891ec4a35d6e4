"""Runs a command while its processes stall at random, so that a test with a race fails now and not in CI. Linux only.

    python -m tools.stalls COMMAND...

Whole processes are stopped for a moment, and single threads get low priorities, which only root can raise again.
"""

import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

STALLS_S = (0.02, 0.05, 0.1, 0.2, 0.4, 0.7, 1.5)
NICENESS = (0, 0, 0, 5, 12, 19)
STALLS_AT_ONCE = 3
DRAWS = random.SystemRandom()


def threads(pid: int) -> list[Path]:
    """Return the /proc directories of a process's threads; none if it has ended."""
    with suppress(OSError):
        return list(Path(f"/proc/{pid}/task").iterdir())
    return []


def descendants(pid: int) -> Iterator[int]:
    """Yield the processes below one."""
    for thread in threads(pid):
        with suppress(OSError):
            for child in map(int, (thread / "children").read_text().split()):
                yield child
                yield from descendants(child)


def stall_a_process(root: int) -> None:
    """Stop one descendant for a moment, unless it is stopped already."""
    time.sleep(DRAWS.uniform(0, 0.5))
    if not (candidates := list(descendants(root))):
        return
    pid = DRAWS.choice(candidates)
    with suppress(OSError), os.fdopen(os.pidfd_open(pid)) as handle:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
        if state != "T" and pid in descendants(root):  # the id may have been reused before it was opened
            signal.pidfd_send_signal(handle.fileno(), signal.SIGSTOP)
            time.sleep(DRAWS.choice(STALLS_S))
            signal.pidfd_send_signal(handle.fileno(), signal.SIGCONT)


def shuffle_priorities(root: int) -> None:
    """Give each thread of the descendants a random priority."""
    time.sleep(0.4)
    for pid in descendants(root):
        for thread in threads(pid):
            with suppress(OSError):
                os.setpriority(os.PRIO_PROCESS, int(thread.name), DRAWS.choice(NICENESS))


def main() -> int:
    """Return the command's exit code."""
    if len(sys.argv) == 1:
        sys.exit(__doc__)
    disturbances = [shuffle_priorities, *[stall_a_process] * STALLS_AT_ONCE]
    with subprocess.Popen(sys.argv[1:]) as command, ThreadPoolExecutor(len(disturbances)) as pool:

        def repeat(disturb: Callable[[int], None]) -> None:
            while command.poll() is None:
                disturb(command.pid)

        list(pool.map(repeat, disturbances))
    return command.returncode


if __name__ == "__main__":
    sys.exit(main())
