"""Describes where a user's code has failed, without the frames of the simulation."""

import asyncio
import contextlib
import os
import sysconfig
import traceback
from collections.abc import Iterable
from pathlib import Path
from traceback import FrameSummary, StackSummary, TracebackException
from typing import Any

HIDDEN = (f"{Path(__file__).parent}{os.sep}", contextlib.__file__)
LIBRARIES = (
    *(sysconfig.get_path(name) + os.sep for name in ("stdlib", "purelib", "platlib")),
    f"{Path(__file__).parents[2]}{os.sep}",
    "<",
)


def place_in(frames: Iterable[FrameSummary]) -> str:
    """Name the innermost line of the user's own code, or else the innermost line."""
    frames = list(frames)
    own = [one for one in frames if not one.filename.startswith(LIBRARIES)] or frames
    return f"{Path(own[-1].filename).name} line {own[-1].lineno}" if own else "an unknown line"


def of_exception(error: BaseException) -> tuple[str, str]:
    """Return the place and the traceback of an exception."""
    found = TracebackException.from_exception(error)
    found.stack = _shown(found.stack)
    return place_in(found.stack), "".join(found.format())


def of_caller() -> tuple[str, str]:
    """Return the place and the stack of the callback that is running."""
    frames = traceback.extract_stack()
    start = max((at for at, one in enumerate(frames) if one.filename == asyncio.events.__file__), default=0)
    return _described(frames[start + 1 :])


def of_waiting(task: asyncio.Task[Any]) -> tuple[str, str]:
    """Return the place and the stack at which a task waits."""
    frames = []
    awaited: Any = task.get_coro()
    while frame := getattr(awaited, "cr_frame", None):
        frames.append((frame, frame.f_lineno))
        awaited = awaited.cr_await
    return _described(StackSummary.extract(iter(frames)))


def _described(frames: Iterable[FrameSummary]) -> tuple[str, str]:
    shown = _shown(frames)
    return place_in(shown), "".join(shown.format())


def _shown(frames: Iterable[FrameSummary]) -> StackSummary:
    return StackSummary.from_list([one for one in frames if not one.filename.startswith(HIDDEN)])
