"""Starts Rafka for a benchmark, on loopback with fresh data. Each class has `bootstrap`, `pids` and `stop`."""

import argparse
import ctypes
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BUILD_VARIABLES = {"compiled": {"RAFKA_PURE": "0"}, "pure": {"RAFKA_PURE": "1"}}
"""`make run` and pip give the compiled build, or the pure build on a machine without a C compiler."""


def cpu_seconds(pid: int | str) -> float:
    """Return the CPU time of all threads that a process has had, on Linux."""
    clock = ctypes.c_int()
    if code := ctypes.CDLL(None).clock_getcpuclockid(int(pid), ctypes.byref(clock)):
        raise OSError(code, os.strerror(code))
    return time.clock_gettime(clock.value)


def environment_for(build: str | None) -> dict[str, str]:
    """Return the environment in which Rafka runs a build of BUILD_VARIABLES. None: that of this process."""
    return os.environ | ({} if build is None else BUILD_VARIABLES[build])


def rafka_command(release: str | None) -> list[str]:
    """Return the command of the checkout, or of the installation whose interpreter is `release`."""
    return [release, "-P", "-m", "rafka"] if release else [sys.executable, "-m", "rafka"]


class Rafka:
    """One broker. By default it runs the same build as this process."""

    def __init__(
        self,
        temp: Path,
        flush: str,
        driver: str,
        settings: Sequence[str] = (),
        *,
        build: str | None = None,
        release: str | None = None,
    ) -> None:
        ready = temp / "ready"
        command = [*rafka_command(release), "run", "--data-dir", str(temp / "data")]
        if not any(one.startswith("listeners=") for one in settings):
            command += ["--listen", "127.0.0.1:0"]
        command += [
            "--ready-file",
            str(ready),
            "--set",
            f"flush={flush}",
            "--driver",
            driver,
            "--log-level",
            "warning",
        ]
        command += [word for one in settings for word in ("--set", one)]
        environment = environment_for(build)
        self.process = subprocess.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.DEVNULL)
        deadline = time.monotonic() + 30
        while not ready.exists():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError("the broker did not start")
            time.sleep(0.005)
        self.bootstrap = ready.read_text().strip()
        self.pids = str(self.process.pid)

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(30)


class Nodes:
    """Several nodes of Rafka, as `rafka cluster` starts them."""

    def __init__(
        self,
        temp: Path,
        args: argparse.Namespace,
        settings: Sequence[str] = (),
        *,
        build: str | None = None,
        release: str | None = None,
    ) -> None:
        self.command = rafka_command(release)
        self.environment = environment_for(build)
        self.directory = temp / "cluster"
        words = ["--nodes", str(args.brokers), "--port", "0", "--set", f"flush={args.flush}"]
        words += [word for one in settings for word in ("--set", one)]
        self.bootstrap = self.rafka("up", *words).strip().removeprefix("bootstrap.servers=")
        nodes = json.loads((self.directory / "cluster.json").read_text())["nodes"]
        self.pids = ",".join(str(node["pid"]) for node in nodes)

    def rafka(self, *words: str) -> str:
        command = [*self.command, "cluster", *words, "--data-dir", str(self.directory)]
        return subprocess.run(
            command, cwd=ROOT, env=self.environment, check=True, capture_output=True, text=True
        ).stdout

    def stop(self) -> None:
        self.rafka("down")
