"""Run suites of `tests/suites.py`, each test on its build. A failure does not stop the rest.

python -m tools.run_suites SUITE[+SUITE...] [PATH...] [--brief] [--share K/N] [pytest's options]
"""

import argparse
import fcntl
import json
import os
import shlex
import subprocess
import sys
import zlib
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path

from tests.outcomes import RECORDED, Outcome, kept_tests, write_outcomes
from tests.suites import BUILDS, ROOT, ROUND, SHARES, SUITES, Suite, share_of, waiting_files

MARKS_FOLDER = ROOT / "build" / "marks"
MARKS_SOURCES = ("tests/**/*.py", "tests/*.txt", "rafka/**/*.py", "rafka/sim/**/*.json", "docs/**/*.md")
"""The files from which tests get their cases and marks."""
NO_TESTS_COLLECTED = 5
"""An exit code of pytest."""


def python(build: str, *arguments: str) -> int:
    """Run a module on a build, and return its exit code."""
    return subprocess.call([sys.executable, "-m", *arguments], cwd=ROOT, env=os.environ | BUILDS[build])


@cache
def recorded_marks() -> dict[str, list[str]] | None:
    """Return the marks of every test by its id, or None if a test file cannot be imported.

    Importing all tests takes a quarter of a minute, and every xdist worker would do so. The marks are therefore
    collected once and kept until a file changes. The lock lets suites that start together share that work.
    """
    sources = sorted(path for pattern in MARKS_SOURCES for path in ROOT.glob(pattern))
    state = [(str(path), path.stat().st_mtime_ns) for path in sources]
    current = MARKS_FOLDER / f"{zlib.crc32(repr(state).encode()):08x}.json"
    MARKS_FOLDER.mkdir(parents=True, exist_ok=True)
    with (MARKS_FOLDER / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not current.exists():
            for outdated in MARKS_FOLDER.glob("*.json"):
                outdated.unlink()
            unfinished = MARKS_FOLDER / "unfinished.json"
            command = [sys.executable, "-m", "pytest", "--collect-only", "-qq", f"--write-marks={unfinished}"]
            environment = os.environ | BUILDS["pure"] | {"PYTEST_ADDOPTS": ""}
            if subprocess.call(command, cwd=ROOT, env=environment, stdout=subprocess.DEVNULL):
                return None
            unfinished.rename(current)
        return json.loads(current.read_text("utf-8"))


def files_with_tests(suite: Suite, build: str, share: str | None, kept: set[str]) -> list[str]:
    marks_by_test = recorded_marks()
    if marks_by_test is None:
        return ["tests"]  # pytest will report the error
    tests = [
        test for test, marks in marks_by_test.items() if suite.runs(set(marks), build) and test not in kept
    ]
    if share:
        number, shares = map(int, share.split("/"))
        tests = [test for test in tests if share_of(test, shares) == number]
    return sorted({test.partition("::")[0] for test in tests}, key=Path)


def expanded(patterns: str) -> Iterator[str]:
    """Yield the paths that match the patterns. A pattern without a match stays, so that pytest reports it."""
    for pattern in patterns.split():
        yield from sorted(str(path.relative_to(ROOT)) for path in ROOT.glob(pattern)) or [pattern]


def run_tests(name: str, options: argparse.Namespace, pytest_options: Sequence[str]) -> bool:
    """Run a suite's tests on each of its builds, and return whether they passed."""
    suite = SUITES[name]
    arguments = [
        "-q",
        "--continue-on-collection-errors",
        f"--hypothesis-seed={ROUND}",
        # A property with `derandomize` has chosen fixed examples, which no round changes.
        f"-Wignore:The --hypothesis-seed={ROUND} option has no effect",
        *shlex.split(suite.options),
    ]
    share = options.share
    if options.brief and suite.is_shared_out:
        share = share or f"{(ROUND - 1) % SHARES + 1}/{SHARES}"
    elif options.brief:
        arguments.append("--brief")
    if share:
        arguments.append(f"--share={share}")
    if options.reports:
        arguments.append(f"--reports={options.reports.absolute()}")
    kept = kept_tests(options.reports)
    waiting = waiting_files() if options.brief and not suite.is_shared_out else set()

    exit_codes, is_part = set(), bool(share or kept)
    for build in suite.builds:
        paths = options.paths or list(expanded(suite.paths))
        if not paths:
            found = files_with_tests(suite, build, share, kept)
            paths = [path for path in found if path not in waiting]
            is_part |= paths != found
        if not paths:
            continue
        print(f"Suite {name} on the {build} build", flush=True)
        exit_codes.add(
            python(build, "pytest", f"--suite={name}:{build}", *paths, *arguments, *pytest_options)
        )
    exit_codes.discard(NO_TESTS_COLLECTED)
    if not exit_codes:
        print(f"Suite {name} selects no test", flush=True)
        return is_part  # a part of a suite may be empty, but a whole suite may not
    return exit_codes == {0}


def run_simulations(suite: Suite, reports: Path | None) -> bool:
    has_passed = True
    for arguments in suite.simulations:
        command = f"rafka sim {arguments}"
        if command in kept_tests(reports):
            continue
        print(command, flush=True)
        outcome = Outcome(command, "passed")
        if exit_code := python(suite.builds[0], "rafka", "sim", "--jobs", "2", *arguments.split()):
            print(f"FAILED on the {suite.builds[0]} build: {command}", flush=True)
            outcome = Outcome(command, "failed", f"exit code {exit_code}")
            has_passed = False
        if reports:
            write_outcomes(reports / RECORDED, [outcome])
    return has_passed


def share_option(text: str) -> str:
    number, shares = map(int, text.split("/"))
    if not 1 <= number <= shares:
        raise argparse.ArgumentTypeError(f"the shares are 1/{shares} to {shares}/{shares}")
    return text


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(usage=__doc__, allow_abbrev=False)
    parser.add_argument("suites", help=", ".join(SUITES))
    parser.add_argument(
        "paths", nargs="*", help="look for the tests only here, and leave out the simulations"
    )
    parser.add_argument("--brief", action="store_true", help="shorten the suites, as .ci/run does")
    parser.add_argument(
        "--share", type=share_option, metavar="K/N", help="run the Kth of N shares of the tests"
    )
    parser.add_argument(
        "--reports", type=Path, metavar="FOLDER", help="record outcomes there; see tests/outcomes.py"
    )
    parser.add_argument("--only", choices=["tests", "simulations"], help="run only this part of the suites")
    options, pytest_options = parser.parse_known_args(arguments)
    names = options.suites.split("+")
    if not set(names) <= SUITES.keys():
        parser.error(f"the suites are {', '.join(SUITES)}")

    verdicts = []
    for name in names:
        if options.only != "simulations":
            verdicts.append(run_tests(name, options, pytest_options))
        if options.only != "tests" and not options.paths and "--collect-only" not in pytest_options:
            verdicts.append(run_simulations(SUITES[name], options.reports))
    return 0 if all(verdicts) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
