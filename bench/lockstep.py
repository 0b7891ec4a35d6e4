"""Sends every broker the same requests, however busy the machine is, and prints each broker's CPU time for a record.

    python bench/lockstep.py NAME=PORT@PID... [--partitions 100]

A *cycle* is one Produce of an idempotent producer, its response, and the fetches of consumers with fetch sessions.
Every offset and every fetched byte is checked. The brokers must run on this machine, and take turns. Needs Linux.
"""

import argparse
import socket
import statistics
import time
from collections import Counter
from collections.abc import Callable, Iterable
from random import Random

from peers import cpu_seconds

from rafka.core.api import APIS
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.message import Message, decode
from rafka.core.record.builder import Record, build_batch
from rafka.net.kafka.session import request_bytes

RECORD = Record(b"user-123456", Random(1).randbytes(1000))
PRODUCERS = 4
KEYS_AND_VERSIONS = {ProduceRequest: (0, 13), FetchRequest: (1, 17), CreateTopicsRequest: (19, 7)}
RESPONSE_HEADER_BYTES = 5
ASSIGNED_BYTES = 16
"""The start of a batch, in which the broker sets the offset and the leader epoch."""


class Connection:
    """A connection with at most one request in flight."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), 120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.session_id = self.session_epoch = 0
        self._correlation = self._api_key = self._version = 0

    def send(self, request: Message) -> None:
        self._correlation += 1
        self._api_key, self._version = KEYS_AND_VERSIONS[type(request)]
        header = {"api_key": self._api_key, "version": self._version, "correlation_id": self._correlation}
        self.socket.sendall(request_bytes(request, client_id="bench", **header))

    def receive(self):
        frame = self._read(int.from_bytes(self._read(4)))
        return decode(APIS[self._api_key].response, self._version, frame[RESPONSE_HEADER_BYTES:])

    def read_some(self, size_max: int) -> bytes:
        return self.socket.recv(size_max)

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (part := self.read_some(size - len(data))):
                raise EOFError("the broker closed the connection")
            data += part
        return data


class Load:
    """A new topic with its producers and consumers. Each partition has one record at the start."""

    def __init__(
        self, connect: Callable[[], Connection], options: argparse.Namespace, sleep: Callable[[float], None]
    ) -> None:
        self._partitions = range(options.partitions)
        self._records = options.records
        self._random = Random(1)
        self._cycles = 0
        self._sequences: Counter[tuple[int, int]] = Counter()
        self._end_offsets: Counter[int] = Counter()
        self._producers = [connect() for _ in range(PRODUCERS)]
        name = f"lockstep-{time.time_ns() % 10**10}"
        topic = CreatableTopic(name=name, num_partitions=options.partitions, replication_factor=1)
        self._producers[0].send(CreateTopicsRequest(topics=[topic], timeout_ms=60_000))
        self._topic_id = self._producers[0].receive().topics[0].topic_id
        sleep(0.2 + options.partitions / 700)  # a broker may answer before it has opened the logs
        self._consumers = [connect() for _ in range(min(options.consumers, options.partitions))]
        for number, consumer in enumerate(self._consumers):
            self._fetch(consumer, self._partitions[number :: len(self._consumers)])
        for start in self._partitions[::50]:
            self._deliver(Counter(self._partitions[start : start + 50]))

    def run(self, cycles: int) -> None:
        for _ in range(cycles):
            self._deliver(Counter(self._random.choices(self._partitions, k=self._records)))

    def _deliver(self, counts: Counter[int]) -> None:
        """Produce and consume a number of records in each of some partitions."""
        batches = self._produce(counts)
        for number, consumer in enumerate(self._consumers):
            awaited = {index for index in batches if index % len(self._consumers) == number}
            while awaited:
                response = consumer.receive()
                assert not response.error_code, response
                consumer.session_id = response.session_id
                results = [result for topic in response.responses for result in topic.partitions]
                fetched = {result.partition_index: result.records for result in results if result.records}
                for index, batch in fetched.items():
                    assert batch[ASSIGNED_BYTES:] == batches[index][ASSIGNED_BYTES:]
                    assert int.from_bytes(batch[:8]) == self._end_offsets[index] - counts[index]
                    awaited.remove(index)
                self._fetch(consumer, fetched)

    def _produce(self, counts: Counter[int]) -> dict[int, bytearray]:
        producer_id = self._cycles % PRODUCERS
        self._cycles += 1
        batches = {
            index: build_batch(
                [RECORD] * count,
                timestamp=time.time_ns() // 1_000_000,
                producer_id=producer_id,
                producer_epoch=0,
                base_sequence=self._sequences[producer_id, index],
            )
            for index, count in counts.items()
        }
        partitions = [PartitionProduceData(index=index, records=batch) for index, batch in batches.items()]
        topic = TopicProduceData(topic_id=self._topic_id, partition_data=partitions)
        producer = self._producers[producer_id]
        producer.send(ProduceRequest(acks=-1, timeout_ms=60_000, topic_data=[topic]))
        for result in producer.receive().responses[0].partition_responses:
            assert (result.error_code, result.base_offset) == (0, self._end_offsets[result.index]), result
            self._sequences[producer_id, result.index] += counts[result.index]
            self._end_offsets[result.index] += counts[result.index]
        return batches

    def _fetch(self, consumer: Connection, changed: Iterable[int]) -> None:
        partitions = [
            FetchPartition(
                partition=index, fetch_offset=self._end_offsets[index], partition_max_bytes=1 << 20
            )
            for index in changed
        ]
        request = FetchRequest(
            max_wait_ms=30_000,
            min_bytes=1,
            max_bytes=50 << 20,
            session_id=consumer.session_id,
            session_epoch=consumer.session_epoch,
            topics=[FetchTopic(topic_id=self._topic_id, partitions=partitions)] if partitions else [],
        )
        consumer.send(request)
        consumer.session_epoch += 1


def load_parser(description: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--partitions", type=int, default=100)
    parser.add_argument("--records", type=int, default=14, help="records of 1,000 bytes in each cycle")
    parser.add_argument("--consumers", type=int, default=2)
    parser.add_argument("--warm", type=int, default=400, help="cycles before the measurement")
    parser.add_argument("--cycles", type=int, default=400)
    return parser


def running_broker(text: str) -> tuple[str, int, int]:
    name, port, pid = text.replace("@", "=").split("=")
    return name, int(port), int(pid)


def main() -> None:
    parser = load_parser(__doc__)
    parser.add_argument("brokers", nargs="+", type=running_broker, metavar="NAME=PORT@PID")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    loads = {
        name: Load(lambda port=port: Connection(port), options, time.sleep)
        for name, port, _ in options.brokers
    }
    costs_us = {name: [] for name in loads}
    for _ in range(options.rounds):
        for name, _, pid in options.brokers:
            loads[name].run(options.warm)  # a broker that has been idle writes in another way
            before_s = cpu_seconds(pid)
            loads[name].run(options.cycles)
            costs_us[name].append((cpu_seconds(pid) - before_s) * 1e6 / options.cycles / options.records)
    for name, costs in costs_us.items():
        print(f"{name:18}{statistics.mean(costs):7.1f} µs a record ({min(costs):.1f} to {max(costs):.1f})")


if __name__ == "__main__":
    main()
