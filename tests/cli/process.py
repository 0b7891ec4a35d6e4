"""`rafka` as an operator starts it: real processes, each ended by the test that started it."""

import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).parents[2]
PATIENCE_S = 30.0  # a test that waits this long has failed
ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT), "XDG_CONFIG_HOME": "/nonexistent"}


def until(condition, what, patience_s=PATIENCE_S):
    """Ask again until the answer is true; the answer. The longer it takes, the less often it asks."""
    began = time.monotonic()
    while not (answer := condition()):
        waited_s = time.monotonic() - began
        assert waited_s < patience_s, f"not within {patience_s} s: {what}"
        time.sleep(min(0.01 + waited_s / 10, 0.1))
    return answer


def rafka(*words, **how):
    """Run a command to its end. how: as for subprocess.run."""
    command = [sys.executable, "-m", "rafka", *map(str, words)]
    defaults = {"env": ENVIRONMENT, "capture_output": True, "timeout": 60, "check": False}
    return subprocess.run(command, **{"text": True} | defaults | how)


class Background:
    """A command on a broker that goes on until it is ended. In a `with` statement it is the process."""

    def __init__(self, broker, *words, **how):
        command = [sys.executable, "-m", "rafka", *words, "--bootstrap", broker.bootstrap]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True, "env": ENVIRONMENT}
        self.process = subprocess.Popen(command, **pipes | how)

    def __enter__(self):
        return self.process

    def __exit__(self, *_error):
        if self.process.poll() is None:
            self.process.kill()
        self.process.communicate()


class Running:
    """A broker. bootstrap: where it listens; stop, kill: end it; out: what it printed, once it ended."""

    def __init__(self, data_dir, *words, cwd=None, listen="127.0.0.1:0"):
        self.ready = Path(f"{data_dir}.ready")
        self.ready.unlink(missing_ok=True)
        command = [sys.executable, "-m", "rafka", "run", "--data-dir", data_dir]
        command += ["--listen", listen] if listen else []
        command += ["--ready-file", self.ready, *words]
        self.process = subprocess.Popen(
            [str(word) for word in command],
            env=ENVIRONMENT,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            cwd=cwd,
        )
        until(lambda: self.ready.exists() or self.process.poll() is not None, "the broker serves or gives up")
        assert self.process.poll() is None, self.process.communicate()[1]
        self.bootstrap = self.ready.read_text("utf-8").strip()

    def stop(self, number=signal.SIGTERM):
        """Ask it to end; the exit code."""
        self.process.send_signal(number)
        self.out, self.err = self.process.communicate(timeout=PATIENCE_S)
        return self.process.returncode

    def kill(self):
        if self.process.poll() is None:
            self.process.kill()
        self.process.communicate()


@contextmanager
def running(data_dir, *words, **how):
    """A broker for as long as the block lasts, whatever the block does to it."""
    broker = Running(data_dir, *words, **how)
    try:
        yield broker
    finally:
        broker.kill()
