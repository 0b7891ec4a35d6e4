"""Runs a test's seeds, each in a fork of the worker process, and shrinks and reports the first that fails.

To "shrink" a failure is to repeat its seed with fewer and fewer faults, to find those that the failure needs.

A run's `files.shared` are the files that it has read after an earlier seed had written them. Its `suspect_phase` is set
if it may have failed only because its fixtures were set up again. A verdict's "doubts" are warnings for the user.
"""

import gc
import os
import pickle
import sys
import traceback
import warnings
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

from rafka.core.errors import RafkaError
from rafka.core.message import codec
from rafka.core.message.compiler import compiled_codecs
from rafka.core.shape import evolve
from rafka.sim.outcome import Outcome
from rafka.testing.simulation import isolation
from rafka.testing.simulation.exit_handlers import ExitHandlers
from rafka.testing.simulation.hashes import number_objects
from rafka.testing.simulation.launch import WORKER, WorkerVerdict
from rafka.testing.simulation.measuring import RunCoverage
from rafka.testing.simulation.results import RunEnd
from rafka.testing.simulation.run import RepeatableTest, SeedRun
from rafka.testing.simulation.run_warnings import RunWarning
from rafka.testing.simulation.shared_files import (
    FileWatch,
    SeedFiles,
    SharedFile,
    describe_disagreement,
    describe_failed_first_run,
    describe_failed_repetition,
    describe_reset,
    describe_shared,
)
from rafka.testing.unfired import FaultCall

WARM_UP_MS = 1000
"""The worker runs a cluster for so long, so that no fork has to compile what a start needs."""
SHRINK_RUNS = 100
SHRINK_EVENTS = 2_000_000
"""The budget of a shrink, in runs and in total events (about half a minute)."""


class SetUpSuspected(Exception):
    """A run has failed, perhaps only because its fixtures were set up for a second time."""

    def __init__(self, ended: RunEnd) -> None:
        super().__init__(ended.outcome.violation)
        self.phase = ended.suspect_phase


class SearchProgress:
    """The results of the seeds that have run, from which a search can be resumed."""

    def __init__(self) -> None:
        self.ends: list[RunEnd] = []
        self.files = SeedFiles(Path(os.environ[WORKER]))
        self.shared_files: dict[str, SharedFile] = {}
        """The files of earlier seeds that a seed has read even in its repetition."""
        self.overruled: dict[str, str] = {}
        """The warnings about failed runs of seeds that count as passed, by the failure's kind and line of code."""
        self.tolerates_own_files: bool | None = None
        """Whether the first seed passes on the files that it has left itself; None until that is tried."""

    def overrule(self, failure: Outcome, warning: str) -> None:
        """Keep the warning about a failed run, unless another seed has failed at the same line."""
        self.overruled.setdefault(str(failure.violation).partition(": ")[0], warning)

    @property
    def has_failed(self) -> bool:
        """Whether the latest seed has failed."""
        return bool(self.ends) and not self.ends[-1].outcome.is_ok


def search(
    test: RepeatableTest, name: str, command: str, progress: SearchProgress | None = None
) -> WorkerVerdict:
    """Run seeds until one fails, or until a fixture skips the test. Raises: SetUpSuspected.

    `name` is the test's name, for the timeline's file. `command` is the shell command that runs this test.
    """
    progress = progress or SearchProgress()
    isolation.adapt_libraries()
    gc.disable()
    SeedRun(test.plan, 0, None).world.pass_time(WARM_UP_MS)
    number_objects()  # hashes then no longer depend on addresses, so sets have the same order in every run
    try:
        _run_remaining_seeds(test, progress)
        verdict = _verdict(progress.ends)
        if progress.has_failed:
            failed = progress.ends[-1]
            report = _reported(test, failed, progress.files, name, command)
            verdict = evolve(verdict, failure=report, error_classes=failed.error_classes, unfired=())
    finally:
        gc.enable()
    verdict = evolve(verdict, doubts=tuple(progress.overruled.values()))
    if not progress.shared_files:
        return verdict
    sharing = describe_shared(list(progress.shared_files.values()))
    if test.plan.has_strict_files and not verdict.failure:
        return evolve(verdict, failure=sharing)
    return evolve(verdict, doubts=(*verdict.doubts, sharing))


