"""What tests of UCX share. Run as a program, it is a peer that echoes on UCX: `support.py PORT DIRECTORY`."""

import ctypes.util
import sys

import pytest

from rafka.core.effects import Dial, Upgrade
from rafka.core.events import Dialled
from rafka.core.types import ConnId
from tests.io.support import REAL, echo, play

NEEDS_UCX = pytest.mark.skipif(ctypes.util.find_library("ucp") is None, reason="needs UCX (libucx0)")
SHARED_MEMORY_ONLY = {"UCX_TLS": "sysv"}
"""Keeps UCX off a machine's network cards."""
DIALLER = ConnId(-1)


def dial_and_echo(s):
    echo(s)
    s.do(Dial(DIALLER, "127.0.0.1", int(sys.argv[1])))
    yield from s.until(lambda: Dialled(DIALLER) in s.events)
    s.do(Upgrade(DIALLER, 0))
    while not s.ends(DIALLER):
        s.events.clear()
        s.is_quiet = True
        yield


if __name__ == "__main__":
    play(REAL[-1], dial_and_echo, sys.argv[2])
