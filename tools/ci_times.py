"""Print the times of a run of `.ci/run` beside their budgets, and its slowest test files.

    python -m tools.ci_times FOLDER SECONDS

For each stage the folder has NAME.time, with the seconds elapsed, in user mode and in the kernel, and NAME.status,
with the exit code. NAME.tests has a line of seconds and file for each phase of a test. SECONDS is the whole run's time.
"""

import sys
import tomllib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

BUDGET = Path(__file__).parents[1] / ".ci" / "budget.toml"
SLOWEST = 20


def row(name: str, seconds: float, budget: int | None, cpu: float, *, has_failed: bool = False) -> str:
    notes = ["FAILED"] if has_failed else []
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
        has_failed = int((folder / f"{name}.status").read_text()) != 0
        total_cpu += user + kernel
        yield row(name, seconds, budget["stages"].get(name), user + kernel, has_failed=has_failed)
    yield row("total", total_s, budget["total"], total_cpu)


def slowest_files(folder: Path) -> Iterator[str]:
    totals = Counter()
    for path in folder.glob("*.tests"):
        for line in path.read_text("utf-8").splitlines():
            seconds, file = line.split(" ", 1)
            totals[path.stem, file] += float(seconds)
    yield f"{'stage':<14}{'seconds':>8}  slowest files"
    for (stage, file), seconds in totals.most_common(SLOWEST):
        yield f"{stage:<14}{seconds:>8.0f}  {file}"


if __name__ == "__main__":
    times, budgets = Path(sys.argv[1]), tomllib.loads(BUDGET.read_text("utf-8"))
    print(*slowest_files(times), "", *stage_table(times, float(sys.argv[2]), budgets), sep="\n")
