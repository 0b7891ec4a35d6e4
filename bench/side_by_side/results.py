"""What a run has measured: the rounds of each row on each server."""

from dataclasses import dataclass
from statistics import median
from typing import NamedTuple

from bench.side_by_side.rows import KEEPS_UP_GOAL, Row
from rafka.common.tls.authority import TlsDirectory

KAFKA = "Kafka"
"""The name of the server with which the others are compared."""
RELEASE = "Rafka, other release"


@dataclass(frozen=True)
class Server:
    """A running server. protocol: kafka, floor, redis or nats. pids: comma-separated, or "" if they are unknown.

    is_synced: whether it syncs before each response; a row can also ask a Kafka broker for that, by its topic.
    build: pure or compiled, if the run has started this server from the checkout.
    certificates: the files for its clients, if it requires TLS.
    """

    name: str
    protocol: str
    bootstrap: str
    pids: str
    is_synced: bool = False
    build: str = ""
    certificates: TlsDirectory | None = None

    def serves(self, row: Row) -> bool:
        if self.protocol == "kafka":
            return row.kind != "transactions" or self.pids.isdigit()
        kinds = ("small", "produce") if self.protocol == "floor" else ("small",)
        return row.kind in kinds and row.is_synced == self.is_synced


@dataclass
class Sample:
    """One round. figure: work a second, or a latency. user, kernel: µs a unit of work; 0 if unknown.

    others: the share of the machine that neither the server nor the load used.
    The remaining fields are set for an application, whose figure is the median latency.
    """

    figure: float
    user: float
    kernel: float
    others: float
    p99_ms: float = 0
    records_per_s: float = 0
    client_cpu: float = 0
    """The load generator's CPU time, in µs a record."""
    machine_cpu: float = 0
    """The whole machine's CPU time, in µs a record: the server, the load, the kernel's threads and all else."""

    @property
    def cpu(self) -> float:
        return self.user + self.kernel


Results = dict[Row, dict[Server, list[Sample]]]
"""A server that has failed a row has no samples in that row."""


class Figures(NamedTuple):
    """An application's figures on one server. Each is the median of the rounds, and lower is better."""

    median_ms: float
    p99_ms: float
    cpu_us: float


def figures(samples: list[Sample]) -> Figures:
    return Figures(
        median(sample.figure for sample in samples),
        median(sample.p99_ms for sample in samples),
        median(sample.cpu for sample in samples),
    )


def kafka_figures(by_server: dict[Server, list[Sample]]) -> Figures | None:
    for server, samples in by_server.items():
        if server.name == KAFKA and samples:
            return figures(samples)
    return None


def share_of_rate(row: Row, samples: list[Sample]) -> float:
    """Return the rate that an application reached, as a share of the rate that it offered."""
    return median(sample.records_per_s for sample in samples) / row.records


def falls_behind(row: Row, samples: list[Sample]) -> bool:
    return share_of_rate(row, samples) < KEEPS_UP_GOAL


def with_default_durability(results: Results) -> Results:
    """Leave out Rafka with flush=os, which is measured only to show what syncing costs."""
    return {
        row: {
            server: samples for server, samples in by_server.items() if server.is_synced or not server.build
        }
        for row, by_server in results.items()
    }


def server_names(results: Results) -> list[str]:
    """Return the names in the order of measurement. One node and a cluster of the same broker share a name."""
    return list(dict.fromkeys(server.name for by_server in results.values() for server in by_server))
