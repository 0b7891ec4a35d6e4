"""One load generator for both protocols. It sends prepared bytes and only counts answers, so both cost it the same."""

import re
import select
import socket
import struct
import time
from contextlib import ExitStack
from typing import NamedTuple

from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.record.batch import CRC_STARTS
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.crc32c import crc32c
from rafka.net.kafka.session import request_bytes

CONNECTIONS = 32
VALUE_BYTES = 100
KEY = b"key-0001"
PERIOD_S = 0.001
PATIENCE_S = 30
MARK = re.compile(rb"<<(\d{8})>>")
PRODUCER_AT = 43
"""Where a batch has its producer's id and epoch, and its sequence."""


class Form(NamedTuple):
    """What a request holds. is_sdk: its records have a key and a time, and it has a sequence number."""

    is_sdk: bool
    records: int = 1


class KafkaWire:
    """Produce in version 8 and Fetch in version 10. All answers to a produce have one size."""

    has_greeting = False

    def __init__(self, topic: str, form: Form) -> None:
        self.topic, self.form = topic, form
        self.answer_bytes = 0

    def appends(self, producer: int, value: bytes, numbers: range) -> list[bytes]:
        records = [Record(KEY if self.form.is_sdk else None, value)] * self.form.records
        batch = build_batch(records, timestamp=time.time_ns() // 10**6)
        data = PartitionProduceData(index=0, records=batch)
        request = ProduceRequest(
            acks=-1, timeout_ms=30_000, topic_data=[TopicProduceData(name=self.topic, partition_data=[data])]
        )
        frame = bytearray(request_bytes(request, api_key=0, version=8, correlation_id=0, client_id="bench"))
        view, frames = memoryview(frame)[-len(batch) :], []
        for number in numbers:
            if self.form.is_sdk:
                struct.pack_into(">qhi", view, PRODUCER_AT, producer, 0, number * len(records))
                struct.pack_into(">I", view, CRC_STARTS - 4, crc32c(view[CRC_STARTS:]))
            frames.append(bytes(frame))
        return frames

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
    """APPEND and IDLE."""

    has_greeting = True

    def __init__(self, topic: str, form: Form) -> None:
        self.partition, self.form = f"{topic}/0".encode(), form

    def appends(self, producer: int, value: bytes, numbers: range) -> list[bytes]:
        record, count = literal(value), self.form.records
        if self.form.is_sdk:
            record = b"(TIME %d KEY %b VALUE %b)" % (time.time_ns() // 10**6, literal(KEY), record)
        records = b" ".join([record] * count)
        options = [b"SEQUENCE %d 0 %d " % (producer, n * count) if self.form.is_sdk else b"" for n in numbers]
        return [
            b"a%d APPEND %b %b%b\r\n" % (number, self.partition, option, records)
            for number, option in zip(numbers, options, strict=True)
        ]

    def answers(self, data: bytes, bytes_before: int) -> int:
        return data.count(b"\n")

    def read_from(self, offset: int, last_offset: int | None) -> bytes:
        if last_offset is None:
            return b"r IDLE %b 0 CREDIT 1024\r\n" % self.partition
        return b"c CREDIT 256\r\n" * (offset // 256 - last_offset // 256)

    def is_whole(self, data: bytes) -> bool:
        return data.endswith(b"\n")


def literal(data: bytes) -> bytes:
    return b"{%d+}\r\n%b" % (len(data), data)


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


class Writer:
    """One connection of a flood. Its first request is answered before the clock starts."""

    def __init__(self, sock: socket.socket, wire, requests: list[bytes]) -> None:
        self.sock, self.wire, self.requests = sock, wire, requests
        self.sent = self.received_bytes = 0
        self.send(1)
        while not self.read():
            pass

    def send(self, count: int) -> None:
        if some := self.requests[self.sent : self.sent + count]:
            self.sock.sendall(b"".join(some))
            self.sent += count

    def read(self) -> int:
        data = receive(self.sock)
        count = self.wire.answers(data, self.received_bytes)
        self.received_bytes += len(data)
        return count


def writers_for(address, wire, requests: int, stack: ExitStack) -> list[Writer]:
    """Return connections that have so many requests left, each as a producer of its own."""
    return [
        Writer(connect(address, wire, stack), wire, wire.appends(n, b"x" * VALUE_BYTES, range(1 + requests)))
        for n in range(CONNECTIONS)
    ]


def flood(writers: list[Writer], depth: int) -> None:
    """Send all requests, keeping `depth` of them open on each connection."""
    left = sum(len(one.requests) - one.sent for one in writers)
    by_number = {one.sock.fileno(): one for one in writers}
    with select.epoll() as poller:
        for writer in writers:
            poller.register(writer.sock, select.EPOLLIN)
            writer.send(depth)
        while left:
            ready = poller.poll(PATIENCE_S)
            if not ready:
                raise TimeoutError("the broker does not answer")
            for number, _ in ready:
                writer = by_number[number]
                left -= (count := writer.read())
                writer.send(count)


def trickle(address, wire, count: int) -> list[float]:
    """Send a record every millisecond, whatever is open. Return the seconds until each was read."""
    values = [(b"<<%08d>>" % number).ljust(VALUE_BYTES) for number in range(count)]
    requests = [wire.appends(0, value, range(number, number + 1))[0] for number, value in enumerate(values)]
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
