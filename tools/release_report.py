"""The stored results of the release check, and the report that is made from them.

Each run of a stage has a folder STAGE/NUMBER with its log, `run.json`, and the files of `tests/outcomes.py`.
"""

import json
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from datetime import timedelta
from pathlib import Path
from typing import Literal

from tests.outcomes import KEPT, RECORDED, Outcome, read_outcomes

RESULTS = ("passed", "failed", "skipped", "expected to fail")


@dataclass
class StageRun:
    """One run of a stage."""

    folder: Path
    commit: str
    status: Literal["unfinished", "passed", "failed"] = "unfinished"
    elapsed_s: float = 0
    cpu_s: float = 0

    def save(self) -> None:
        fields = asdict(self)
        del fields["folder"]
        draft = self.folder / "run.draft"
        draft.write_text(json.dumps(fields), "utf-8")
        draft.replace(self.folder / "run.json")

    @property
    def is_partial(self) -> bool:
        """Whether the run has left out tests that had passed before."""
        return (self.folder / KEPT).exists()

    def outcomes(self) -> list[Outcome]:
        """Return the outcomes of this run and those that it has kept, each with its commit."""
        outcomes = read_outcomes(self.folder / KEPT) | read_outcomes(self.folder / RECORDED)
        return [outcome._replace(commit=outcome.commit or self.commit) for outcome in outcomes.values()]


def runs_of(stage_folder: Path) -> list[StageRun]:
    """Return the runs of a stage, the oldest first."""
    paths = sorted(stage_folder.glob("*/run.json"), key=lambda path: int(path.parent.name))
    return [StageRun(path.parent, **json.loads(path.read_text("utf-8"))) for path in paths]


def status_of(stage_folder: Path) -> str:
    runs = runs_of(stage_folder)
    return runs[-1].status if runs else "not run"


def durations(seconds: Iterable[float]) -> str:
    return " + ".join(str(timedelta(seconds=round(amount))) if amount else "unknown" for amount in seconds)


def table_row(name: str, runs: list[StageRun]) -> str:
    """Describe a stage's last run, together with the earlier runs whose results it has kept."""
    if not runs:
        return f"| {name} | not run |"
    first = max(index for index, run in enumerate(runs) if not run.is_partial)
    parts, last = runs[first:], runs[-1]
    outcomes = last.outcomes()
    status, commits = last.status, last.commit
    if last.is_partial:
        status += f", in {len(parts)} parts"
        tests_by_commit = Counter(outcome.commit for outcome in outcomes)
        commits = ", ".join(f"{count} on {commit}" for commit, count in tests_by_commit.items())
    counts = Counter(outcome.result for outcome in outcomes)
    cells = [f"[{name}]({name}/{last.folder.name}/log)", status, commits]
    cells += [durations(run.elapsed_s for run in parts), durations(run.cpu_s for run in parts)]
    cells += [str(counts[result]) for result in RESULTS]
    return f"| {' | '.join(cells)} |"


def listed(label: str, run: StageRun, result: str) -> Iterator[str]:
    outcomes = [outcome for outcome in run.outcomes() if outcome.result == result]
    for outcome in outcomes:
        first_line = outcome.reason.partition("\n")[0]
        yield f"- {label}: `{outcome.test}`: {first_line}"
    if result == run.status == "failed" and not outcomes:
        yield f"- {label}: failed outside any test"


def report(folder: Path, names: Iterable[str], commit: str) -> Iterator[str]:
    """Yield the lines of report.md."""
    runs = {name: runs_of(folder / name) for name in names}
    last_runs = {name: stage_runs[-1] for name, stage_runs in runs.items() if stage_runs}
    passed = [run for run in last_runs.values() if run.status == "passed"]
    current = [run for run in passed if all(part.commit == commit for part in (run, *run.outcomes()))]
    yield f"# Release check of {commit}\n"
    yield f"{len(passed)} of {len(runs)} stages have passed, {len(current)} of them wholly on this commit.\n"
    if "wheel" in last_runs and (wheel := last_runs["wheel"].folder / "wheel.txt").exists():
        yield f"```text\n{wheel.read_text('utf-8')}```\n"
    yield f"| stage | status | commit | time | CPU time | {' | '.join(RESULTS)} |"
    yield "|---|---|---|--:|--:|" + "--:|" * len(RESULTS)
    for name, stage_runs in runs.items():
        yield table_row(name, stage_runs)
    for result in RESULTS[1:]:
        yield f"\n## {result.capitalize()}\n"
        for name, run in last_runs.items():
            yield from listed(name, run, result)
    yield "\n## Failed in earlier runs\n"
    for name, stage_runs in runs.items():
        for run in stage_runs[:-1]:
            yield from listed(f"[{name}]({name}/{run.folder.name}/log) on {run.commit}", run, "failed")
