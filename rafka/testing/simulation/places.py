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
"""The path prefixes of the frames that a traceback leaves out."""
LIBRARIES = (
    *(sysconfig.get_path(name) + os.sep for name in ("stdlib", "purelib", "platlib")),
    f"{Path(__file__).parents[2]}{os.sep}",
    "<",
)
"""The path prefixes of code that is not the user's. "<" begins the names of generated and frozen modules."""


def place_in(frames: Iterable[FrameSummary]) -> str:
    """Name the innermost line of the user's own code, or else the innermost line."""
    frames = list(frames)
    user_frames = [frame for frame in frames if not frame.filename.startswith(LIBRARIES)] or frames
    return (
        f"{Path(user_frames[-1].filename).name} line {user_frames[-1].lineno}"
        if user_frames
        else "an unknown line"
    )


def of_exception(error: BaseException) -> tuple[str, str]:
    """Return the file and line of an exception, and its traceback."""
    summary = TracebackException.from_exception(error)
    summary.stack = _shown(summary.stack)
    return place_in(summary.stack), "".join(summary.format())


def of_caller() -> tuple[str, str]:
    """Return the file and line of the callback that is running, and its stack."""
    frames = traceback.extract_stack()
    start = max(
        (index for index, frame in enumerate(frames) if frame.filename == asyncio.events.__file__), default=0
    )
    return _described(frames[start + 1 :])


def of_waiting(task: asyncio.Task[Any]) -> tuple[str, str]:
    """Return the file and line at which a task waits, and its stack."""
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
    return StackSummary.from_list([frame for frame in frames if not frame.filename.startswith(HIDDEN)])
