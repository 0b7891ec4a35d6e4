"""Runs many seeds in several processes and saves each result at once, so that an interrupt loses nothing.

A results file has JSON lines. Its header holds the profiles, the options, the build and a digest of the source. The
file name has a digest of the header, so different jobs never share a file. Each further line is the verdict of
one seed. Only the most recently used results files are kept.
"""

import json
import signal
from collections.abc import Callable, Iterable, Iterator
from hashlib import blake2b
from pathlib import Path
from typing import Any

import attrs

import rafka
from rafka.compiled import FINDER
from rafka.core.shape import value
from rafka.sim.fault_profiles import OF_CLUSTERS
from rafka.sim.knobs import Knobs
from rafka.sim.profile import Profile, ProfileError, profile_of, with_nodes
from rafka.sim.report.coverage import promises_checked
from rafka.sim.run import Outcome, run
from rafka.sim.runs.process_pool import spread
from rafka.sim.runs.single_node import SITE
from rafka.sim.shrink import entity_of
from rafka.sim.workloads.table import TABLE, switched_on, workload_named

RESULTS_FILES_MAX = 20
"""The number of results files kept in a folder."""
AGAIN = 20
"""One seed in this many runs twice, to check determinism."""
EVERY = "all"
"""In place of a profile: the seeds take all workloads in turn."""
NODES_BY_TURN = (1, 1, 1, 3)
"""The nodes that a workload has in its turns. A cluster's seed costs about as much as four others."""


@value
class Verdict:
    """The summary of a run. violation: "" if there is none; killed_at: the sites at which a process was killed."""

    seed: int
    violation: str
    trace_hash: str
    events: int
    virtual_ns: int
    real_s: float
    lives: int
    fired: dict[str, int]
    checked: dict[str, int]
    excused: dict[str, int]
    sites: dict[str, int]
    killed_at: list[str]
    allowances: dict[str, int]
    """How often the checkers used each allowance."""
    promises: dict[str, bool]
    """For each promise that applies to the run, whether it was checked to the end."""


@value
class Job:
    """The options of a campaign. profile: a name, a TOML file, or EVERY; nodes: None for the default."""

    profile: str
    time_ms: int | None = None
    clients: int | None = None
    nodes: int | None = None

    def turns(self) -> list["Job"]:
        """Return the jobs that the seeds take in turn. Each has one profile and a number of nodes."""
        if self.profile != EVERY:
            turns = [(self.profile, self.nodes or 1)]
        else:
            sizes = [self.nodes] if self.nodes else NODES_BY_TURN
            rows = {name: workload_named(name) for name in TABLE}
            names = [name for name, one in rows.items() if one.is_in_all and one.unavailable() is None]
            turns = [(name, n) for n in sizes for name in (*names, *(OF_CLUSTERS if n > 1 else ()))]
        return [Job(name, self.time_ms, self.clients, nodes) for name, nodes in turns]

    def of_seed(self, seed: int) -> "Job":
        """Return the turn of a seed."""
        turns = self.turns()
        return turns[seed % len(turns)]

    def found(self) -> Profile:
        """Read the profile of a turn. Raises: ProfileError."""
        profile = profile_of(self.profile)
        for workload in switched_on(Knobs().changed(profile.knobs)):
            if why := workload.unavailable():
                raise ProfileError(f"the profile {workload.profile.name} cannot run here: {why}")
        return with_nodes(profile, self.nodes or 1)

    def options(self) -> list[str]:
        """Return the options of `rafka sim` that give this job."""
        words = [] if self.profile == "default" else ["--profile", self.profile]
        if self.time_ms is not None:
            words += ["--time", str(self.time_ms)]
        if self.clients is not None:
            words += ["--clients", str(self.clients)]
        return words if self.nodes in (None, 1) else [*words, "--nodes", str(self.nodes)]


def verdict_of(outcome: Outcome) -> Verdict:
    """Summarize an outcome."""
    names = [field.name for field in attrs.fields(Verdict)]  # type: ignore[arg-type]  # a value is an attrs class
    struck = [one.key for one in outcome.decisions if one.key.startswith(f"{SITE}/")]
    killed_at = list(dict.fromkeys(map(entity_of, struck)))
    copied = {name: getattr(outcome, name) for name in names if name not in ("killed_at", "promises")}
    return Verdict(**copied, killed_at=killed_at, promises=promises_checked(outcome))