def _run_remaining_seeds(test: RepeatableTest, progress: SearchProgress) -> None:
    for seed in test.plan.seeds[len(progress.ends) :]:
        if progress.has_failed:
            return
        progress.ends.append(ended := _result_of_seed(test, seed, progress))
        if ended.suspect_phase and len(progress.ends) > 1:
            raise SetUpSuspected(ended)
        is_skipped_before_start = (ended.skipped or ended.xfailed) and not ended.outcome.virtual_ns
        if len(progress.ends) == 1 and is_skipped_before_start:
            return  # a fixture has decided this before any fault, so the other seeds would only repeat it


def _result_of_seed(test: RepeatableTest, seed: int, progress: SearchProgress) -> RunEnd:
    """Run a seed. If it has read files of earlier seeds, repeat it without them.

    If only one of the two runs fails, that failure is either the result or a warning.
    """
    first = _run_seed(test, seed, test.plan.only, progress.files, is_repetition=False)
    progress.files.add(seed, first.files)
    if not first.files.shared:
        return first
    repeated = repeat_seed(test, seed, test.plan.only, progress.files)
    progress.shared_files = repeated.files.shared | progress.shared_files
    if first.outcome.is_ok == repeated.outcome.is_ok:
        return repeated
    plan = test.plan
    paths = first.files.shared
    if first.outcome.is_ok:
        # The seed passes only on the files of earlier seeds.
        if plan.is_isolation_requested or plan.has_strict_files:
            return evolve(repeated, files_note=describe_reset(paths))
        progress.overrule(repeated.outcome, describe_failed_repetition(repeated.outcome, paths))
        return first
    # The seed fails only on the files of earlier seeds. That is a real failure if the test compares its seeds.
    if not plan.is_isolation_requested and _tolerates_own_files(test, progress):
        return evolve(first, files_note=describe_disagreement(paths), suspect_phase="")
    progress.overrule(first.outcome, describe_failed_first_run(first.outcome, paths))
    return repeated


def _tolerates_own_files(test: RepeatableTest, progress: SearchProgress) -> bool:
    """Return whether the first seed passes twice in a row.

    A test that compares its seeds through a file does. A test that needs an empty database does not.
    """
    if progress.tolerates_own_files is None:
        seed = test.plan.seeds[0]
        only = test.plan.only
        _run_seed(test, seed, only, progress.files, is_repetition=True, keeps_files=True)
        without_reset = copy(progress.files)
        without_reset.left = {}  # a repetition resets only the files that are listed here
        progress.tolerates_own_files = repeat_seed(test, seed, only, without_reset).outcome.is_ok
    return progress.tolerates_own_files


def _check_set_up(repeated: RunEnd) -> None:
    if repeated.suspect_phase == "setup":
        raise SetUpSuspected(repeated)


def _verdict(ends: list[RunEnd]) -> WorkerVerdict:
    """Combine the results of seeds. A test counts as skipped only if every seed has skipped it."""
    counted = [ended for ended in ends if not ended.skipped]
    has_fired: dict[FaultCall, bool] = {}
    for ended in counted:
        has_fired |= {call: fired or has_fired.get(call, False) for call, fired in ended.firings.items()}
    first_warnings: dict[tuple[str, int], RunWarning] = {}
    for ended in ends:
        for warning in ended.warnings:
            first_warnings.setdefault((warning.file, warning.line), warning)
    return WorkerVerdict(
        [ended.outcome for ended in counted],
        skipped="" if counted else ends[0].skipped,
        xfailed=next((ended.xfailed for ended in counted if ended.xfailed), ""),
        unfired=tuple(call for call, fired in has_fired.items() if not fired),
        warnings=tuple(first_warnings.values()),
    )


def repeat_seed(test: RepeatableTest, seed: int, only: Sequence[str] | None, files: SeedFiles) -> RunEnd:
    """Run a seed again, from the files as they were before the first seed. Its coverage is not recorded."""
    return _run_seed(test, seed, only, files, is_repetition=True)


def _run_seed(
    test: RepeatableTest,
    seed: int,
    only: Sequence[str] | None,
    files: SeedFiles,
    *,
    is_repetition: bool,
    keeps_files: bool = False,
) -> RunEnd:
    """Run one seed in a fork. `only` lists the keys of the faults that may happen, or is None for all.

    With `keeps_files`, what a repetition has done to files is undone only after the next run.
    """

    def measured(end: Callable[[object], NoReturn]) -> NoReturn:
        run = SeedRun(test.plan, seed, only)
        coverage = RunCoverage(None if is_repetition else files.folder)
        watch = FileWatch(files, seed, is_repetition=is_repetition)
        if test.plan.isolates_files:
            watch.start()
        with warnings.catch_warnings(record=True) as caught:

            def save_and_end(ended: RunEnd) -> NoReturn:
                coverage.save()
                end(evolve(ended, warnings=tuple(map(RunWarning.of, caught)), files=watch.use()))

            test.execute(run, save_and_end)

    ended: RunEnd = _in_fork(measured, seed, None if keeps_files else files)
    return ended


