"""Puts the process of a run under the simulation's control, and watches for code that escapes that control.

An "escape" is the use of a real socket, thread or subprocess, whose timing no seed can repeat.
"""

import asyncio
import gc
import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, NoReturn

from rafka.core.time_units import MS
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.process import WALL_MS
from rafka.sim.world.world import World
from rafka.testing.simulation import isolation, places
from rafka.testing.simulation.loop import SimulatedLoop
from rafka.testing.simulation.measuring import is_debugged
from rafka.testing.simulation.output import copied_output

COLLECT_EVENTS = 200_000
"""The garbage collector runs after this many events, so that it runs at the same points in every repetition."""
THREADS_EVENTS = 100
"""Threads are counted after so many events."""
BLOCKED_S = 60
"""The real time after which a callback that has not returned fails the test."""
ESCAPE_ADVICE = "Replace it with a fake, or test it against the real broker of `rafka_broker`."


class ProcessTakeover:
    """Gives the process the simulated clocks and event loop, from `begin` until `end`.

    `fail` ends the run with the summary and the details of a failure. Progress is measured by `world.popped`, which is
    the number of events that the world has handled.
    """

    def __init__(self, world: World, loop: SimulatedLoop, fail: Callable[[str, str], NoReturn]) -> None:
        self._world = world
        self._loop = loop
        self._fail = fail
        self._undo = ExitStack()
        """The steps that give the process back."""
        self._allowed_threads = isolation.thread_count()
        self._check_threads_at = 0
        self._collect_garbage_at = COLLECT_EVENTS
        self._events_at_last_alarm = -1

    def begin(self, chance: RandomStream, on_printed: Callable[[str], None]) -> None:
        """Take the process over. `chance` supplies the user's random numbers, and `on_printed` gets each line."""
        if isolation.thread_count() > self._allowed_threads:
            # The threads of a fixture may start further ones, which a count cannot tell from the test's.
            self._allowed_threads = sys.maxsize
        isolation.enter(lambda: self._world.time_ns, WALL_MS * MS, self._loop.block, chance.random)
        self._undo.callback(isolation.leave)
        isolation.guard(self.escaped)
        isolation.divert_sigterm(self._handle_sigterm)
        self._install_loop()
        self._undo.enter_context(copied_output(on_printed))
        signal.signal(signal.SIGALRM, self._check_progress)
        signal.setitimer(signal.ITIMER_REAL, BLOCKED_S / 2, BLOCKED_S / 2)
        self._undo.callback(signal.setitimer, signal.ITIMER_REAL, 0)

    def end(self) -> None:
        """Give the process its real clocks and output back."""
        self._undo.close()

    def _install_loop(self) -> None:
        """Make the simulated loop asyncio's running loop, in which each simulated process sees only its own tasks."""
        loop: Any = self._loop
        asyncio._set_running_loop(loop)  # noqa: SLF001 – the way for other event loops
        self._undo.callback(asyncio._set_running_loop, None)  # noqa: SLF001
        self._undo.callback(setattr, asyncio, "all_tasks", asyncio.all_tasks)
        vars(asyncio)["all_tasks"] = lambda *_, **__: {task for task in loop.current.tasks if not task.done()}
        sys.set_asyncgen_hooks(None, lambda generator: loop.create_task(generator.aclose()))

    def _handle_sigterm(self, handler: Callable[..., object] | None) -> None:
        if handler is None:
            self._loop.remove_signal_handler(signal.SIGTERM)
        else:
            self._loop.add_signal_handler(signal.SIGTERM, handler, signal.SIGTERM, None)

    def check_threads(self) -> None:
        """Fail the test if C code has started a thread, which the guards on Python's functions cannot see."""
        if isolation.thread_count() > self._allowed_threads:
            self._fail("Escape in an extension module: it starts a thread", ESCAPE_ADVICE)

    def _check_progress(self, *_: object) -> None:
        """Fail the test if the world has handled no event since the last alarm, unless a debugger is active."""
        is_blocked = self._events_at_last_alarm == self._world.popped
        self._events_at_last_alarm = self._world.popped
        if is_blocked and not is_debugged():
            location, stack = places.of_caller()
            self._fail(f"Blocked at {location}: {self._loop.current.name} does not return to the loop", stack)

    def turned(self) -> None:
        """Notice a thread that C code has started, and collect garbage now and then."""
        if self._world.popped >= self._check_threads_at:
            self._check_threads_at = self._world.popped + THREADS_EVENTS
            self.check_threads()
        if self._world.popped >= self._collect_garbage_at:
            self._collect_garbage_at += COLLECT_EVENTS
            gc.collect()

    def escaped(self, what: str) -> NoReturn:
        """Fail the test, because the running code leaves the simulation."""
        location, stack = places.of_caller()
        self._fail(f"Escape at {location}: {self._loop.current.name} {what}", stack + ESCAPE_ADVICE)
