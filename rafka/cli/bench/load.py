"""The workloads of the benchmark. Each is a closed loop: a response makes room for the next request.

Values are random bytes, uncompressed, from a producer without idempotence. Every response is checked for errors.
Fetched records are counted by their batch headers and not decoded.
"""

import os
import time
from collections.abc import Mapping
from contextlib import ExitStack
from itertools import cycle, islice

from rafka.cli.bench.connections import PipelinedConnection, PipelinedConnections
from rafka.cli.bench.meter import LatencyHistogram, PhaseMeter
from rafka.cli.network.errors import check
from rafka.cli.network.retry import ANSWER_S, answer_ms
from rafka.client.network.topology import TopicLeaders
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.errors import RafkaError
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import build_batch

IN_FLIGHT = 5
"""Produce requests per connection: the default of Java's `max.in.flight.requests.per.connection`."""
FETCH_BYTES = 1 << 20
"""The default of Java's `max.partition.fetch.bytes`."""
FETCH_RESPONSE_BYTES = FETCH_BYTES + (64 << 10)
FETCH_WAIT_MS = 500
SMALL_BYTES = 100
PAUSE_S = 0.001
"""Before each record of the latency phase, so that the consumer's fetch is waiting at the broker."""


class Load:
    """The workloads on one topic. Each method runs one, and raises RafkaError.

    `leaders` has the address of each partition's leader.
    """

    def __init__(self, topic: TopicLeaders, leaders: Mapping[int, str], acks: int) -> None:
        self._topic = topic
        self._leaders = leaders
        self._acks = acks
        self.ends = dict.fromkeys(leaders, 0)
        """The offset after the last acknowledged record of each partition."""

    def produce(self, meter: PhaseMeter, connections: int, records: int, record_bytes: int) -> None:
        """Produce batches of `records` records, each connection to one partition."""
        batch = _batch(records, record_bytes)
        with ExitStack() as stack:
            pool = PipelinedConnections(stack)
            targets = {}
            for partition in islice(cycle(self._leaders), connections):
                connection = pool.open(self._leaders[partition])
                targets[connection] = partition, connection.encode(self._produce_request(partition, batch))
            meter.start()
            for connection, (_, frame) in targets.items():
                connection.send(frame, meter.allow(IN_FLIGHT, len(batch)))
            for connection, responses in pool.responses():
                partition, frame = targets[connection]
                self._acknowledge(connection, responses, meter.latency)
                self.ends[partition] += len(responses) * records
                meter.count(len(responses) * records)
                connection.send(frame, meter.allow(len(responses), len(batch)))
            meter.stop()

    def consume(self, meter: PhaseMeter, starts: Mapping[int, int]) -> None:
        """Read each partition from an offset to its end, again and again, on one connection each."""
        with ExitStack() as stack:
            pool = PipelinedConnections(stack)
            positions = {p: offset for p, offset in starts.items() if offset < self.ends[p]}
            partitions = {pool.open(self._leaders[p], FETCH_RESPONSE_BYTES): p for p in positions}
            meter.start()
            for connection, partition in partitions.items():
                self._fetch(connection, partition, positions[partition])
            for connection, (response,) in pool.responses():
                connection.sent.popleft()
                partition = partitions[connection]
                records, next_offset = self._fetched(response)
                meter.count(records)
                if records:
                    positions[partition] = (
                        next_offset if next_offset < self.ends[partition] else starts[partition]
                    )
                if meter.has_time:
                    self._fetch(connection, partition, positions[partition])
            meter.stop()

    def round_trips(self, meter: PhaseMeter, delivery: LatencyHistogram) -> None:
        """Produce one record at a time to a waiting consumer, and add each end-to-end latency to `delivery`."""
        batch = _batch(1, SMALL_BYTES)
        with ExitStack() as stack:
            pool = PipelinedConnections(stack)
            producer, consumer = (
                pool.open(self._leaders[0]),
                pool.open(self._leaders[0], FETCH_RESPONSE_BYTES),
            )
            frame = producer.encode(self._produce_request(0, batch))
            meter.start()
            while meter.allow(1, len(batch)):
                self._fetch(consumer, 0, self.ends[0])
                time.sleep(PAUSE_S)
                producer.send(frame)
                sent_s = producer.sent[0]
                for connection, responses in pool.responses():
                    if connection is producer:
                        self._acknowledge(connection, responses, meter.latency)
                        continue
                    connection.sent.popleft()
                    waited_s = time.perf_counter() - sent_s
                    if self._fetched(responses[0])[0]:
                        delivery.add(waited_s)
                    elif waited_s < ANSWER_S:
                        self._fetch(consumer, 0, self.ends[0])
                    else:
                        raise RafkaError(
                            f"a record was not delivered in {ANSWER_S:.0f} s: see `rafka health`"
                        )
                self.ends[0] += 1
                meter.count(1)
            meter.stop()

    def _produce_request(self, partition: int, batch: bytes) -> ProduceRequest:
        data = [PartitionProduceData(index=partition, records=batch)]
        topic = TopicProduceData(name=self._topic.name, topic_id=self._topic.topic_id, partition_data=data)
        return ProduceRequest(acks=self._acks, timeout_ms=answer_ms(), topic_data=[topic])

    def _acknowledge(
        self, connection: PipelinedConnection, responses: list[ProduceResponse], latency: LatencyHistogram
    ) -> None:
        now_s = time.perf_counter()
        for response in responses:
            result = response.responses[0].partition_responses[0]
            if result.error_code:
                check(result.error_code, f"{self._topic.name}-{result.index}", result.error_message)
            latency.add(now_s - connection.sent.popleft())

    def _fetch(self, connection: PipelinedConnection, partition: int, offset: int) -> None:
        asked = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=FETCH_BYTES)
        topic = FetchTopic(topic=self._topic.name, topic_id=self._topic.topic_id, partitions=[asked])
        request = FetchRequest(max_wait_ms=FETCH_WAIT_MS, min_bytes=1, max_bytes=FETCH_BYTES, topics=[topic])
        connection.send(connection.encode(request))

    def _fetched(self, response: FetchResponse) -> tuple[int, int]:
        """Return the number of records in the complete batches of a response, and the offset that follows them."""
        check(response.error_code, self._topic.name, None)
        records = next_offset = 0
        for data in (data for topic in response.responses for data in topic.partitions):
            check(data.error_code, f"{self._topic.name}-{data.partition_index}", None)
            batches, position = data.records or b"", 0
            assert isinstance(batches, bytes | bytearray | memoryview), "it was decoded from a buffer"
            while position + HEADER_BYTES <= len(batches):
                header = Header(batches, position)
                position += max(header.size_bytes, HEADER_BYTES)
                if position <= len(batches):
                    records += header.count
                    next_offset = header.last_offset + 1
        return records, next_offset


def _batch(records: int, record_bytes: int) -> bytes:
    values = [os.urandom(record_bytes) for _ in range(records)]
    return bytes(build_batch(values, timestamp=time.time_ns() // 1_000_000))
