"""The corpus of users' programs, and the answers that each release gives to them.

`python -m tests.compatibility.corpus [PROGRAM...]` runs the programs with each release from the git history, and
rewrites their files in `answers`. Run it after you change a program or add a release.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from rafka.hosting.ports import steady_port
from tests.releases import FIRST, RELEASES, SECOND, THIRD, source_of

FOLDER = Path(__file__).parent
Answers = dict[str, dict[str, Any]]
"""The answer of each step of a program."""


class Program(NamedTuple):
    """What a file in `programs` needs."""

    since: str
    """The commit of the first release that can run it."""
    database: str = ""

    @property
    def releases(self) -> tuple[str, ...]:
        return RELEASES[RELEASES.index(self.since) :]


PROGRAMS = {
    "commands": Program(FIRST),
    "http_calls": Program(SECOND),
    "queries": Program(SECOND),
    "views": Program(THIRD),
    "file_pipelines": Program(SECOND),
    "refused_records": Program(SECOND),
    "postgres_capture": Program(SECOND, "postgres"),
    "mysql_capture": Program(THIRD, "mysql"),
    "erasures": Program(THIRD),
    "topologies": Program(SECOND),
    "fixture_tests": Program(THIRD),
    "operator_resources": Program(THIRD),
}


@contextmanager
def _database(kind: str) -> Iterator[dict[str, Any]]:
    if kind == "postgres":
        from tests.connect.postgres.server import postgres_server

        with postgres_server() as server:
            yield server.settings
    elif kind == "mysql":
        from tests.connect.mysql.server import mysql_process

        with mysql_process("mysql") as server:
            yield {"port": server.service.port, "socket": str(server.service.folder / "socket")}
    else:
        yield {}


def run_program(name: str, source: Path, compatibility: str = "") -> Answers:
    """Run a program with the version in the directory `source`, and with a value for RAFKA_COMPATIBILITY."""
    with TemporaryDirectory() as folder, _database(PROGRAMS[name].database) as database:
        environment = os.environ | {
            "PYTHONPATH": str(source),
            "XDG_CONFIG_HOME": folder,
            "RAFKA_COMPATIBILITY": compatibility,
        }
        environment = {name: text for name, text in environment.items() if not name.startswith("PYTEST_")}
        given = {"database": database, "free_ports": [steady_port(), steady_port()]}
        arguments = [source, name, json.dumps(given)]
        subprocess.run(
            [sys.executable, FOLDER / "workplace.py", *arguments], cwd=folder, env=environment, check=True
        )
        return json.loads(Path(folder, "answers.json").read_text("utf-8"))


def recorded_answers(name: str) -> dict[str, Answers]:
    """Return a program's answers by the commit of the release."""
    answers: dict[str, Answers] = {commit: {} for commit in PROGRAMS[name].releases}
    for line in (FOLDER / "answers" / f"{name}.jsonl").read_text("utf-8").splitlines():
        step, commits, answer = json.loads(line)
        for commit in commits:
            answers[commit][step] = answer
    return answers


def record(name: str, base: Path) -> None:
    """Write a line for each distinct answer to each step, with the releases that give it."""
    commits_of: dict[str, dict[str, list[str]]] = {}
    for commit in PROGRAMS[name].releases:
        source = source_of(commit, base, with_tests=True)
        for step, answer in run_program(name, source).items():
            commits_of.setdefault(step, {}).setdefault(json.dumps(answer), []).append(commit)
    with (FOLDER / "answers" / f"{name}.jsonl").open("w", encoding="utf-8") as file:
        for step, answers in commits_of.items():
            for answer, commits in answers.items():
                print(json.dumps([step, commits, json.loads(answer)], ensure_ascii=False), file=file)


if __name__ == "__main__":
    with TemporaryDirectory() as sources:
        for program in sys.argv[1:] or PROGRAMS:
            record(program, Path(sources))
