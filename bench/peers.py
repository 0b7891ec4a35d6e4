"""Starts the brokers that benchmarks compare, on loopback with fresh data. Each has `bootstrap`, `pids` and `stop`."""

import argparse
import ctypes
import json
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def cpu_seconds(pid: int | str) -> float:
    """Return the CPU time of all threads that a process has had, on Linux."""
    clock = ctypes.c_int()
    if code := ctypes.CDLL(None).clock_getcpuclockid(int(pid), ctypes.byref(clock)):
        raise OSError(code, os.strerror(code))
    return time.clock_gettime(clock.value)


class Rafka:
    """One broker. It runs the same build as this process, unless is_pure."""

    def __init__(
        self, temp: Path, flush: str, driver: str, settings: Sequence[str] = (), *, is_pure: bool = False
    ) -> None:
        ready = temp / "ready"
        command = [
            sys.executable,
            "-m",
            "rafka",
            "run",
            "--data-dir",
            str(temp / "data"),
        ]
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
        environment = os.environ | {"RAFKA_PURE": "1"} if is_pure else None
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

    def __init__(self, temp: Path, args: argparse.Namespace, settings: Sequence[str] = ()) -> None:
        self.directory = temp / "cluster"
        words = ["--nodes", str(args.brokers), "--port", "0", "--set", f"flush={args.flush}"]
        words += [word for one in settings for word in ("--set", one)]
        self.bootstrap = self.rafka("up", *words).strip().removeprefix("bootstrap.servers=")
        nodes = json.loads((self.directory / "cluster.json").read_text())["nodes"]
        self.pids = ",".join(str(node["pid"]) for node in nodes)

    def rafka(self, *words: str) -> str:
        command = [sys.executable, "-m", "rafka", "cluster", *words, "--data-dir", str(self.directory)]
        return subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout

    def stop(self) -> None:
        self.rafka("down")


class Kafka:
    def __init__(self, peers: Path, flush: str, brokers: int, settings: Sequence[str] = ()) -> None:
        self.peers = peers
        port = free_ports(2 if brokers == 1 else 10 * brokers)
        self.name = f"kafka-bench-{port}"
        command = [str(peers / "kafka-start"), "--port", str(port), "--name", self.name]
        command += ["--brokers", str(brokers), *(word for one in settings for word in ("--set", one))]
        if flush == "fsync":
            command += ["--set", "log.flush.interval.messages=1"]
        done = subprocess.run(command, check=False, capture_output=True, text=True)
        if done.returncode:
            self.stop()
            raise RuntimeError(f"Kafka did not start: {done.stderr.strip()}")
        facts = dict(word.split("=", 1) for word in done.stdout.split() if "=" in word)
        self.bootstrap, self.pids = facts["bootstrap"], facts["pids"]

    def stop(self) -> None:
        subprocess.run(
            [str(self.peers / "kafka-stop"), "--name", self.name, "--wipe"], check=False, capture_output=True
        )


def free_ports(count: int) -> int:
    """Find a port after which `count - 1` more are free. Outgoing connections would take those from 32768 up."""
    while True:
        first = random.randrange(10_000, 32_768 - count)
        try:
            for port in range(first, first + count):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        return first
