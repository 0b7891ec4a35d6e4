"""Runs one program of the corpus, with whichever version of Rafka is on the path, and saves its answers.

This file and the programs also run with the released versions, so they use only what users can use.
"""

import json
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result

import rafka.cli.main
import rafka.testing

PATIENCE_S = 120
"""How long a program waits for something that is certain to happen."""


class Workplace:
    """A user's terminal in an empty directory, with a broker. It keeps the answer of each named step.

    An answer is an object. Its field `exit` is the step's exit code, if the step has one.
    """

    def __init__(self, database: dict[str, Any], free_ports: list[int]) -> None:
        self.free_ports = free_ports
        self.database = database
        """The connection settings of the program's database server, if it has asked for one."""
        self.answers: dict[str, dict[str, Any]] = {}
        self.bootstrap = ""

    @contextmanager
    def broker(self, settings: dict[str, str] | None = None) -> Iterator[Any]:
        """Run the broker to which the commands in the block connect."""
        with rafka.testing.broker(settings=settings) as broker:
            self.bootstrap = broker.bootstrap
            yield broker

    def run(self, line: str, *words: str) -> Result:
        """Run a command of `rafka`. It runs in this process, which saves most of its cost."""
        return CliRunner().invoke(
            rafka.cli.main.rafka, [*shlex.split(line), *words, "--bootstrap", self.bootstrap]
        )

    def prepare(self, line: str, *words: str) -> str:
        """Run a command that must succeed, and return its output."""
        result = self.run(line, *words)
        assert result.exit_code == 0, (line, result.output, result.exception)
        return result.stdout

    def note(self, step: str, **answer: Any) -> None:
        assert step not in self.answers, step
        self.answers[step] = answer

    def note_json(self, step: str, text: str, varying: tuple[str, ...], **answer: Any) -> None:
        """Note an answer with the JSON documents in a text. Of the `varying` fields, only the types count."""
        self.note(step, **answer, json=without_values(list(documents_in(text)), varying))

    def records(self, topic: str) -> list[str]:
        """Return the partition, key and value of a topic's committed records, as they are stored."""
        options = "--from-beginning --to-end --isolation read_committed --format '%p %k %s\\n'"
        return self.run(f"consume {topic} {options}").stdout.splitlines()

    @contextmanager
    def running(self, line: str) -> Iterator["subprocess.Popen[bytes]"]:
        """Run a command in a process of its own until the block ends."""
        with subprocess.Popen(
            [sys.executable, "-m", "rafka", *shlex.split(line), "--bootstrap", self.bootstrap]
        ) as process:
            try:
                yield process
            finally:
                process.terminate()

    def until(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            assert time.monotonic() < deadline, "the program has waited in vain"
            time.sleep(0.3)


def documents_in(text: str) -> Iterator[Any]:
    while text := text.lstrip():
        document, end = json.JSONDecoder().raw_decode(text)
        text = text[end:]
        yield document


def without_values(document: Any, names: tuple[str, ...]) -> Any:
    """Return a document in which the fields with these names, at any depth, are replaced by their types."""
    if isinstance(document, list):
        return [without_values(element, names) for element in document]
    if isinstance(document, dict):
        return {
            name: f"<{type(field).__name__}>" if name in names else without_values(field, names)
            for name, field in document.items()
        }
    return document


if __name__ == "__main__":
    source, program, given = sys.argv[1:]
    assert Path(rafka.__file__).is_relative_to(source), f"{rafka.__file__} is not the chosen version"
    workplace = Workplace(**json.loads(given))
    import_module(f"programs.{program}").main(workplace)
    Path("answers.json").write_text(json.dumps(workplace.answers), "utf-8")
