"""One load generator for both protocols. It sends prepared bytes and only counts answers, so both cost it the same."""

import re
import select
import socket
import time
from contextlib import ExitStack

from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.record.builder import build_batch
from rafka.net.kafka.session import request_bytes

CONNECTIONS = 32
VALUE_BYTES = 100
PERIOD_S = 0.001
PATIENCE_S = 30
MARK = re.compile(rb"<<(\d{8})>>")


class KafkaWire:
    """Produce in version 8 and Fetch in version 10. All answers to a produce have one size."""

    has_greeting = False

    def __init__(self, topic: str) -> None:
        self.topic = topic
        self.answer_bytes = 0

    def append(self, number: int, value: bytes) -> bytes:
        data = PartitionProduceData(index=0, records=build_batch([value], timestamp=time.time_ns() // 10**6))
        topics = [TopicProduceData(name=self.topic, partition_data=[data])]
        request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=topics)
        return bytes(request_bytes(request, api_key=0, version=8, correlation_id=number, client_id="bench"))

    def answers(self, data: bytes, bytes_before: int) -> int:
        size = self.answer_bytes = self.answer_bytes or 4 + int.from_bytes(data[:4])
        return (bytes_before + len(data)) // size - bytes_before // size

    def read_from(self, offset: int, last_offset: int | None) -> bytes:
        wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
        topics = [FetchTopic(topic=self.topic, partitions=[wanted])]
        request = FetchRequest(max_wait_ms=10_000, min_bytes=1, isolation_level=1, topics=topics)
        return bytes(request_bytes(request, api_key=1, version=10, correlation_id=offset, client_id="bench"))

    def is_whole(self, data: bytes) -> bool:
        return len(data) == 4 + int.from_bytes(data[:4])


class NativeWire:
    """APPEND of a value, and IDLE."""

    has_greeting = True

    def __init__(self, topic: str) -> None:
        self.partition = f"{topic}/0".encode()

    def append(self, number: int, value: bytes) -> bytes:
        return b"a%d APPEND %b {%d+}\r\n%b\r\n" % (number, self.partition, len(value), value)

    def answers(self, data: bytes, bytes_before: int) -> int:
        return data.count(b"\n")

    def read_from(self, offset: int, last_offset: int | None) -> bytes:
        if last_offset is None:
            return b"r IDLE %b 0 CREDIT 1024\r\n" % self.partition
        return b"c CREDIT 256\r\n" * (offset // 256 - last_offset // 256)

    def is_whole(self, data: bytes) -> bool:
        return data.endswith(b"\n")


class TimedNativeWire(NativeWire):
    def append(self, number: int, value: bytes) -> bytes:
        record = b"(TIME %d VALUE {%d+}\r\n%b)" % (time.time_ns() // 10**6, len(value), value)
        return b"a%d APPEND %b %b\r\n" % (number, self.partition, record)


def connect(address, wire, stack: ExitStack) -> socket.socket:
    sock = stack.enter_context(socket.create_connection(address))
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while wire.has_greeting and not receive(sock).endswith(b"\n"):
        pass
    return sock


def receive(sock: socket.socket) -> bytes:
    data = sock.recv(1 << 16)
    if not data:
        raise ConnectionError("the broker hung up")
    return data


def flood(address, wire, depth: int, seconds: float) -> tuple[int, float, float]:
    """Keep `depth` requests open on each connection. Return the records, the time, and this process's CPU time."""
    requests = [wire.append(number, b"x" * VALUE_BYTES) for number in range(depth)]
    size, ring = len(requests[0]), b"".join(requests * 2)
    with ExitStack() as stack:
        poller = stack.enter_context(select.epoll())
        states = {}  # the socket, the answers, and their bytes
        for sock in [connect(address, wire, stack) for _ in range(CONNECTIONS)]:
            states[sock.fileno()] = [sock, 0, 0]
            poller.register(sock, select.EPOLLIN)
        began, cpu = time.perf_counter(), time.process_time()
        for sock, *_ in states.values():
            sock.sendall(ring[: depth * size])
        sent, answered = depth * CONNECTIONS, 0
        while answered < sent:
            ready = poller.poll(PATIENCE_S)
            if not ready:
                raise TimeoutError("the broker does not answer")
            goes_on = time.perf_counter() < began + seconds
            for number, _ in ready:
                state = states[number]
                data = receive(state[0])
                count, first = wire.answers(data, state[2]), state[1] % depth
                state[1] += count
                state[2] += len(data)
                answered += count
                if goes_on and count:
                    state[0].sendall(ring[first * size : (first + count) * size])
                    sent += count
        return answered, time.perf_counter() - began, time.process_time() - cpu


def trickle(address, wire, count: int) -> list[float]:
    """Send a record every millisecond, whatever is open. Return the seconds until each was read."""
    requests = [wire.append(number, (b"<<%08d>>" % number).ljust(VALUE_BYTES)) for number in range(count)]
    sent_at, delays, unread = [], [], b""
    with ExitStack() as stack:
        writer, reader = connect(address, wire, stack), connect(address, wire, stack)
        reader.sendall(wire.read_from(0, None))
        began = time.perf_counter() + 0.1
        while len(delays) < count:
            due = began + len(sent_at) * PERIOD_S
            if len(sent_at) < count and time.perf_counter() >= due:
                sent_at.append(time.perf_counter())
                writer.sendall(requests[len(sent_at) - 1])
                continue
            if time.perf_counter() > due + PATIENCE_S:
                raise TimeoutError("a record has not arrived")
            wait_s = max(due - time.perf_counter(), 0) if len(sent_at) < count else 1
            ready = select.select([reader, writer], [], [], wait_s)[0]
            if reader in ready and wire.is_whole(unread := unread + receive(reader)):
                arrived, before = time.perf_counter(), len(delays)
                delays += [arrived - sent_at[int(number)] for number in MARK.findall(unread)]
                unread = b""
                if request := wire.read_from(len(delays), before):
                    reader.sendall(request)
            if writer in ready:
                receive(writer)
    return delays
