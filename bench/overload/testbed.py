"""The brokers of one row, and the load generators that run against them."""

import argparse
import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.apache_kafka import Kafka
from bench.peers import Nodes, Rafka, cpu_seconds
from bench.side_by_side.loads import LOAD_S_MAX, LoadError
from bench.side_by_side.results import KAFKA, RELEASE
from bench.side_by_side.servers import AS_KAFKA
from rafka.common.hosting.ports import steady_ports
from rafka.common.tls.authority import TlsDirectory
from rafka.core.log.read.trust import TRUST_NS


class Testbed:
    """Kafka or Rafka, with fresh data in `directory`."""

    def __init__(self, args: argparse.Namespace, generator: Path, directory: Path, server: str) -> None:
        self.args = args
        self.generator = generator
        self.directory = directory
        self.server = server
        self.is_kafka = server == KAFKA
        self.brokers: Kafka | Rafka | Nodes | None = None

    def start(
        self, nodes: int = 1, settings: Sequence[str] = (), *, syncs_through_libc: bool = False
    ) -> None:
        build = "pure" if self.args.pure else "compiled"
        release = self.args.release if self.server == RELEASE else None
        rafka_settings = [*AS_KAFKA, *settings, *self.args.settings]
        if self.is_kafka:
            flush = "fsync" if syncs_through_libc else "os"
            self._launch = partial(Kafka, self.directory, flush, nodes, settings)
        elif nodes == 1:
            driver = "trio" if syncs_through_libc else "auto"
            self._launch = partial(
                Rafka, self.directory, "fsync", driver, rafka_settings, build=build, release=release
            )
        else:
            layout = argparse.Namespace(brokers=nodes, flush="fsync")
            self._launch = partial(
                Nodes, self.directory, layout, rafka_settings, build=build, release=release
            )
        self.brokers = self._launch()

    def start_with_tls(self, certificates: TlsDirectory) -> str:
        """Start one broker that has a TLS listener beside the plaintext one, and return the TLS address."""
        plaintext, secure = (f"127.0.0.1:{port}" for port in steady_ports(2))
        settings = [f"{name}={value}" for name, value in certificates.server_settings().items()]
        if self.is_kafka:
            self.brokers = Kafka(self.directory, "os", 1, settings, tls_address=secure)
        else:
            self.start(1, [*settings, f"listeners=PLAINTEXT://{plaintext},SSL://{secure}"])
            self.brokers.bootstrap = plaintext
        return secure

    @contextmanager
    def twin(self) -> Iterator["Testbed"]:
        """Provide a second testbed of the same kind during the block."""
        twin = Testbed(self.args, self.generator, self.directory / "twin", self.server)
        twin.directory.mkdir()
        try:
            yield twin
        finally:
            twin.stop()

    def age_records(self) -> None:
        """Wait until Rafka no longer trusts the stored batches, and so verifies them before it serves them."""
        with self.running("quiet", rate=10):  # a broker's first idempotent producer is slow
            time.sleep(3 if self.is_kafka else 2 * TRUST_NS / 1e9 + 1)

    def stop(self) -> None:
        if self.brokers is not None:
            self.brokers.stop()
            self.brokers = None

    @property
    def pids(self) -> list[int]:
        """The brokers' process ids, in the order of their node ids, which begin at 1."""
        return [int(pid) for pid in self.brokers.pids.split(",")]

    def cpu_seconds(self) -> float:
        return sum(map(cpu_seconds, self.pids))

    def peak_mib(self) -> float:
        """Return the most resident memory that any of the brokers has had."""
        statuses = [Path(f"/proc/{pid}/status").read_text() for pid in self.pids]
        return max(int(status.partition("VmHWM:")[2].split()[0]) for status in statuses) / 1024

    def run(self, command: str, **options: object) -> dict:
        """Run a command of the load generator, and return its report."""
        with self._process(command, options) as process:
            return _report(process)

    @contextmanager
    def running(self, command: str, **options: object) -> Iterator[dict]:
        """Run a command of the load generator during the block. The dictionary gets its report afterwards."""
        report: dict = {}
        with self._process(command, options) as process:
            if process.stdout.readline() != "started\n":
                raise LoadError(process.stderr.read().strip())
            yield report
            report.update(_report(process))

    @contextmanager
    def _process(self, command: str, options: dict[str, object]) -> Iterator[subprocess.Popen[str]]:
        options = {"bootstrap": self.brokers.bootstrap, "pids": self.brokers.pids} | options
        flags = [f"-{name.replace('_', '-')}={value}" for name, value in options.items()]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with subprocess.Popen([self.generator, command, *flags], text=True, **pipes) as process:
            try:
                yield process
            finally:
                process.kill()


def _report(process: subprocess.Popen[str]) -> dict:
    output, errors = process.communicate(timeout=LOAD_S_MAX)
    if process.returncode:
        raise LoadError(errors.strip())
    return json.loads(output)