def _reported(test: RepeatableTest, first: RunEnd, files: SeedFiles, name: str, command: str) -> str:
    """Shrink a failure, repeat it with a log of its messages, and describe it."""
    from rafka.sim.report.run_log import RunLogger
    from rafka.testing.simulation.report import add_story, report, report_unrepeated

    failure = first.outcome
    small = failure if test.plan.only is not None else _shrunk(test, failure, files)

    def logged(end: Callable[[object], NoReturn]) -> NoReturn:
        logger = RunLogger(nodes=test.plan.nodes)
        run = SeedRun(test.plan, failure.seed, [decision.key for decision in small.decisions], logger.wrap)
        logger.prepare(run)  # type: ignore[arg-type]  # it needs only the world
        if test.plan.isolates_files:
            FileWatch(files, failure.seed, is_repetition=True).start()
        test.execute(run, lambda ended: end((ended, add_story(logger, ended))))

    again, log = _in_fork(logged, failure.seed, files)
    _check_set_up(again)
    if again.outcome.is_ok:
        return report_unrepeated(first, command)
    return "\n\n".join(filter(None, [report(failure, small, again, log, name, command), first.files_note]))


def _shrunk(test: RepeatableTest, failure: Outcome, files: SeedFiles) -> Outcome:
    from rafka.sim.shrink import Case, shrink

    keys = [decision.key for decision in failure.decisions]
    outcomes = {tuple(keys): failure}

    def run(case: Case) -> Outcome:
        """Run a case. Only its faults matter: the test decides its own length, and has no knobs."""
        only = tuple(case.only or ())
        if only not in outcomes:
            _check_set_up(ended := repeat_seed(test, failure.seed, only, files))
            outcomes[only] = ended.outcome
        return outcomes[only]

    case = Case(failure.seed, 0, only=keys)
    return shrink(case, failure, runs=run, runs_max=SHRINK_RUNS, events_max=SHRINK_EVENTS).outcome


def fork() -> int:
    """Fork without Python's warning about threads, which plugins and fixtures may have started."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        return os.fork()


def _in_fork(
    work: Callable[[Callable[[object], NoReturn]], NoReturn], seed: int, files: SeedFiles | None
) -> Any:
    """Call `work` in a fork, and return what it passes to its argument, which ends the fork.

    The worker then undoes what a repetition has done to `files`. It also loads the modules and codecs of Rafka that
    the fork has needed, so that later forks have them.
    """
    gc.freeze()  # a collection in the fork would touch, and so copy, every page
    reading, writing = os.pipe()
    child = fork()
    if not child:
        os.close(reading)
        _work(work, writing)
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        data = pipe.read()
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if files is not None:
        files.before_repetition.restore_all()
    if code or not data:
        raise RafkaError(f"the process of seed {seed} has ended with {code}\n{data.decode(errors='replace')}")
    result, modules, codecs = pickle.loads(data)  # noqa: S301 – from our own fork
    for module in modules:
        import_module(module)
    for kind, version, direction in codecs:
        getattr(codec(kind, version), direction)
    return result


def _work(work: Callable[[Callable[[object], NoReturn]], NoReturn], pipe: int) -> NoReturn:
    """Run `work` in the fork, with its output discarded. Write its pickled result or its traceback to `pipe`, and
    exit.
    """

    def leave(data: bytes, code: int) -> NoReturn:
        with suppress(OSError), os.fdopen(pipe, "wb") as file:
            file.write(data)
        os._exit(code)

    def end(result: object) -> NoReturn:
        exit_handlers.run()
        modules = [name for name in list(sys.modules)[modules_before:] if name.startswith("rafka.")]
        leave(pickle.dumps((result, modules, compiled_codecs())), 0)

    modules_before = len(sys.modules)
    exit_handlers = ExitHandlers()
    try:
        quiet = os.open(os.devnull, os.O_WRONLY)
        os.dup2(quiet, 1)
        os.dup2(quiet, 2)
        work(end)
    except BaseException:  # noqa: BLE001 – the fork must not return into the worker's code
        leave(traceback.format_exc().encode(), 1)
