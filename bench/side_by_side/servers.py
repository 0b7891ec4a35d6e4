"""The servers of a run: brokers that it starts, the bare C server, and servers that the user names by address."""

import argparse
import socket
import subprocess
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from peers import Kafka, Nodes, Rafka
from rows import Row

from rafka.compiled import FINDER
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


@dataclass(frozen=True)
class Server:
    """protocol: kafka, floor, redis or nats. pids: comma-separated, or "" if its CPU time is unknown.

    is_synced: whether it syncs before each response; a row can also ask a Kafka broker for that, by its topic.
    """

    name: str
    protocol: str
    bootstrap: str
    pids: str
    is_synced: bool = False

    def serves(self, row: Row) -> bool:
        if self.protocol == "kafka":
            return row.kind != "transactions" or self.pids.isdigit()
        kinds = ("small", "produce") if self.protocol == "floor" else ("small",)
        return row.kind in kinds and row.is_synced == self.is_synced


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
    temp: Path
    stack: ExitStack

    def for_applications(self) -> list[Server]:
        """Kafka, this process's build with and without fsync, and the pure build."""
        variants = [(FINDER.build, "fsync"), (FINDER.build, "os")]
        if FINDER.build != "pure" and not self.args.no_pure:
            variants.append(("pure", "fsync"))
        return [*self._kafka(1), *(self._variant(1, *one) for one in variants), *self.args.others]

    def for_fsync_costs(self) -> list[Server]:
        return [self._variant(3, FINDER.build, flush) for flush in ("fsync", "os")]

    def for_one_node(self) -> list[Server]:
        subprocess.run(["cc", "-O2", "-o", self.temp / "floor", HERE / "floor.c"], check=True)
        floors = [floor(self.temp, is_synced, self.stack) for is_synced in (False, True)]
        return [self._rafka("Rafka", 1, FINDER.build, "os"), *self._kafka(1), *self.args.others, *floors]

    def for_three_nodes(self) -> list[Server]:
        return [self._rafka("Rafka", 3, FINDER.build, "os"), *self._kafka(3)]

    def _variant(self, nodes: int, build: str, flush: str) -> Server:
        return self._rafka(f"{build}, {'fsync' if flush == 'fsync' else 'flush=os'}", nodes, build, flush)

    def _rafka(self, name: str, nodes: int, build: str, flush: str) -> Server:
        place = Path(self.stack.enter_context(tempfile.TemporaryDirectory(dir=self.temp)))
        if nodes == 1:
            rafka = Rafka(place, flush, self.args.driver, AS_KAFKA, is_pure=build == "pure")
        else:
            rafka = Nodes(place, argparse.Namespace(brokers=nodes, flush=flush), AS_KAFKA)
        self.stack.callback(rafka.stop)
        return Server(name, "kafka", rafka.bootstrap, rafka.pids, flush == "fsync")

    def _kafka(self, nodes: int) -> list[Server]:
        if self.args.no_kafka:
            return []
        kafka = Kafka(self.args.peers, "os", nodes)
        self.stack.callback(kafka.stop)
        return [Server("Kafka", "kafka", kafka.bootstrap, kafka.pids)]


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
