"""Clients that mean harm, or another server: the broker's loop lives, its memory stays bounded, others are served."""

import contextlib
import http.client
import select
import socket
import ssl
import struct
from random import Random

import pytest

from fuzz.frames import a_stream
from rafka.net.frame import START_BYTES
from tests.clients.support import read, unique, until
from tests.io.brokers import Broker, Sender, api_versions, asks
from tests.io.support import KIB, MIB, REAL

SPARE_BYTES = 12 * MIB
"""Memory growth allowed for first use: codecs and the allocator."""
WITHOUT_HEAP_REUSE = ("env", f"MALLOC_MMAP_THRESHOLD_={128 * KIB}")
"""Makes glibc return large buffers at once. Otherwise chance decides how many freed ones stay resident in its heap."""


@pytest.fixture(params=REAL, scope="module")
def broker(request, tmp_path_factory):
    """One broker for all tests: it must survive each abuse after the previous one."""
    with Broker(tmp_path_factory.mktemp(request.param), request.param) as made:
        yield made


@pytest.fixture(params=REAL)
def fresh_broker(request, tmp_path):
    """A broker for a test that counts warnings: an address gets only a few in a minute."""
    with Broker(tmp_path, request.param) as made:
        yield made


class Honest:
    """The well-behaved clients: one that sends requests, and a producer with its own topic."""

    def __init__(self, broker):
        self.broker = broker
        self.topic = unique("orders")
        self.sender = Sender(broker.address)
        self.sock = broker.connect()
        self.produces()
        self.is_answered()
        self.memory = broker.resident
        self.told = len(broker.log_output)

    def produces(self):
        assert self.sender.send(self.topic, 10) == [""] * 10

    def is_answered(self):
        assert asks(self.sock)

    @property
    def log_output(self):
        """The broker's log output since the test began."""
        return self.broker.log_output[self.told :]

    def is_unharmed(self, growth_max):
        self.is_answered()
        assert self.broker.resident - self.memory <= growth_max
        self.produces()
        wanted = self.sender.acknowledged[self.topic]
        assert [m.value() for m in read(self.broker.address, self.topic, len(wanted))] == wanted
        assert "Traceback" not in self.log_output
        self.broker.hang_up()


def has_ended(sock):
    """Whether the broker has closed this connection. Earlier data is discarded."""
    with contextlib.suppress(BlockingIOError):
        try:
            while True:
                if not sock.recv(1 << 16, socket.MSG_DONTWAIT):
                    return True
        except ConnectionError:
            return True
    return False


def test_unfinished_frames_cost_little_and_block_no_client(broker):
    count = 300
    honest = Honest(broker)
    slow = [broker.connect() for _ in range(count)]
    whole = api_versions(1)
    for at in range(len(whole) - 1):
        for sock in slow:
            sock.sendall(whole[at : at + 1])
        honest.is_answered()
    grown = broker.resident - honest.memory
    for sock in slow:  # they were only slow
        sock.sendall(whole[-1:])
    for sock in slow:
        assert sock.recv(1)
    assert grown <= SPARE_BYTES + count * 32 * KIB
    honest.is_unharmed(SPARE_BYTES + count * 32 * KIB)


@pytest.mark.parametrize("driver", REAL)
def test_a_frame_that_is_dripped_byte_by_byte_does_not_hold_its_connection_for_ever(driver, tmp_path):
    with Broker(tmp_path, driver, settings={"connections.max.idle.ms": "1000"}) as broker:
        dripping = broker.connect()
        dripping.sendall(struct.pack(">i", 1 << 20))
        dripping.setblocking(False)  # or `has_ended` would wait for the end, and nothing would drip

        def drip():
            with contextlib.suppress(ConnectionError):
                dripping.sendall(b"\0")
            return has_ended(dripping)

        until(drip, "the connection is closed")
        until(lambda: asks(broker.connect()), "a client that is not idle for a second is served")


def test_sizes_that_are_only_promised_are_not_paid_for(broker):
    count = 300
    honest = Honest(broker)
    for _ in range(count):
        sock = broker.connect()
        sock.sendall(struct.pack(">i", 100 * MIB) + bytes(1 * KIB))
    honest.is_answered()
    honest.is_unharmed(SPARE_BYTES + count * START_BYTES)


