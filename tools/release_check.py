"""Run every test on the wheel that is built from the current commit's source distribution, for `make release-check`.

Without a STAGE, the check runs the stages that have not passed yet. The results stay in build/release/VERSION when the
commit changes, and report.md there names the commit of each result. Delete that folder to begin again.
"""

import argparse
import fcntl
import os
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatch
from pathlib import Path

from tests.outcomes import KEPT, Outcome, write_outcomes
from tests.suites import ROOT, UNDIVIDED_FILES
from tools.release_report import StageRun, durations, report, runs_of, status_of
from tools.release_stages import PREREQUISITES, Stage, all_stages

IGNORED_VARIABLES = {
    *("MAKEFLAGS", "PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "PYTEST_ADDOPTS", "BRIEF", "TESTS", "SHARES"),
    *("SOAK_MINUTES", "NEMESIS_SEEDS", "POWER_CUTS", "SEQUENCES", "WORKLOAD_SEEDS"),
}
"""With those that begin with RAFKA_, the variables that would change a stage without a trace in the report."""


def reusable_outcomes(run: StageRun) -> list[Outcome]:
    """Return the outcomes that a repetition of only the failed tests keeps.

    A file with a failure is repeated whole, because pytest charges the failed teardown of a shared fixture to the
    file's last test, whichever test caused the failure.
    """
    outcomes = run.outcomes()
    repeated_files = {outcome.file for outcome in outcomes if outcome.result == "failed"}
    if run.status == "failed" and not repeated_files:
        return []  # any test may have caused the failure
    if run.status == "unfinished":
        repeated_files.update(UNDIVIDED_FILES)
    return [
        outcome
        for outcome in outcomes
        if outcome.result in ("passed", "expected to fail") and outcome.file not in repeated_files
    ]


class ReleaseCheck:
    """Runs stages in a clone of one commit, and keeps their results in a folder."""

    def __init__(self, folder: Path, clone: Path, commit: str, stages: Mapping[str, Stage]) -> None:
        self._folder, self._clone, self._commit, self._stages = folder, clone, commit, stages
        self._report_lock = threading.Lock()

    def run(self, wanted: Sequence[str] = (), *, only_failed: bool = False, jobs: int = 1) -> bool:
        """Run the wanted stages, or else those that have not passed. Return whether they have passed now."""
        names = wanted or [name for name in self._stages if status_of(self._folder / name) != "passed"]
        if not self._prepare(is_forced=any(name in PREREQUISITES for name in names)):
            return False
        names = [name for name in names if name not in PREREQUISITES]
        together = [name for name in names if not self._stages[name].runs_alone]
        with ThreadPoolExecutor(jobs) as pool:
            verdicts = list(pool.map(lambda name: self._run_stage(name, only_failed=only_failed), together))
        verdicts += [self._run_stage(name, only_failed=only_failed) for name in names if name not in together]
        return all(verdicts)

    def _prepare(self, *, is_forced: bool) -> bool:
        """Install this commit's wheel, unless the clone has it already."""
        stamp = self._clone.with_name("installed")
        if is_forced or not stamp.exists() or stamp.read_text("utf-8") != self._commit:
            stamp.unlink(missing_ok=True)
            if not all(self._run_stage(name, only_failed=False) for name in PREREQUISITES):
                return False
            stamp.write_text(self._commit, "utf-8")
        return True

    def _run_stage(self, name: str, *, only_failed: bool) -> bool:
        earlier = runs_of(self._folder / name)
        number = len(list((self._folder / name).glob("[0-9]*"))) + 1
        run = StageRun(self._folder / name / str(number), self._commit)
        run.folder.mkdir(parents=True)
        if only_failed and earlier and (kept := reusable_outcomes(earlier[-1])):
            write_outcomes(run.folder / KEPT, kept)
        self._publish(run, f"{name}: running, with its log in {run.folder / 'log'}")
        start_s = time.monotonic()
        try:
            self._execute(self._stages[name].script, run)
        finally:
            run.elapsed_s = time.monotonic() - start_s
            self._publish(run, f"{name}: {run.status} after {durations([run.elapsed_s])}")
        return run.status == "passed"

    def _execute(self, script: str, run: StageRun) -> None:
        inherited = {
            name: text
            for name, text in os.environ.items()
            if name not in IGNORED_VARIABLES and not name.startswith("RAFKA_")
        }
        environment = inherited | {
            "REPORTS": str(run.folder),
            "PATH": f"{os.environ['PATH']}:/usr/sbin:{self._clone}/.peers/prometheus/bin",
            "PYTHON": os.path.realpath(sys.executable),
        }
        with (run.folder / "log").open("w") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            process = subprocess.Popen(["bash", "-ec", script], cwd=self._clone, env=environment, **streams)
        _, wait_status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(wait_status)
        run.cpu_s = usage.ru_utime + usage.ru_stime
        if process.returncode >= 0:  # after a signal, such as Ctrl-C, the run stays unfinished
            run.status = "failed" if process.returncode else "passed"
        if run.status == "passed" and {outcome.result for outcome in run.outcomes()} == {"skipped"}:
            run.status = "failed"
            with (run.folder / "log").open("a") as log:
                print(
                    "The stage has failed, because every test was skipped. The report has the reasons.",
                    file=log,
                )

    def _publish(self, run: StageRun, message: str) -> None:
        with self._report_lock:
            run.save()
            lines = report(self._folder, self._stages, self._commit)
            (self._folder / "report.md").write_text("\n".join(lines) + "\n", "utf-8")
            print(message, flush=True)


def git(*arguments: str | Path) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def clone_of(commit: str, link: Path) -> Path:
    """Return a clone outside the checkout, which is at this commit. `link` remembers its place for the next call."""
    if not link.exists():
        workspace = Path(tempfile.mkdtemp(prefix="rafka-release-"))
        workspace.chmod(0o755)  # root runs the tests' servers as another user
        git("clone", "--quiet", "--shared", "--no-checkout", ROOT, workspace / "clone")
        (workspace / "clone/.peers").mkdir()
        for download in ROOT.glob(".peers/*"):
            if not download.name.startswith("venv-"):  # these have the checkout installed
                (workspace / "clone/.peers" / download.name).symlink_to(download.resolve())
        link.unlink(missing_ok=True)
        link.symlink_to(workspace / "clone")
    git("-C", link, "checkout", "--quiet", "--force", "--detach", commit)
    return link.resolve()


def main() -> None:
    stages = all_stages()
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"The stages are: {' '.join(stages)}")
    parser.add_argument(
        "patterns",
        nargs="*",
        metavar="STAGE",
        help="run this stage even if it has passed; 'long-*' names several",
    )
    parser.add_argument(
        "--failed",
        action="store_true",
        help="within each stage, leave out what has passed in files without a failure",
    )
    # Many tests wait for processes, so one stage for each core would leave the cores partly idle.
    parser.add_argument(
        "--jobs", type=int, default=(os.cpu_count() or 1) + 1, help="how many stages may run at once"
    )
    options = parser.parse_args()
    for pattern in options.patterns:
        if not any(fnmatch(name, pattern) for name in stages):
            parser.error(f"there is no stage {pattern}. {parser.epilog}")
    wanted = [name for name in stages if any(fnmatch(name, pattern) for pattern in options.patterns)]
    if git("status", "--porcelain", "--untracked-files=no"):
        sys.exit("The check tests a commit: commit or stash your changes first.")
    commit = git("rev-parse", "--short=12", "HEAD")
    version = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    folder = ROOT / "build" / "release" / version
    folder.mkdir(parents=True, exist_ok=True)
    with folder.with_name("lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("Another release check is running in this checkout.")
        check = ReleaseCheck(folder, clone_of(commit, folder.with_name("clone")), commit, stages)
        has_passed = check.run(wanted, only_failed=options.failed, jobs=options.jobs)
    print(f"The report is {folder / 'report.md'}")
    sys.exit(0 if has_passed else 1)


if __name__ == "__main__":
    main()
