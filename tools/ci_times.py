"""Print the times of a run of `.ci/run` beside their budgets, its costliest test files, and what has failed.

    python -m tools.ci_times FOLDER SECONDS

For each stage the folder has NAME.time, with the seconds elapsed, in user mode and in the kernel, NAME.status with
the exit code, and NAME.log. NAME.tests has a line with the CPU time and the id of each test.
SECONDS is the whole run's time.
"""

import re
import sys
import tomllib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

BUDGET = Path(__file__).parents[1] / ".ci" / "budget.toml"
FILES_SHOWN = 20
FAILURE_LINES = 150
"""The failed stages share these lines, so that the last 200 lines of a run hold all of this report."""
WIDTH = 240
FAILED_TEST = re.compile(r"(FAILED|ERROR) \S+\.py")
CAUSE = re.compile(r"_+ .*test.* _+$|[E>]   |\S+\.py:\d+: \w+$")
"""The lines of pytest's tracebacks that name the test, the statement, the error and its place."""


def has_failed(folder: Path, stage: str) -> bool:
    return int((folder / f"{stage}.status").read_text()) != 0


def row(name: str, seconds: float, budget: int | None, cpu: float, *, is_failed: bool = False) -> str:
    notes = ["FAILED"] if is_failed else []
    if budget is None:
        notes.append("has no budget")
    elif seconds > budget:
        notes.append("over budget")
    return f"{name:<14}{seconds:>8.0f}{budget or '':>8}{cpu:>8.0f}  {', '.join(notes)}".rstrip()


def stage_table(folder: Path, total_s: float, budget: dict) -> Iterator[str]:
    yield f"{'stage':<14}{'seconds':>8}{'budget':>8}{'CPU':>8}"
    ended = {path.stem for path in folder.glob("*.status")}
    total_cpu = 0.0
    for name in [*budget["stages"], *sorted(ended - budget["stages"].keys())]:
        if name not in ended:
            yield f"{name:<14}{'not run':>8}"
            continue
        seconds, user, kernel = map(float, (folder / f"{name}.time").read_text().replace(",", ".").split())
        total_cpu += user + kernel
        yield row(
            name, seconds, budget["stages"].get(name), user + kernel, is_failed=has_failed(folder, name)
        )
    yield row("total", total_s, budget["total"], total_cpu)


def costliest_files(folder: Path) -> Iterator[str]:
    totals = Counter()
    for path in folder.glob("*.tests"):
        for line in path.read_text("utf-8").splitlines():
            seconds, test = line.split(" ", 1)
            totals[path.stem, test.partition("::")[0]] += float(seconds)
    yield f"{'stage':<14}{'CPU':>8}  costliest files"
    for (stage, file), seconds in totals.most_common(FILES_SHOWN):
        yield f"{stage:<14}{seconds:>8.0f}  {file}"


def failures(folder: Path) -> Iterator[str]:
    failed = [path.stem for path in sorted(folder.glob("*.status")) if has_failed(folder, path.stem)]
    for stage in failed:
        log = (folder / f"{stage}.log").read_text("utf-8", "replace").splitlines()
        room = FAILURE_LINES // len(failed) - 2
        tests = list(filter(FAILED_TEST.match, log))
        rest = [
            line for line in log if line.strip() and not line.startswith(("SKIPPED ", "FAILED ", "ERROR "))
        ]
        end = rest[-(room // 5) :]
        names = tests[: room // 3]
        causes = list(filter(CAUSE.match, rest[: -len(end)]))[: room - len(names) - len(end)]
        yield ""
        yield f"{stage} failed. Failed tests: {len(tests)}. Their errors and the end of {stage}.log follow."
        yield from (line[:WIDTH] for line in (*names, *causes, *end))


if __name__ == "__main__":
    times, budgets = Path(sys.argv[1]), tomllib.loads(BUDGET.read_text("utf-8"))
    table = stage_table(times, float(sys.argv[2]), budgets)
    print(*costliest_files(times), "", *table, *failures(times), sep="\n")
