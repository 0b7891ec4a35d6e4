"""A seeded year on the test broker's clock, and a user who runs one program through it.

The year has six *rounds*, two months apart. In each, input arrives and the user runs the program. The first round is
calm, and the seed spreads the troubles over the others. The user reads no log. When the program ends with an error,
the user runs the command that the error names, and starts the program again.
"""

import os
import random
import re
import shlex
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from enum import Enum, auto
from pathlib import Path

from rafka.testing.waits import attempts
from tests.cli.process import ENVIRONMENT, PATIENCE_S

ROUNDS = 6
REMEDIES_MAX = 8
REMEDY = re.compile(r"`rafka ([^`]+)`")
LOST_RANGE = re.compile(r"offsets? (\d+)(?: to (\d+))? of ([\w.-]+)-(\d+)")


class Trouble(Enum):
    NONE = auto()
    PAUSE = auto()
    """The program is not run for two weeks, while input arrives."""
    OUTAGE = auto()
    """The broker restarts while the program runs."""
    MORE_PARTITIONS = auto()
    CRASH = auto()


class Year:
    """The broker, the folder and the random choices of one test."""

    def __init__(self, broker, folder, seed):
        self.broker, self.folder, self.random = broker, folder, random.Random(seed)
        self.trouble = Trouble.NONE
        self.errors = []
        """The error of each failed run, which is its last line that names a command or lost records."""

    def rounds(self, write_input):
        """Let the year pass. Yield whenever input has been written, and the program should run."""
        troubles = self.random.sample(list(Trouble), ROUNDS - 1)
        for self.trouble in [Trouble.NONE, *troubles]:
            write_input()
            if self.trouble is Trouble.PAUSE:
                self.broker.advance(days=14)
                write_input()
            self.broker.advance(hours=self.random.uniform(0, 12))
            yield self.trouble
            self.broker.advance(days=365 / ROUNDS)

    def write(self, name, text):
        (self.folder / name).write_text(text, "utf-8")

    def lines_of(self, name):
        path = self.folder / name
        return path.read_text("utf-8").splitlines() if path.exists() else []

    def run(self, command, until=None):
        """Run the program through this round's trouble: to its end, or until a condition on its output holds."""
        if self.trouble is Trouble.CRASH:
            with self._started(command):
                time.sleep(self.random.uniform(0.3, 1.5))
            self.broker.advance(minutes=2)  # ends the dead program's session and transaction
        is_outage_due = self.trouble is Trouble.OUTAGE
        for _ in range(REMEDIES_MAX):
            with self._started(command) as process:
                if is_outage_due:
                    time.sleep(self.random.uniform(0.3, 1.5))
                    self.broker.restart()
                    is_outage_due = False
                if not self._has_failed(process, until):
                    return
            self._follow_the_error()
        raise AssertionError(f"the remedies do not get the program going: {self.errors[-1]}")

    def reported_as_lost(self, topic, partition, offset):
        """Return whether an error has named a record as lost."""
        return any(
            (name, int(number)) == (topic, partition) and int(first) <= offset <= int(last or first)
            for error in self.errors
            for first, last, name, number in LOST_RANGE.findall(error)
        )

    def _has_failed(self, process, is_done):
        for _ in attempts(PATIENCE_S):
            if process.poll() is not None:
                return process.returncode != 0
            if is_done is not None and is_done():
                break
            time.sleep(0.05)
        else:
            assert is_done is not None, "the program does not end"
        # The judge says what is missing if the condition never held.
        process.send_signal(signal.SIGINT)
        process.wait(PATIENCE_S)
        return False

    def _follow_the_error(self):
        lines = self.lines_of("stderr")
        if self.trouble is Trouble.OUTAGE and lines and "is a broker running there?" in lines[-1]:
            self.errors.append(lines[-1])
            return  # the program has started during the outage, which has ended now
        errors = [line for line in lines if REMEDY.search(line) or LOST_RANGE.search(line)]
        assert errors, f"the program has failed, and names no way on: {lines}"
        error = errors[-1]
        self.errors.append(error)
        if remedies := REMEDY.findall(error):
            with self._started(f"rafka {remedies[-1]}") as process:
                assert process.wait(PATIENCE_S) == 0, (error, self.lines_of("stderr"))

    @contextmanager
    def _started(self, command):
        """Start `python ...` or `rafka ...`, with `< FILE` and `> FILE` as in a shell. Kill what is left of it."""
        program, _, arguments = command.partition(" ")
        python = shlex.quote(sys.executable)
        line = f"exec {python} {'-m rafka' if program == 'rafka' else ''} {arguments} 2> stderr"
        environment = ENVIRONMENT | {
            "PYTHONPATH": f"{Path(__file__).with_name('clock')}{os.pathsep}{ENVIRONMENT['PYTHONPATH']}",
            "CLOCK_AHEAD_MS": str(self.broker.now_ms() - time.time_ns() // 1_000_000),
            "RAFKA_BOOTSTRAP": self.broker.bootstrap,
            "HOME": str(self.folder),
        }
        process = subprocess.Popen(
            ["sh", "-c", line],
            cwd=self.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
