"""Runs one row against one server, and accounts for the CPU time of the server and of the rest of the machine."""

import json
import os
import select
import subprocess
import tempfile
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

from rows import Row
from servers import FLOOR_TOPIC, HERE, Server

from rafka.client import Admin, ClientError

TICKS = os.sysconf("SC_CLK_TCK")
MB_A_SECOND = 120
"""Large batches are limited by volume instead of time, so that a fast server does not fill the page cache."""
WARM_UP_PART_S = 0.5
LOAD_S_MAX = 120
"""How much longer than planned a load may take."""
READING_S = 0.05


class LoadError(Exception):
    """The load generator failed, or records were lost."""


@dataclass
class Sample:
    """One round. figure: work a second, or a latency. user, kernel: µs a unit of work; 0 if unknown.

    others: the share of the machine that neither the server nor the load used.
    found: for an application, all that the load generator reported.
    """

    figure: float
    user: float
    kernel: float
    others: float
    found: dict = field(default_factory=dict)

    @property
    def cpu(self) -> float:
        return self.user + self.kernel


def cpu_seconds(pids: str) -> tuple[float, float]:
    """Return the user and kernel time of some processes."""
    stats = [
        Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids.split(",") if pid
    ]
    return sum(int(one[11]) for one in stats) / TICKS, sum(int(one[12]) for one in stats) / TICKS


