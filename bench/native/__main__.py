"""Measures the native protocol beside Kafka's, on one real broker in one run, which takes about a minute.

    python bench/native [--seconds 1.5] [--rounds 3] [--flush os] [--only append|latency|map]

append   32 connections write one record of 100 bytes per request, acknowledged as with acks=all. The rounds of the
         protocols alternate, and the medians are shown. "native" is the plain form, which a broker may merge into
         batches; "native, TIME" has the form that the SDKs send, though without SEQUENCE, and is never merged.
latency  from the send of a record to its arrival at a reader, at 1,000 records a second.
map      LIST of 100,000 partitions into `rafka.native`, and from a request for an election to the changed map.
"""

import argparse
import statistics
import sys
import tempfile
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import partition_map
import traffic
from peers import Rafka
from start import cpu_seconds

from rafka.native import Client
from rafka.testing.ports import HOST, steady_ports

GOALS = {1: 1.0, 8: 1.3}
"""The least ratio of the rates, by the requests in flight on a connection."""


class Broker:
    """A `rafka run` with a listener for each protocol, and one for further brokers."""

    def __init__(self, temp: Path, args: argparse.Namespace) -> None:
        self.kafka, self.native, self.controller = ((HOST, port) for port in steady_ports(3))
        ports = {"PLAINTEXT": self.kafka, "NATIVE": self.native, "CONTROLLER": self.controller}
        settings = {
            "listeners": ",".join(f"{name}://{host}:{port}" for name, (host, port) in ports.items()),
            "listener.security.protocol.map": ",".join(f"{name}:PLAINTEXT" for name in ports),
            "native.listeners": "NATIVE",
            "node.id": "1",
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{HOST}:{self.controller[1]}",
            "broker.session.timeout.ms": "600000",
        }
        self.rafka = Rafka(temp, args.flush, args.driver, [f"{key}={text}" for key, text in settings.items()])
        self.client = Client(f"{HOST}:{self.native[1]}")
        self._topics = 0

    def new_topic(self) -> str:
        self._topics += 1
        self.client.create(name := f"bench-{self._topics:03}", 1)
        self.client.offsets(name, 0)
        return name

    def cpu_seconds(self) -> float:
        return cpu_seconds(int(self.rafka.pids))


def appends(broker: Broker, args: argparse.Namespace) -> None:
    print(f"{'append':28}{'records/s':>10}{'ratio':>7}{'broker µs':>11}{'load µs':>9}")
    kinds = {
        "Kafka": (broker.kafka, traffic.KafkaWire),
        "native": (broker.native, traffic.NativeWire),
        "native, TIME": (broker.native, traffic.TimedNativeWire),
    }
    for depth, goal in GOALS.items():
        samples = {name: [] for name in kinds}
        for _ in range(args.rounds):
            for name, (address, wire) in kinds.items():
                topic, before = broker.new_topic(), broker.cpu_seconds()
                count, wall, load = traffic.flood(address, wire(topic), depth, args.seconds)
                used = broker.cpu_seconds() - before
                if (stored := len(broker.client.offsets(topic, 0))) != count:
                    sys.exit(f"{name}: {count} records were answered, but {stored} are stored")
                samples[name].append((count / wall, 1e6 * used / count, 1e6 * load / count))
        medians = {
            name: list(map(statistics.median, zip(*some, strict=True))) for name, some in samples.items()
        }
        for name, (rate, used, load) in medians.items():
            wish = f"   goal {goal}" if name == "native" else ""
            ratio = rate / medians["Kafka"][0]
            print(
                f"{f'  {depth} in flight, {name}':28}{rate:10,.0f}{ratio:7.2f}{used:11.1f}{load:9.1f}{wish}"
            )


def latencies(broker: Broker, args: argparse.Namespace) -> None:
    print(f"{'latency':28}{'median ms':>10}{'99th ms':>9}{'broker µs':>11}")
    kinds = {"Kafka": (broker.kafka, traffic.KafkaWire), "native": (broker.native, traffic.NativeWire)}
    delays, used = {name: [] for name in kinds}, dict.fromkeys(kinds, 0.0)
    for _ in range(args.rounds):
        for name, (address, wire) in kinds.items():
            topic, before = broker.new_topic(), broker.cpu_seconds()
            delays[name] += traffic.trickle(address, wire(topic), int(2000 * args.seconds))
            used[name] += broker.cpu_seconds() - before
    for name, some in delays.items():
        cuts = statistics.quantiles(some, n=100)
        print(f"  {name:26}{1e3 * cuts[49]:10.3f}{1e3 * cuts[98]:9.3f}{1e6 * used[name] / len(some):11.1f}")


def main() -> None:
    parts = {"append": appends, "latency": latencies, "map": partition_map.measure}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=1.5, help="of a round of appends")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--flush", choices=("os", "fsync"), default="os")
    parser.add_argument("--driver", default="auto")
    parser.add_argument("--only", choices=parts)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="rafka-native-") as temp:
        broker = Broker(Path(temp), args)
        try:
            print(f"flush={args.flush}; µs are CPU time for a record")
            for name, part in parts.items():
                if args.only in (None, name):
                    part(broker, args)
        finally:
            broker.client.close()
            broker.rafka.process.kill()  # a controlled shutdown would wait for the further brokers
            broker.rafka.process.wait()


if __name__ == "__main__":
    main()
