"""Looks up a process's state and start time. The start time tells a process from a later one with the same id."""

import calendar
import os
import signal
import subprocess
import time
from pathlib import Path

PROC = Path("/proc")


def process_state(pid: int) -> tuple[str, int] | None:
    """Return the state and start time of a process; None if it is gone or a zombie."""
    if pid <= 0:
        return None
    if not (PROC / "self" / "stat").exists():
        return _process_by_ps(pid)
    fields = _live_fields(pid)
    return (fields[0], int(fields[19])) if fields else None


def is_group_alive(group_id: int) -> bool:
    """Return whether a process group has a process. Zombies do not count, since a container may never reap them."""
    try:
        os.killpg(group_id, 0)
    except (ProcessLookupError, PermissionError):
        return False
    if not (PROC / "self" / "stat").exists():
        return True
    return bool(group_members(group_id))


def group_members(group_id: int) -> list[int]:
    """Return the living processes of a process group. The list is empty on a system without Linux's /proc."""
    pids = (int(entry.name) for entry in PROC.glob("[0-9]*"))
    return [pid for pid in pids if (fields := _live_fields(pid)) and int(fields[2]) == group_id]


def stop_signal(pid: int) -> signal.Signals:
    """Return the signal that asks a process to end, and lets it clean up.

    That is SIGTERM, except for Python without a handler for it: only at SIGINT does Python run `finally` and `with`.
    """
    try:
        program = (PROC / str(pid) / "exe").readlink().name
    except OSError:
        return signal.SIGTERM
    fields = _live_fields(pid)
    caught_bits = int(fields[31]) if fields else 0
    caught = {number for number in (signal.SIGINT, signal.SIGTERM) if caught_bits >> (number - 1) & 1}
    is_python = program.startswith(("python", "pypy"))
    return signal.SIGINT if is_python and caught == {signal.SIGINT} else signal.SIGTERM


def _live_fields(pid: int) -> list[str]:
    """Return the fields of a living process's `stat`: 0 is the state, 2 the group, 19 the start time, and 31 has a bit
    for each signal that the process catches.
    """
    try:
        text = (PROC / str(pid) / "stat").read_text("utf-8", "replace")
    except OSError:
        return []
    # The command name before the fields, in parentheses, may hold anything.
    fields = text.rpartition(")")[2].split()
    return [] if not fields or fields[0] in "ZX" else fields


def _process_by_ps(pid: int) -> tuple[str, int] | None:
    """Like `process_state`, on a system without Linux's /proc, such as macOS."""
    command = ["ps", "-o", "stat=", "-o", "lstart=", "-p", str(pid)]
    environment = os.environ | {"LC_ALL": "C", "TZ": "UTC"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)  # noqa: S603
    state, _, began = done.stdout.strip().partition(" ")
    if not state or state[0] in "ZX":
        return None
    return state[0], calendar.timegm(time.strptime(began.strip()))
