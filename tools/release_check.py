"""Run every test on the wheel that is built from the current commit, for `make release-check`.

    python -m tools.release_check [STAGE...]

The work is done in a clone under build/release/COMMIT, which also has each stage's log and report.md.
A stage that has passed for this commit is not run again, so the same command resumes an interrupted check.
"""

import os
import re
import shutil
import subprocess
import sys
import xml.etree.ElementTree as ET
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from tests.suites import ROOT, SUITES

LONG_STAGES = 12
"""The long tests take hours, so they are divided into this many stages."""
OUTCOMES = ("passed", "failed", "skipped", "expected to fail")

# Many tests put the checkout on PYTHONPATH or read its files. The installed package therefore takes the place of the
# clone's sources, so that no test can import a file that the wheel lacks.
INSTALL_WHEEL = """
git clean -qfdx rafka dist
git checkout -q -- rafka
make setup .venv/.docs
env -u RAFKA_COMPILE PIP_CONSTRAINT=requirements.lock PIP_BUILD_CONSTRAINT=requirements.lock \\
  .venv/bin/python -m pip wheel --quiet --no-deps --wheel-dir dist .
.venv/bin/python -m pip install --quiet --no-deps --no-compile --force-reinstall dist/*.whl
packages=$(.venv/bin/python -c 'import sysconfig; print(sysconfig.get_path("platlib"))')
rm -r rafka
mv "$packages/rafka" rafka
pwd >"$packages/release_check.pth"
{ (cd dist && sha256sum *.whl); .venv/bin/rafka --version 2>&1; } >"$REPORTS/wheel.txt"
"""
MAKE = "make --old-file setup"
"""`make setup` would build the wheel's native code again."""


def stages() -> dict[str, str]:
    """Return the shell script of each stage, in the order in which they run."""
    scripts = {
        "wheel": INSTALL_WHEEL,
        "programs": ".ci/run packages conda",
        "lint": f"{MAKE} lint lint-darwin",
    }
    for name, suite in SUITES.items():
        command = f'.venv/bin/python -m tools.run_suites {name} --reports "$REPORTS"'
        if name == "long":
            for share in range(1, LONG_STAGES + 1):
                scripts[f"long-{share}"] = f"{command} --share {share}/{LONG_STAGES}"
        elif name == "python":
            _, *versions = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text("utf-8"))
            for version in versions:
                scripts[f"python-{version}"] = (
                    f'{MAKE} test-python PYTHON="$(.ci/run --python {version})" TESTS="--reports \'$REPORTS\'"'
                )
        elif suite.when != "on request":
            scripts[name] = command
    return scripts


def status_of(stage_folder: Path) -> str:
    if (stage_folder / "status").exists():
        return (stage_folder / "status").read_text("utf-8")
    return "unfinished" if stage_folder.exists() else "not run"


def run_stage(script: str, clone: Path, stage_folder: Path) -> None:
    shutil.rmtree(stage_folder, ignore_errors=True)
    stage_folder.mkdir()
    environment = os.environ | {
        "REPORTS": str(stage_folder),
        "PATH": f"{os.environ['PATH']}:/usr/sbin:{clone}/.peers/prometheus/bin",
        "PYTHON": os.path.realpath(sys.executable),
        "MAKEFLAGS": "",
    }
    with (stage_folder / "log").open("w") as log:
        exit_code = subprocess.call(
            ["bash", "-ec", script],
            cwd=clone,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
    (stage_folder / "status").write_text("failed" if exit_code else "passed", "utf-8")


def results_of(stage_folder: Path) -> Iterator[tuple[str, str, str]]:
    """Yield the outcome, the name and the message of each test in a stage's JUnit reports."""
    for path in sorted(stage_folder.glob("*.xml")):
        for case in ET.parse(path).iter("testcase"):
            name = f"{case.get('classname')}::{case.get('name')}"
            if failures := case.findall("failure") + case.findall("error"):
                yield "failed", name, failures[0].get("message", "")
            elif (skip := case.find("skipped")) is not None:
                outcome = "expected to fail" if skip.get("type") == "pytest.xfail" else "skipped"
                yield outcome, name, skip.get("message", "")
            else:
                yield "passed", name, ""


def report(folder: Path, names: Iterable[str]) -> Iterator[str]:
    yield f"# Release check of {folder.name}\n"
    if (wheel := folder / "wheel" / "wheel.txt").exists():
        yield f"```text\n{wheel.read_text('utf-8')}```\n"
    yield f"| stage | status | {' | '.join(OUTCOMES)} |"
    yield "|---|---|" + "--:|" * len(OUTCOMES)
    results = {name: list(results_of(folder / name)) for name in names}
    for name, tests in results.items():
        counts = Counter(outcome for outcome, _, _ in tests)
        cells = " | ".join(str(counts[outcome]) for outcome in OUTCOMES)
        yield f"| [{name}]({name}/log) | {status_of(folder / name)} | {cells} |"
    for heading in OUTCOMES[1:]:
        yield f"\n## {heading.capitalize()}\n"
        for name, tests in results.items():
            for outcome, test, message in tests:
                if outcome == heading:
                    first_line = message.partition("\n")[0]
                    yield f"- {name}: `{test}`: {first_line}"


def check(folder: Path, scripts: Mapping[str, str], wanted: Sequence[str]) -> bool:
    """Run those of the wanted stages that have not passed yet, and return whether all have passed now."""
    names = [name for name in scripts if name == "wheel" or name in wanted]
    for name in names:
        if status_of(folder / name) != "passed":
            print(f"{name}: running, with its log in {folder / name / 'log'}", flush=True)
            run_stage(scripts[name], folder / "clone", folder / name)
        print(f"{name}: {status_of(folder / name)}", flush=True)
        (folder / "report.md").write_text("\n".join(report(folder, scripts)) + "\n", "utf-8")
        if status_of(folder / "wheel") != "passed":
            break
    return all(status_of(folder / name) == "passed" for name in names)


def git(*arguments: str | Path) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def main(wanted: Sequence[str]) -> None:
    scripts = stages()
    if not set(wanted) <= scripts.keys():
        sys.exit(f"The stages are: {' '.join(scripts)}")
    if git("status", "--porcelain", "--untracked-files=no"):
        sys.exit("The check tests a commit: commit or stash your changes first.")
    commit = git("rev-parse", "HEAD")
    folder = ROOT / "build" / "release" / commit[:12]
    if not (folder / "clone").exists():
        git("clone", "--quiet", ROOT, folder / "clone")
    has_passed = check(folder, scripts, wanted or list(scripts))
    print(f"The report is {folder / 'report.md'}")
    sys.exit(0 if has_passed else 1)


if __name__ == "__main__":
    main(sys.argv[1:])
