"""Measures how long a request for many partitions delays another client.

    python bench/turns [--partitions 1000] [--rounds 9]

While the broker serves the large request, a second connection sends ApiVersions without a pause. The figure is its
longest round trip, as the median of the rounds. It includes system calls, and may span two turns.
Other load inflates it.
"""

import argparse
import select
import signal
import socket
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parent.parent))

from partitions import Broker
from start import receive

from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.message import Message
from rafka.core.record.builder import Record, build_batch
from rafka.net.kafka.session import request_bytes

PING = request_bytes(ApiVersionsRequest(), api_key=18, version=0, correlation_id=0, client_id="")


def requests(topic: str, count: int) -> Iterator[tuple[str, int, int, Message]]:
    """Yield a topic's life: the name, key, version and body of each request."""
    batch = bytes(build_batch([Record(None, bytes(100))], timestamp=time.time_ns() // 1_000_000))
    created = CreatableTopic(name=topic, num_partitions=count, replication_factor=1)
    yield "CreateTopics", 19, 5, CreateTopicsRequest(topics=[created], timeout_ms=60_000)
    yield "Metadata", 3, 9, MetadataRequest(topics=None)
    batches = [PartitionProduceData(index=index, records=batch) for index in range(count)]
    produce = ProduceRequest(
        acks=-1, timeout_ms=60_000, topic_data=[TopicProduceData(name=topic, partition_data=batches)]
    )
    yield "Produce, which creates the files", 0, 9, produce
    yield "Produce", 0, 9, produce
    ends = [ListOffsetsPartition(partition_index=index, timestamp=-1) for index in range(count)]
    yield "ListOffsets", 2, 6, ListOffsetsRequest(topics=[ListOffsetsTopic(name=topic, partitions=ends)])
    starts = [FetchPartition(partition=index, partition_max_bytes=1 << 20) for index in range(count)]
    yield "Fetch", 1, 11, FetchRequest(topics=[FetchTopic(topic=topic, partitions=starts)])
    yield "DeleteTopics", 20, 5, DeleteTopicsRequest(topic_names=[topic], timeout_ms=60_000)


def read_frame(wire: socket.socket) -> None:
    receive(wire, int.from_bytes(receive(wire, 4)))


def longest_delay(wire: socket.socket, other: socket.socket, request: bytes) -> float:
    """Send a request, and return the other connection's longest round trip until the response has come."""
    wire.sendall(request)
    longest, is_answered = 0.0, False
    while not is_answered:
        is_answered = bool(select.select([wire], [], [], 0)[0])
        begin = time.perf_counter()
        other.sendall(PING)
        read_frame(other)
        longest = max(longest, time.perf_counter() - begin)
    read_frame(wire)
    return longest


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--partitions", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=9)
    args = parser.parse_args()
    delays = defaultdict(list)
    with tempfile.TemporaryDirectory(prefix="rafka-turns-") as temp:
        broker = Broker(Path(temp), "auto")
        broker.start()
        try:
            with (
                socket.create_connection(broker.address, 60) as wire,
                socket.create_connection(broker.address, 60) as other,
            ):
                for number in range(args.rounds):
                    for name, key, version, body in requests(f"wide-{number}", args.partitions):
                        request = request_bytes(
                            body, api_key=key, version=version, correlation_id=0, client_id=""
                        )
                        delays[name].append(longest_delay(wire, other, request))
                    time.sleep(2)  # the files are being deleted
        finally:
            broker.stop(signal.SIGTERM)
    for name, seconds in delays.items():
        print(f"{name:34}{statistics.median(seconds) * 1000:6.1f} ms  (best {min(seconds) * 1000:.1f})")


if __name__ == "__main__":
    main()
