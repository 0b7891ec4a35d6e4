"""Nodes with addresses of their own, each in a network namespace, and wires that can be cut.

    clients ── outer ──┬── node 1 ──┬── inner ── (only the nodes)
                       ├── node 2 ──┤
                       └── node 3 ──┘

Clients reach every node by the outer network, whatever has become of the inner one, by which the nodes reach one another. The
test itself goes into the namespace where both come together, so that all its clients are there.
"""

import ctypes
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

import pytest

from rafka.io.storage.datadir import random_uuid, uuid_text
from tests.cli.process import ENVIRONMENT, ROOT, rafka
from tests.clients.support import PATIENCE, until
from tests.privileges import WITHOUT_PRIVILEGES, root_privileges
from tests.process.cluster import NODES, Asked

CLONE_NEWNET = 0x40000000
OUTER, INNER = "10.9.0", "10.9.1"
CLIENT_HOST = f"{OUTER}.100"


def ip(*words: str) -> None:
    """Run `ip`, which must succeed."""
    with root_privileges():
        done = subprocess.run(["ip", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"ip {' '.join(words)}: {done.stderr.strip()}"


class Wires:
    """The namespaces and what joins them; `name` is that of the middle, and begins that of each node's."""

    def __init__(self) -> None:
        self.name = f"rafka-{os.getpid()}"
        self._made: list[str] = []

    def make(self) -> None:
        """Build everything. Raises AssertionError, or OSError where there is no `ip`."""
        self._add(self.name)
        for side in ("outer", "inner"):
            ip("-n", self.name, "link", "add", side, "type", "bridge")
            ip("-n", self.name, "link", "set", side, "up")
        ip("-n", self.name, "addr", "add", f"{CLIENT_HOST}/24", "dev", "outer")
        for node in range(1, NODES + 1):
            there = self.of(node)
            self._add(there)
            for side, network in (("outer", OUTER), ("inner", INNER)):
                end = ["type", "veth", "peer", "name", side, "netns", there]
                ip("-n", self.name, "link", "add", f"{side}{node}", *end)
                ip("-n", self.name, "link", "set", f"{side}{node}", "master", side, "up")
                ip("-n", there, "addr", "add", f"{network}.{node}/24", "dev", side)
                ip("-n", there, "link", "set", side, "up")

    def _add(self, name: str) -> None:
        ip("netns", "add", name)
        self._made.append(name)
        ip("-n", name, "link", "set", "lo", "up")

    def of(self, node: int) -> str:
        """Name a node's namespace."""
        return f"{self.name}-{node}"

    def cut(self, node: int) -> None:
        """Take a node from the inner network; packets are dropped silently."""
        ip("-n", self.name, "link", "set", f"inner{node}", "nomaster")

    def mend(self, node: int) -> None:
        ip("-n", self.name, "link", "set", f"inner{node}", "master", "inner")

    def end(self) -> None:
        for name in self._made:
            ip("netns", "del", name)


@contextmanager
def wires() -> Iterator[Wires]:
    """Build the networks and be in their middle until the block ends; skip the test where that is not permitted."""
    made = Wires()
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    libc = ctypes.CDLL(None, use_errno=True)
    try:
        try:
            made.make()
            middle = os.open(f"/run/netns/{made.name}", os.O_RDONLY)
            with root_privileges():
                assert libc.setns(middle, CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
            os.close(middle)
        except (AssertionError, OSError) as error:
            pytest.skip(f"no networks can be made here: {error}")
        yield made
    finally:
        with root_privileges():
            libc.setns(home, CLONE_NEWNET)
        os.close(home)
        made.end()


@contextmanager
def own_network() -> Iterator[None]:
    """Be in a network that has only loopback until the block ends, so that a server may listen on all addresses."""
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY) if sys.platform == "linux" else None
    if home is None:
        pytest.skip("needs a network namespace")
    libc = ctypes.CDLL(None, use_errno=True)
    try:
        with root_privileges():
            if not shutil.which("ip") or libc.unshare(CLONE_NEWNET):
                pytest.skip("needs `ip`, and the permission to make a network namespace")
        ip("link", "set", "lo", "up")
        yield
    finally:
        with root_privileges():
            libc.setns(home, CLONE_NEWNET)
        os.close(home)


class Wired(Asked):
    """A cluster on such networks, set up by hand as one on several machines is. Use it in a `with` statement."""

    def __init__(self, directory: Path, made: Wires, settings: dict[str, str]) -> None:
        super().__init__(directory)
        self._wires, self._settings = made, settings
        self._running: dict[int, subprocess.Popen[bytes]] = {}
        self.source = ROOT
        """The directory with the version of Rafka that a node runs when it is next started."""

    def addresses(self) -> dict[int, str]:
        return {node: f"{OUTER}.{node}:9092" for node in self._running}

    def __enter__(self) -> Self:
        nodes = range(1, NODES + 1)
        ids = {node: uuid_text(random_uuid()) for node in nodes}
        voters = ",".join(f"{node}@{INNER}.{node}:9093:{ids[node]}" for node in nodes)
        cluster_id = uuid_text(random_uuid())
        for node in nodes:
            config, data = self.directory / f"node-{node}.toml", self.directory / f"node-{node}"
            self._write_config(node)
            words = ["--cluster-id", cluster_id, "--initial-controllers", voters]
            done = rafka("format", "--config", config, "--data-dir", data, *words, **self._in_source())
            assert done.returncode == 0, done.stderr
        for node in nodes:
            self._start(node)
        until(lambda: all(map(self._is_ready, nodes)), "all nodes serve, or one has given up")
        return self

    def _write_config(self, node: int) -> None:
        settings = self._common() | self._own(node) | self._settings
        lines = [f'"{name}" = "{text}"\n' for name, text in settings.items()]
        (self.directory / f"node-{node}.toml").write_text("".join(lines))

    def _in_source(self) -> dict[str, object]:
        """Return the options of a process that runs the version in `source`."""
        return {"cwd": self.source, "env": ENVIRONMENT | {"PYTHONPATH": str(self.source)}}

    def _common(self) -> dict[str, str]:
        nodes = range(1, NODES + 1)
        return {
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": ",".join(f"{INNER}.{node}:9093" for node in nodes),
            "inter.broker.listener.name": "INTERNAL",
            "listener.security.protocol.map": "CLIENTS:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "min.insync.replicas": "2",
        }

    def _own(self, node: int) -> dict[str, str]:
        inner = f"INTERNAL://{INNER}.{node}:9094,CONTROLLER://{INNER}.{node}:9093"
        return {"node.id": str(node), "listeners": f"CLIENTS://{OUTER}.{node}:9092,{inner}"}

    def _start(self, node: int) -> None:
        name = self.directory / f"node-{node}"
        command = ["ip", "netns", "exec", self._wires.of(node), *WITHOUT_PRIVILEGES]
        command += [sys.executable, "-m", "rafka", "run"]
        command += ["--config", f"{name}.toml", "--data-dir", str(name), "--ready-file", f"{name}.ready"]
        Path(f"{name}.ready").unlink(missing_ok=True)
        with root_privileges(), Path(f"{name}.log").open("ab") as log:
            self._running[node] = subprocess.Popen(command, stdout=log, stderr=log, **self._in_source())

    def _is_ready(self, node: int) -> bool:
        assert self._running[node].poll() is None, self.log_output
        return (self.directory / f"node-{node}.ready").exists()

    def __exit__(self, *_: object) -> None:
        for process in self._running.values():
            process.terminate()
        try:
            assert [process.wait(PATIENCE) for process in self._running.values()] == [0] * NODES, (
                self.log_output
            )
        finally:
            for process in self._running.values():
                process.kill()
                process.wait()
        self.check()
