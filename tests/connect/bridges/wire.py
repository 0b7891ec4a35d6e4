"""Publishers that write their protocols by hand, for messages that servers take and Python's libraries cannot make."""

import gzip
import socket
import struct
from contextlib import contextmanager

from tests.connect.bridges.servers import PASSWORD
from tests.connect.services import wait_until

LOGIN = b"rafka", PASSWORD.encode()


@contextmanager
def _connected(port):
    with (
        socket.create_connection(("127.0.0.1", port), 60) as connection,
        connection.makefile("rb") as answers,
    ):
        yield connection.sendall, answers


def sized(width, data):
    return len(data).to_bytes(width) + data


def amqp_table(*fields):
    """fields: each a name, and a value that begins with the letter of its type."""
    return sized(4, b"".join(sized(1, name) + typed for name, typed in fields))


def publish_amqp(port, exchange, routing_key, flags, properties):
    """Publish an empty message, and wait for the confirmation. flags: the bits of the properties that are given."""

    def frame(kind, channel, data):
        send(struct.pack(">BH", kind, channel) + sized(4, data) + b"\xce")

    def answer():
        return answers.read(int.from_bytes(answers.read(7)[3:]) + 1)

    with _connected(port) as (send, answers):
        send(b"AMQP\0\0\x09\1")
        answer()
        login = sized(1, b"PLAIN") + sized(4, b"\0%s\0%s" % LOGIN) + sized(1, b"en_US")
        frame(1, 0, b"\0\x0a\0\x0b" + amqp_table() + login)
        frame(1, 0, b"\0\x0a\0\x1f" + answer()[4:-1])
        for channel, method in ((0, b"\0\x0a\0\x28\1/\0\0"), (1, b"\0\x14\0\x0a\0"), (1, b"\0\x55\0\x0a\0")):
            frame(1, channel, method)
            answer()
        frame(1, 1, b"\0\x3c\0\x28\0\0" + sized(1, exchange) + sized(1, routing_key) + b"\0")
        frame(2, 1, struct.pack(">HHQH", 60, 0, 0, flags) + properties)
        confirmation = answer()
        assert confirmation.startswith(b"\0\x3c\0\x50"), confirmation


def publish_mqtt(port, topic, body, properties=b""):
    """Publish with version 5 at quality 1. The packet must be shorter than 128 bytes."""
    with _connected(port) as (send, answers):
        login = b"".join(sized(2, one) for one in (b"", *LOGIN))
        for packet in (
            b"\x10" + sized(1, b"\0\4MQTT\5\xc2\0\0\0" + login),
            b"\x32" + sized(1, sized(2, topic) + b"\0\1" + sized(1, properties) + body),
        ):
            send(packet)
            kind, length = answers.read(2)
            answers.read(length)
        assert kind == 0x40


def flood_mqtt(port, topic, numbers):
    """Publish numbers at quality 1, as fast as the server takes them, and wait for every acknowledgement."""
    with _connected(port) as (send, answers):
        send(
            b"\x10" + sized(1, b"\0\4MQTT\4\xc2\0\0" + b"".join(sized(2, one) for one in (b"device", *LOGIN)))
        )
        assert answers.read(4) == b"\x20\2\0\0"
        for start in range(0, len(numbers), 500):
            some = numbers[start : start + 500]
            send(
                b"".join(b"\x32" + sized(1, sized(2, topic) + (n + 1).to_bytes(2) + b"%d" % n) for n in some)
            )
            assert answers.read(4 * len(some))[::4] == b"\x40" * len(some)


@contextmanager
def rabbit_stream(port, name):
    """Yield two functions of RabbitMQ's stream protocol: one publishes a gzip batch, one stores a reader's offset."""

    def command(key, body, answer_count=1):
        send(sized(4, struct.pack(">HH", key, 1) + body))
        return [answers.read(int.from_bytes(answers.read(4))) for _ in range(answer_count)]

    def publish_compressed(count):
        entry = sized(4, b"\0\x53\x75\xa0\1z") * count
        batch = struct.pack(">BHI", 0x90, count, len(entry)) + sized(4, gzip.compress(entry))
        assert command(2, struct.pack(">BIQ", 1, 1, 1) + batch)[0].startswith(b"\0\3")

    def store_offset(offset):
        reader = sized(2, b"other") + stream
        command(0x0A, reader + offset.to_bytes(8), 0)
        wait_until(lambda: command(0x0B, bytes(4) + reader)[0][8:] == b"\0\1" + offset.to_bytes(8))

    stream = sized(2, name.encode())
    with _connected(port) as (send, answers):
        command(0x11, bytes(8))
        command(0x12, bytes(4))
        command(0x13, bytes(4) + sized(2, b"PLAIN") + sized(4, b"\0%s\0%s" % LOGIN), 2)
        command(0x14, struct.pack(">II", 1 << 20, 0), 0)
        command(0x15, bytes(4) + sized(2, b"/"))
        command(0x01, bytes(4) + b"\1" + sized(2, b"") + stream)
        yield publish_compressed, store_offset


def publish_nats(port, subject, body, *headers):
    """Publish, and wait for the stream's answer. headers: lines."""
    block = b"\r\n".join([b"NATS/1.0", *headers, b"", b""])
    with _connected(port) as (send, answers):
        answers.readline()
        send(b'CONNECT {"verbose":false,"headers":true,"user":"%s","pass":"%s"}\r\nSUB answer 1\r\n' % LOGIN)
        send(b"HPUB %s answer %d %d\r\n%s\r\n" % (subject, len(block), len(block + body), block + body))
        assert any(b'"seq"' in line for line in answers)