class Loads:
    """The loads for one server. The method of each kind returns the figure and the amount of work."""

    def __init__(self, server: Server, kload: Path, temp: Path, stack: ExitStack, seconds: float) -> None:
        self.server, self.kload, self.stack, self.seconds = server, kload, stack, seconds
        self.streams = temp / "streams"
        self.topics: dict[tuple, str] = {}
        self.java = None
        if server.protocol == "kafka":
            stack.callback(self._delete_topics)
        elif server.protocol != "floor" and not self.streams.exists():
            subprocess.run(["go", "build", "-o", self.streams, HERE / "streams.go"], check=True)

    def run(self, row: Row, seconds: float) -> tuple[float, float]:
        return getattr(self, row.kind)(row, seconds)

    def warm_up(self, row: Row, seconds: float) -> None:
        """Run a load for about this long. A fixed volume comes in parts, since a cold server takes minutes for it."""
        if row.kind == "application":
            self._application(row, seconds)
            return
        until = time.monotonic() + seconds
        self.run(row, min(seconds, WARM_UP_PART_S) if row.kind == "produce" else seconds)
        while row.kind == "produce" and time.monotonic() < until:
            self.run(row, WARM_UP_PART_S)

    def measure(self, row: Row) -> Sample:
        os.sync()  # the write-back of one server's data must not slow the next server
        if row.kind == "application":
            return self._application(row, self.seconds)
        before = self._clocks()
        figure, work = self.run(row, self.seconds)
        user, kernel, rest, wall = (end - start for start, end in zip(before, self._clocks(), strict=True))
        others = max(0, rest - user - kernel) / wall / os.cpu_count()
        return Sample(figure, 1e6 * user / work, 1e6 * kernel / work, others)

    def small(self, row: Row, seconds: float) -> tuple[float, float]:
        options = {"conns": row.connections, "inflight": row.in_flight, "secs": seconds}
        if self.server.protocol in ("redis", "nats"):
            found = self._call(self.streams, protocol=self.server.protocol, **options)
        else:
            found = self._call(self.kload, "rawproduce", topic=self._topic(row), **options)
        return found["requests"] / found["secs"], found["requests"]

    def produce(self, row: Row, seconds: float) -> tuple[float, float]:
        records = int(seconds * MB_A_SECOND * 1000 / row.nodes)
        options = {"size": 1024, "batchrecs": row.records, "inflight": row.in_flight, "records": records}
        found = self._call(self.kload, "rawproduce", topic=self._topic(row), **options)
        return found["MB_per_s"], found["MB_per_s"] * found["secs"]

    def fetch(self, row: Row, seconds: float) -> tuple[float, float]:
        """Read a topic from its start, as often as time allows."""
        topic, megabytes, spent = self._topic(row), 0, 0
        while spent < seconds:
            found = self._call(self.kload, "rawfetch", topic=topic, fetchmax=row.fetch_bytes)
            megabytes, spent = megabytes + found["records"] * 1024 / 1e6, spent + found["secs"]
        return megabytes / spent, megabytes

    def latency(self, row: Row, seconds: float) -> tuple[float, float]:
        found = self._call(self.kload, "e2e", rate=row.records, secs=seconds, linger="0s")
        self.topics[found["topic"],] = found["topic"]
        if found["missing"]:
            raise LoadError(f"{found['missing']} records did not arrive")
        return found["e2e_p99_ms"], found["records"] + 2 * row.records  # it warms up for two seconds

    def transactions(self, row: Row, seconds: float) -> tuple[float, float]:
        from transactions import JavaLoad

        self.java = self.java or JavaLoad(self.server, row.connections, self.stack)
        before = self.java.switch(row.records)
        time.sleep(seconds)
        commits, wall, _ = (end - start for start, end in zip(before, self.java.switch(0), strict=True))
        return commits / wall, commits

    def _application(self, row: Row, seconds: float) -> Sample:
        """Run a load on a new topic. Its figure is the median latency.

        The load generator creates the topic, forms the group and warms up for two seconds before it measures. It
        reports only the sum of the server's CPU time, so readings from the same period divide that.
        """
        flags = self._flags(
            pids=self.server.pids,
            rf=row.nodes,
            partitions=row.partitions,
            conns=row.connections,
            rate=row.records,
            size=row.value_bytes,
            compression=row.codec,
            random=row.codec == "none",
            secs=seconds,
        )
        found, readings = self._watch([self.kload, "app", *flags], seconds)
        if found["missing"]:
            raise LoadError(f"{found['missing']} records did not arrive")
        last = readings[-1]
        first = min(readings, key=lambda one: abs(last[0] - one[0] - found["secs"]))
        _, user, kernel = (end - start for start, end in zip(first, last, strict=True))
        scale = found.get("server_cpu_s_per_Mrec", 0) / (user + kernel or 1)
        others = max(0, found.get("others_cpu_s", 0)) / found["secs"] / os.cpu_count()
        return Sample(found["e2e_p50_ms"], user * scale, kernel * scale, others, found)

    def _watch(self, command: list, seconds: float) -> tuple[dict, list[tuple[float, float, float]]]:
        """Return a load's report, and readings of the time and the server's CPU time until it came."""
        readings, until = [], time.monotonic() + seconds + LOAD_S_MAX
        with (
            tempfile.TemporaryFile("w+") as errors,
            subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors) as load,
        ):
            try:
                has_reported = False
                while not has_reported and time.monotonic() < until:
                    has_reported = bool(select.select([load.stdout], [], [], READING_S)[0])
                    readings.append((time.monotonic(), *cpu_seconds(self.server.pids)))
                report = load.communicate(timeout=LOAD_S_MAX)[0] if has_reported else b""
            finally:
                load.kill()
            errors.seek(0)
            trouble = errors.read().strip()
        if not report or "create topic" in trouble:
            raise LoadError(trouble or "the load did not end")
        return json.loads(report), readings

    def _topic(self, row: Row) -> str:
        """Return the topic of a row. Its first use, in the warm-up, creates it and fills it for a fetch."""
        if self.server.protocol == "floor":
            return FLOOR_TOPIC
        key = row.kind, row.records, row.is_synced
        if key not in self.topics:
            config = "flush.messages=1" if row.is_synced else ""
            self.topics[key] = self._call(
                self.kload, "rawproduce", records=1, rf=row.nodes, topic_config=config
            )["topic"]
            if row.kind == "fetch":
                self.produce(row, self.seconds)
        return self.topics[key]

    def _delete_topics(self) -> None:
        with suppress(ClientError), Admin(self.server.bootstrap) as admin:
            for topic in self.topics.values():
                admin.delete_topic(topic)

    def _flags(self, **options) -> list[str]:
        options["bootstrap"] = self.server.bootstrap
        return [f"-{name.replace('_', '-')}={value}" for name, value in options.items()]

    def _call(self, *command, **options) -> dict:
        words = [*command, *self._flags(**options)]
        done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=LOAD_S_MAX)
        if done.returncode or "create topic" in done.stderr:
            raise LoadError(done.stderr.strip())
        return json.loads(done.stdout)

    def _clocks(self) -> tuple[float, ...]:
        """Return the server's user and kernel time, the machine's busy time without the load's, and the time."""
        ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
        busy = (sum(ticks) - ticks[3] - ticks[4]) / TICKS
        load = sum(os.times()[:4]) + sum(cpu_seconds(str(self.java.process.pid) if self.java else ""))
        return *cpu_seconds(self.server.pids), busy - load, time.monotonic()