@pytest.mark.parametrize("driver", REAL)
def test_requests_that_are_nearly_whole_hold_so_much_together_and_come_through_in_the_end(driver, tmp_path):
    limits = {"socket.request.max.bytes": str(8 * MIB), "queued.max.request.bytes": str(16 * MIB)}
    plain = api_versions(1)
    whole = struct.pack(">i", 7 * MIB) + plain[4:] + bytes(7 * MIB - len(plain) + 4)
    with Broker(tmp_path, driver, prefix=WITHOUT_HEAP_REUSE, settings=limits) as broker:
        honest = Honest(broker)
        rests = {broker.connect(): memoryview(whole) for _ in range(20)}
        for sock in rests:
            sock.setblocking(False)

        def send(last):
            """Send as much as is taken, but for the last bytes; say whether anything was."""
            _, ready, _ = select.select(
                [], [sock for sock, rest in rests.items() if len(rest) > last], [], 0.3
            )
            for sock in ready:
                with contextlib.suppress(BlockingIOError):
                    rests[sock] = rests[sock][sock.send(rests[sock][: len(rests[sock]) - last]) :]
            return bool(ready)

        while send(last=1):
            honest.is_answered()
        assert (
            broker.resident - honest.memory <= SPARE_BYTES + 16 * MIB + 2 * 8 * MIB + len(rests) * 300 * KIB
        )
        honest.produces()
        until(lambda: not send(last=0) and not any(rests.values()), "all is sent")
        for sock in rests:
            sock.setblocking(True)
            assert sock.recv(1)
        honest.is_unharmed(len(whole) - MIB)  # not one request is kept


def test_a_tls_hello_ends_its_connection_with_one_clear_line_for_all_of_a_client(fresh_broker):
    honest = Honest(fresh_broker)
    context = ssl.create_default_context()
    for _ in range(20):
        with fresh_broker.connect() as sock, pytest.raises((ssl.SSLError, ConnectionError, EOFError)):
            context.wrap_socket(sock, server_hostname="localhost")
    honest.is_unharmed(SPARE_BYTES)
    (line,) = [line for line in honest.log_output.splitlines() if "protocol violation" in line]
    assert "peer=127.0.0.1:" in line
    assert "a handshake of TLS came, where Kafka's protocol is spoken in plain" in line


def test_a_browser_gets_no_answer_but_an_end(fresh_broker):
    honest = Honest(fresh_broker)
    for method in ("GET", "POST", "OPTIONS"):
        browser = http.client.HTTPConnection(fresh_broker.host, fresh_broker.port, timeout=30)
        with pytest.raises((http.client.HTTPException, ConnectionError)):
            browser.request(method, "/", b"x" * 1000)
            browser.getresponse()
        browser.close()
    honest.is_unharmed(SPARE_BYTES)
    for method in ("GET", "POST", "OPTIONS"):
        assert honest.log_output.count(f"a request of HTTP came ({method})") == 1


def test_a_client_that_does_not_read_responses_is_not_read_from(broker):
    """A client sends requests at full speed and never reads: its queued responses are bounded."""
    honest = Honest(broker)
    burst = api_versions(1) * 500
    greedy = broker.connect(receive_buffer=8 * KIB)
    greedy.setblocking(False)
    rest = memoryview(burst)
    stuck = 0
    while stuck < 4:  # until the broker stops reading
        _, ready, _ = select.select([], [greedy], [], 0.05)
        stuck = 0 if ready else stuck + 1
        with contextlib.suppress(BlockingIOError):
            rest = rest[greedy.send(rest) :] or memoryview(burst)
        honest.is_answered()
    honest.is_unharmed(SPARE_BYTES + 2 * MIB)


@pytest.mark.parametrize("first", [0, pytest.param(1000, marks=pytest.mark.long)])
def test_the_broker_survives_arbitrary_bytes(broker, first):
    honest = Honest(broker)
    sent = 0
    for seed in range(first, first + 150):
        stream = a_stream(Random(seed))
        sent += len(stream)
        sock = broker.connect()
        with contextlib.suppress(ConnectionError):
            sock.sendall(stream)
        if seed % 3:
            with contextlib.suppress(OSError):  # ENOTCONN: the broker has reset it already
                sock.shutdown(socket.SHUT_WR)
        honest.is_answered()
    honest.is_answered()
    honest.is_unharmed(SPARE_BYTES + 8 * sent)
