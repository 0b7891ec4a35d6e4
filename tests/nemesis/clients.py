"""A client library in a process of its own, which carries out one call for each line of JSON, under a watchdog.

librdkafka can block in `send_offsets_to_transaction` beyond any timeout after it has lost a broker. Only ending the process
helps, so a call that is long overdue ends it, and the next call gets a new one.

The program's arguments are BOOTSTRAP NAME TIMEOUT_MS, and for a secured cluster also CA_FILE USER PASSWORD.

| call | arguments | result |
|---|---|---|
| open | | a new transactional producer, which fences the last |
| send | [topic, partition, value] of a new transaction | their offsets |
| offsets | topic, [partition, offset] for the transaction | |
| commit, abort | | |
| committed | topic, partitions | the group's offsets, -1 for none |
| assign | [topic, partition, offset] to read from | |
| poll | | [topic, partition, offset, value] of committed records |
"""

import json
import os
import select
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from tests.jvm.support import FLAGS, driver, jars
from tests.matrix.support import go_program

CALL_MS = 6_000
"""The timeout that the libraries are given for a call."""
OVERDUE_S = {"offsets": 15}
PATIENCE_S = 90
"""For a start and for the other calls. A JVM on a loaded machine is slow, and a new one would only be slower."""
JARS = ("kafka-clients-", "jackson-core-", "jackson-databind-", "jackson-annotations-", "slf4j-api-")
"""Without a logger and the broker's jars, the JVM starts sooner."""
WITH_OFFSETS = ("confluent", "java")
"""The libraries with the calls `offsets` and `committed`. franz-go commits in a transaction only as a group's member."""


class CallError(Exception):
    """The library has raised an error, or the watchdog has ended it."""


def commands(*, with_go: bool = False) -> dict[str, list[str]]:
    """Return the program of each library. Call this outside the cluster's network, because it may download."""
    classes = driver().partition(os.pathsep)[0]
    path = [classes, *(str(jar) for jar in sorted(jars("server").glob("*.jar")) if jar.name.startswith(JARS))]
    programs = {
        "confluent": [sys.executable, str(Path(__file__).with_name("confluent_client.py"))],
        "java": ["java", *FLAGS, "-cp", os.pathsep.join(path), "BankClient"],
    }
    if with_go:
        programs["franz"] = [go_program(), "franz-go-bank"]
    return programs


class ClientProcess:
    """name: its transactional id and its group; overdue: the calls that the watchdog has ended."""

    def __init__(
        self, command: Sequence[str], bootstrap: str, name: str, directory: Path, login: Sequence[str] = ()
    ) -> None:
        self.name = name
        self.overdue: list[str] = []
        self._command = [*command, bootstrap, name, str(CALL_MS), *login]
        self._errors = directory / f"{name}.errors"
        self._process: subprocess.Popen[str] | None = None
        self._is_closed = False

    def call(self, name: str, *arguments: Any) -> Any:
        """Raises CallError, or AssertionError if the process has ended by itself."""
        process = self._process or self._start()
        print(json.dumps([name, *arguments]), file=process.stdin, flush=True)
        if not select.select([process.stdout], [], [], OVERDUE_S.get(name, PATIENCE_S))[0]:
            self.overdue.append(name)
            self._end()
            raise CallError(f"{name} is overdue")
        answer = json.loads(self._line(process))
        if "error" in answer:
            raise CallError(f"{name}: {answer['error']}")
        return answer["result"]

    def close(self) -> None:
        """End the process for good. A call under way in another thread fails."""
        self._is_closed = True
        if self._process is not None:
            self._process.kill()

    def _start(self) -> subprocess.Popen[str]:
        assert not self._is_closed
        with self._errors.open("a") as errors:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": errors}
            process = self._process = subprocess.Popen(self._command, text=True, **pipes)
        assert select.select([process.stdout], [], [], PATIENCE_S)[0], f"{self.name} does not start"
        self._line(process)
        return process

    def _line(self, process: subprocess.Popen[str]) -> str:
        line = process.stdout.readline()
        assert line, f"{self.name} has ended: {self._errors.read_text()[-2000:]}"
        return line

    def _end(self) -> None:
        if (process := self._process) is not None:
            self._process = None
            with suppress(BrokenPipeError), process:
                process.kill()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
        self._end()
