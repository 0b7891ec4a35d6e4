"""The servers of a run: brokers that it starts, the bare C server, and servers that the user names by address."""

import argparse
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from apache_kafka import Kafka
from peers import Nodes, Rafka

from bench.side_by_side import security
from bench.side_by_side.machine import has_c_compiler
from bench.side_by_side.results import KAFKA, RELEASE, Server
from rafka.common.tls.authority import init_directory
from rafka.core.api.metadata_response import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from rafka.core.message import encode

HERE = Path(__file__).parent
FLOOR_TOPIC = "floor"
AS_KAFKA = ("record.validation=full",)
"""Kafka reads every record that it accepts."""
KAFKA_SETTINGS = ("group.initial.rebalance.delay.ms=200",)
"""Each round forms a new group before it measures, and Kafka's default would add up to 6 s of waiting to it."""


def by_address(protocol: str, text: str) -> Server:
    """Parse [NAME=]HOST:PORT[@PID,...]. Redis is asked for its durability."""
    name, _, rest = text.rpartition("=")
    address, _, pids = rest.partition("@")
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), 5) as sock:
            if protocol != "redis":
                return Server(
                    name or ("NATS JetStream" if protocol == "nats" else address), protocol, address, pids
                )
            sock.sendall(b"CONFIG GET append*\r\nQUIT\r\n")
            words = sock.makefile().read().split()[2::2]
    except (OSError, ValueError) as error:
        raise argparse.ArgumentTypeError(f"cannot connect to {address}: {error}") from None
    config = dict(zip(words[::2], words[1::2], strict=False))
    mode = f"appendfsync {config['appendfsync']}" if config.get("appendonly") == "yes" else "no AOF"
    return Server(f"{name or 'Redis'}, {mode}", protocol, address, pids, mode.endswith("always"))


@dataclass
class Launcher:
    """Starts the servers of one table, which `stack` stops."""

    args: argparse.Namespace
    builds: list[str]
    temp: Path
    stack: ExitStack

    def for_applications(self, nodes: int) -> list[Server]:
        """Kafka and each build with their default durability. One compiled node also runs without fsync."""
        servers = [*self._kafka(nodes), *(self._rafka(nodes, build, "fsync") for build in self.builds)]
        servers += self._release(nodes, "fsync")
        if nodes > 1:
            return servers
        if "compiled" in self.builds and not self.args.no_flush_os:
            servers.append(self._rafka(1, "compiled", "os"))
        return [*servers, *self.args.others]

    def for_secure_applications(self, nodes: int) -> list[Server]:
        """Kafka and each build with their default durability, TLS and ACLs."""
        certificates = init_directory(self._directory())
        settings = security.broker_settings(certificates)
        servers = self._kafka(nodes, settings)
        servers += [self._rafka(nodes, build, "fsync", settings) for build in self.builds]
        servers += self._release(nodes, "fsync", settings)
        for server in servers:
            security.authorize_load(server.bootstrap, certificates)
        return [replace(server, certificates=certificates) for server in servers]

    def for_fsync_costs(self, nodes: int) -> list[Server]:
        return [self._rafka(nodes, build, flush) for build in self.builds for flush in ("fsync", "os")]

    def for_raw_requests(self, nodes: int) -> list[Server]:
        servers = [*(self._rafka(nodes, build, "os") for build in self.builds), *self._kafka(nodes)]
        servers += self._release(nodes, "os")
        return servers if nodes > 1 else [*servers, *self.args.others, *self._floors()]

    def _release(self, nodes: int, flush: str, settings: Sequence[str] = ()) -> list[Server]:
        if not self.args.release:
            return []
        server = self._rafka(nodes, "compiled", flush, settings, self.args.release)
        return [replace(server, name=RELEASE, build="")]

    def _rafka(
        self, nodes: int, build: str, flush: str, settings: Sequence[str] = (), release: str | None = None
    ) -> Server:
        settings = [*AS_KAFKA, *settings]
        if nodes == 1:
            rafka = Rafka(self._directory(), flush, self.args.driver, settings, build=build, release=release)
        else:
            shape = argparse.Namespace(brokers=nodes, flush=flush)
            rafka = Nodes(self._directory(), shape, settings, build=build, release=release)
        self.stack.callback(rafka.stop)
        name = f"Rafka, {build}" if flush == "fsync" else f"Rafka, {build}, flush=os"
        return Server(name, "kafka", rafka.bootstrap, rafka.pids, flush == "fsync", build)

    def _kafka(self, nodes: int, settings: Sequence[str] = ()) -> list[Server]:
        if self.args.no_kafka:
            return []
        kafka = Kafka(self._directory(), "os", nodes, [*KAFKA_SETTINGS, *settings])
        self.stack.callback(kafka.stop)
        return [Server(KAFKA, "kafka", kafka.bootstrap, kafka.pids)]

    def _floors(self) -> list[Server]:
        if not has_c_compiler():
            return []
        subprocess.run(["cc", "-O2", "-o", self.temp / "floor", HERE / "floor.c"], check=True)
        return [floor(self.temp, is_synced, self.stack) for is_synced in (False, True)]

    def _directory(self) -> Path:
        return Path(self.stack.enter_context(tempfile.TemporaryDirectory(dir=self.temp)))


def floor(temp: Path, is_synced: bool, stack: ExitStack) -> Server:
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as listener:
        host, port = listener.getsockname()
        topic = MetadataResponseTopic(name=FLOOR_TOPIC, partitions=[MetadataResponsePartition()])
        metadata = MetadataResponse(brokers=[MetadataResponseBroker(host=host, port=port)], topics=[topic])
        produced = TopicProduceResponse(name=FLOOR_TOPIC, partition_responses=[PartitionProduceResponse()])
        bodies = encode(metadata, 7).hex(), encode(ProduceResponse(responses=[produced]), 8).hex()
        flush = "fsync" if is_synced else "os"
        command = [temp / "floor", temp / f"floor-{flush}.log", flush, *bodies]
        process = stack.enter_context(subprocess.Popen(command, stdin=listener))
    stack.callback(process.terminate)
    return Server("bare C server", "floor", f"{host}:{port}", str(process.pid), is_synced)
