"""A broker in memory with native listeners, and a driver that pauses, takes bytes back and chokes as the real one does."""

import re
from collections import deque

from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.effects import Close, Unread
from rafka.core.events import Connected, Disconnected, Received
from rafka.core.record.builder import build_batch
from rafka.core.types import ConnId
from rafka.net.assembly import add_listeners
from rafka.net.compression import Compression
from tests.core.node.world import WALL_MS, World

SETTINGS = {
    "listeners": "PLAINTEXT://127.0.0.1:9092,NATIVE://127.0.0.1:7993,SECURE://127.0.0.1:7994,WEB://127.0.0.1:7995",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,NATIVE:PLAINTEXT,SECURE:SASL_PLAINTEXT,WEB:PLAINTEXT",
    "native.listeners": "NATIVE,SECURE",
    "native.websocket.listeners": "WEB",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256,PLAIN",
    "listener.name.secure.plain.sasl.jaas.config": 'PlainLoginModule required user_alice="a-pw" user_bob="b-pw";',
    "share.coordinator.state.topic.num.partitions": "1",
}
PORTS = {"NATIVE": 7993, "SECURE": 7994, "WEB": 7995}
UNSENT_BYTES_MAX = 1 << 20
LITERAL = re.compile(rb"\{(\d+)\}\r\n\Z")


class NativeClient:
    """One connection. is_reading: False lets the broker's output pile up in `sent`."""

    def __init__(self, world, conn):
        self.world = world
        self.conn = conn
        self.sent = bytearray()
        self.inbox = deque()
        self.closed = None
        self.is_paused = False
        self.is_reading = True

    def deliver(self):
        is_choked = not self.is_reading and len(self.sent) > UNSENT_BYTES_MAX
        if not self.inbox or self.is_paused or self.closed or is_choked:
            return False
        self.world.server.handle(Received(self.conn, memoryview(self.inbox.popleft())), self.world.now)
        return True

    def write(self, *pieces, wait_ms=0):
        """Send each piece as one receive, and return the bytes that have come since the last call."""
        self.inbox += [bytes(piece) for piece in pieces if piece]
        self.world.wait(wait_ms)
        sent, self.sent = bytes(self.sent), bytearray()
        return sent

    def say(self, *lines, wait_ms=0):
        """Send lines in one receive, and return the responses, each with its literals."""
        data = b"".join((line.encode() if isinstance(line, str) else line) + b"\r\n" for line in lines)
        return responses(self.write(data, wait_ms=wait_ms))

    def ok(self, command, wait_ms=0):
        """Run a command that succeeds, and return its responses."""
        found = self.say(f"t {command}", wait_ms=wait_ms)
        assert found[-1].startswith("t OK"), found
        return found

    def code(self, command, wait_ms=0):
        """Run a command, and return its status with the first word of its code."""
        last = next(line for line in self.say(f"t {command}", wait_ms=wait_ms) if line.startswith("t "))
        return " ".join(re.match(r"t (\w+)(?: \[(\w+))?", last).groups("")).strip()

    def close(self):
        self.closed = self.closed or "hung up"
        self.world.server.handle(Disconnected(self.conn, self.closed), self.world.now)
        self.world.run()


class NativeWorld(World):
    def __init__(self, **settings):
        self.natives = []
        super().__init__(**SETTINGS | settings)

    def boot(self):
        self.natives = []
        super().boot()
        add_listeners(self.server, self.node)
        if journal := self.node.context.services.get("topic_journal"):
            journal.on_metadata([], self.now)

    def dial(self, listener="NATIVE", *, is_greeted=True):
        conn = ConnId(1 + len(self.clients))
        client = self.clients[conn] = NativeClient(self, conn)
        self.natives.append(client)
        self.server.handle(
            Connected(conn, f"127.0.0.1:{50_000 + conn}", "127.0.0.1", PORTS[listener], listener), self.now
        )
        self.run()
        if is_greeted:
            assert client.write().startswith(b"* OK [CAPABILITY RAFKA1")
        return client

    def run(self):
        for _ in range(200_000):
            is_busy = [client for client in self.natives if client.deliver()]
            self.server.tick(self.now)
            effects = self.server.drain()
            self.server.check()
            for effect in effects:
                self.perform(effect)
            due = self.server.deadline()
            if not (is_busy or effects or (due is not None and due <= self.mono_ns)):
                return
        raise AssertionError("the node does not come to rest")

    def perform(self, effect):
        if isinstance(effect, Unread):
            self.clients[effect.conn].inbox.appendleft(bytes(effect.data))
        elif isinstance(effect, Close) and self.clients[effect.conn] in self.natives:
            self.clients[effect.conn].closed = effect.reason
            self.server.handle(Disconnected(effect.conn, effect.reason), self.now)
        else:
            super().perform(effect)

    def produce(self, topic, records, index=0, transactional_id=None, **fields):
        """Write a batch as a Kafka client."""
        batch = build_batch(records, timestamp=WALL_MS, codecs=Compression(), **fields)
        data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=index, records=batch)])
        request = ProduceRequest(
            acks=-1, timeout_ms=1000, topic_data=[data], transactional_id=transactional_id
        )
        result = self.connect().ask(request, 12, wait_ms=100).responses[0].partition_responses[0]
        assert result.error_code == 0, result


def responses(data):
    found, at = [], 0
    while at < len(data):
        start, at = at, data.index(b"\r\n", at) + 2
        line = start
        while literal := LITERAL.search(data, line, at):
            line = at + int(literal[1])
            at = data.index(b"\r\n", line) + 2
        found.append(data[start : at - 2].decode("latin-1"))
    return found


def records(lines):
    """Return the offset of each RECORD, and the range and reason of each VANISHED."""
    words = [line.split(" ", 6) for line in lines if line.startswith("* ")]
    return [
        int(one[3]) if one[2] == "RECORD" else (int(one[3]), int(one[4]), one[5])
        for one in words
        if one[2] in ("RECORD", "VANISHED")
    ]


def hash_in(line):
    return re.search(r"[0-9a-f]{64}", line)[0]
