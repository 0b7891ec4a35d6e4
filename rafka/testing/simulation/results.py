"""The result of one run of a user's test, which the run's process sends to its parent."""

from collections.abc import Callable
from typing import NoReturn

from rafka.core.shape import value
from rafka.sim.outcome import Outcome
from rafka.sim.world.world import World
from rafka.testing.simulation.cluster import TEST
from rafka.testing.simulation.run_warnings import RunWarning
from rafka.testing.simulation.shared_files import FileUse
from rafka.testing.unfired import FaultCall

StoryLine = tuple[int, str, str]
"""A time in ns, a process, and what it did or printed."""


@value
class RunEnd:
    """The result of a run."""

    outcome: Outcome
    details: str
    """The traceback of the failure, if there was one."""
    story: list[StoryLine]
    """What the processes did and printed. Empty if the run passed."""
    firings: dict[FaultCall, bool]
    """For each call that has injected an aimed fault, whether that fault has fired."""
    skipped: str = ""
    """The reason why the test or a fixture has skipped the test, or "" if neither has."""
    xfailed: str = ""
    """The reason that the test or a fixture has given to `pytest.xfail`, or "" if neither has called it."""
    warnings: tuple[RunWarning, ...] = ()
    files: FileUse = FileUse({}, {})
    files_note: str = ""
    """For the report, if the seed fails only with, or only without, the files of earlier seeds."""
    error_classes: tuple[str, ...] = ()
    """The full names of the class and the base classes of the exception that has failed the test."""
    suspect_phase: str = ""
    """pytest's phase "setup" or "call", if that has failed and a repeated set-up of the fixtures may be the cause."""


RunExit = Callable[[RunEnd], NoReturn]
"""Takes the result of a run, and ends its process."""


def outcome_of_world(world: World, seed: int, violation: str, cpu_s: float) -> Outcome:
    """Return the simulator's summary of a run. The fields for the simulator's own checkers stay empty."""
    return Outcome(
        seed=seed,
        profile=TEST,
        violation=violation,
        trace_hash=world.trace.digest,
        events=world.popped + world.handed,
        virtual_ns=world.time_ns,
        real_s=cpu_s,
        lives=world.lives,
        fired={kind: count for kind, count in world.book.fired.items() if count},
        decisions=world.book.struck,
        checked={},
        excused={},
        knobs={},
        levels={kind: level for kind, level in world.book.levels.items() if level},
        history=[],
        trace=[],
        hosts=[(host.name, host.lives, tuple(host.crashes)) for host in world.hosts],
        sites={},
    )
