"""The servers of a run: brokers that it starts, the bare C server, and servers that the user names by address."""

import argparse
import socket
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from peers import Kafka, Nodes, Rafka
from rows import Row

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


@dataclass(frozen=True)
class Server:
    """protocol: kafka, floor, redis or nats. pids: comma-separated, or "" if its CPU time is unknown.

    is_synced: whether it syncs before each response; a Kafka broker is told so by the topic instead.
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


def start(nodes: int, args: argparse.Namespace, temp: Path, stack: ExitStack) -> list[Server]:
    """Start the servers for the rows with this many nodes; `stack` stops them."""
    cluster = argparse.Namespace(brokers=nodes, flush="os")
    rafka = Rafka(temp, "os", args.driver) if nodes == 1 else Nodes(temp, cluster)
    stack.callback(rafka.stop)
    servers = [Server("Rafka", "kafka", rafka.bootstrap, rafka.pids)]
    if not args.no_kafka:
        kafka = Kafka(args.peers, "os", nodes)
        stack.callback(kafka.stop)
        servers.append(Server("Kafka", "kafka", kafka.bootstrap, kafka.pids))
    if nodes == 1:
        subprocess.run(["cc", "-O2", "-o", temp / "floor", HERE / "floor.c"], check=True)
        servers += [*args.others, floor(temp, False, stack), floor(temp, True, stack)]
    return servers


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