def run_many(
    job: Job,
    seeds: Iterable[int],
    jobs: int,
    results_file: Path | None,
    seen: Callable[[Verdict, bool], None],
) -> list[Verdict]:
    """Run the seeds that the results file lacks, and return all verdicts. `seen` gets each, and whether it is new."""
    verdicts = {} if results_file is None else _resume(results_file, job)
    wanted = list(seeds)
    for seed in wanted:
        if seed in verdicts:
            seen(verdicts[seed], False)
    left = [seed for seed in wanted if seed not in verdicts]
    if left:
        sink = None if results_file is None else results_file.open("a", encoding="utf-8")
        try:
            for verdict in _verdicts(job, left, jobs):
                verdicts[verdict.seed] = verdict
                if sink is not None:
                    sink.write(json.dumps(attrs.asdict(verdict)) + "\n")  # type: ignore[arg-type]
                    sink.flush()
                seen(verdict, True)
        finally:
            if sink is not None:
                sink.close()
    return [verdicts[seed] for seed in wanted]


def _verdicts(job: Job, seeds: list[int], jobs: int) -> Iterator[Verdict]:
    turns = [(turn, turn.found()) for turn in job.turns()]

    def task(seed: int) -> tuple[Job, Profile, int, bool]:
        rounds, at = divmod(seed, len(turns))
        return *turns[at], seed, (rounds + at) % AGAIN == 0  # in time, every turn is sampled

    return spread(_one, map(task, seeds), jobs, _ignore_interrupts)


def _one(task: tuple[Job, Profile, int, bool]) -> Verdict:
    """Run a seed. Repeat a failed or sampled seed to check that the result is the same."""
    job, profile, seed, is_sampled = task
    outcome, again = run(seed, profile, time_ms=job.time_ms, clients=job.clients), None
    if outcome.violation or is_sampled:
        again = run(seed, profile, time_ms=job.time_ms, clients=job.clients)
    verdict = verdict_of(outcome)
    if again is None or (again.trace_hash, again.violation) == (outcome.trace_hash, outcome.violation):
        return verdict
    ends = " and then ".join(
        f"{one.violation or 'every promise kept'} ({one.trace_hash})" for one in (outcome, again)
    )
    return attrs.evolve(verdict, violation=f"not deterministic: {ends}")  # type: ignore[misc]  # an attrs class


def _ignore_interrupts() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles the interrupt and ends its workers


# ---- the results file ------------------------------------------------------------------------------------


def results_file_in(folder: Path, job: Job) -> Path:
    """Return the path of a job's results file, and delete the oldest other results files."""
    digest = blake2b(_header(job).encode(), digest_size=6).hexdigest()
    results_file = folder / f"{Path(job.profile).stem}-{digest}.jsonl"
    others = [path for path in folder.glob("*.jsonl") if path != results_file]
    for path in sorted(others, key=lambda path: path.stat().st_mtime, reverse=True)[RESULTS_FILES_MAX - 1 :]:
        path.unlink(missing_ok=True)
    return results_file


def _header(job: Job) -> str:
    turns = [attrs.asdict(turn) | {"profile": attrs.asdict(turn.found())} for turn in job.turns()]  # type: ignore[arg-type]
    return json.dumps({"rafka": source_digest(), "build": FINDER.build, "turns": turns})


def _resume(results_file: Path, job: Job) -> dict[int, Verdict]:
    """Read the saved verdicts, and prepare the file for appending."""
    found: dict[int, Verdict] = {}
    text = results_file.read_text("utf-8") if results_file.exists() else ""
    for line in text.splitlines():
        fields = _parsed(line)  # the last line of an interrupted run may be cut off
        if fields is not None and "seed" in fields:  # campaigns that begin together each write a header
            found[fields["seed"]] = Verdict(**fields)
    results_file.parent.mkdir(parents=True, exist_ok=True)
    with results_file.open("a", encoding="utf-8") as file:
        if not text:
            file.write(_header(job) + "\n")
        elif not text.endswith("\n"):
            file.write("\n")
    return found


def _parsed(line: str) -> Any:
    try:
        return json.loads(line)
    except json.JSONDecodeError:
        return None


def source_digest() -> str:
    """Return a digest of Rafka's source: a verdict is valid only for the code that produced it."""
    root = Path(rafka.__path__[0])
    digest = blake2b(digest_size=8)
    for path in sorted(root.rglob("*.py")):
        digest.update(path.relative_to(root).as_posix().encode() + b"\0" + path.read_bytes())
    return digest.hexdigest()
