"""The input of a session: mistakes, limits, deflate and WebSockets."""

import zlib

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.net.native.command_reader import CommandReader
from rafka.net.native.syntax import string
from tests.net.native.world import NativeWorld, records, responses

HANDSHAKE = (
    b"GET / HTTP/1.1\r\nHost: broker\r\nUpgrade: WebSocket\r\nConnection: keep-alive, Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n%b\r\n"
)


@pytest.fixture
def world():
    world = NativeWorld(native_websocket_origins="https://App.example", socket_request_max_bytes="2000000")
    world.create("t")
    return world


@settings(max_examples=60)
@given(
    st.lists(st.none() | st.binary(max_size=300) | st.text('a"\\{}1+\r\n').map(str.encode)),
    st.integers(1, 50),
)
def test_the_reader_reads_what_the_writer_writes(strings, size):
    data, reader, found = b"a X (%b)\r\n" % b" ".join(map(string, strings)), CommandReader(1 << 20), []
    for at in range(0, len(data), size):
        reader.feed(data[at : at + size])
        found += filter(None, [reader.command(1 << 30)])
    assert [(one.items, one.mistake) for one in found] == [(["a", "X", strings], "")]


@pytest.mark.parametrize(
    ("line", "answer"),
    [
        ("NOOP", "NOOP BAD a command begins with a tag of your choice"),
        ("* NOOP", "* BAD a command begins with a tag"),
        ("bye NOOP", "* BAD a command begins with a tag"),
        ("a FETCHH 1", "a BAD no such command; did you mean FETCH?"),
        ("a starttls", "a BAD there is no STARTTLS: a listener with TLS begins it with the first byte"),
        ("a LOGIN me pw", "a BAD a login is AUTHENTICATE with one of the mechanisms that CAPABILITY names"),
        ("a FETCH 1", "a BAD expected a partition such as orders/0, or a SELECT before, not 1"),
        ("a SELECT t", "a BAD expected a partition such as orders/0, not t"),
        ("a STATUS t", "a BAD expected a partition such as orders/0, not t"),
        ("a FETCH t/0 5:2", "a BAD the range ends before it begins"),
        ("a FETCH t/0 0@" + "0" * 64, "a BAD no record comes before offset 0"),
        ("a FETCH t/0 1@abc", "a BAD expected an offset, or offset@hash"),
        ("a SEARCH t/0 SINCE 2026-02-30T00:00:00Z", "a BAD expected a date since 1970"),
        ('a APPEND t/0 "open', "a BAD a quoted string lacks its end"),
        ("a APPEND t/0 (((", "a BAD lists are at most 2 deep"),
        ('a APPEND t/0 (KEY "k"', "a BAD a list lacks its )"),
        ('a APPEND t/0 (KEY "k" KEY "l")', "a BAD expected no more, not KEY"),
        ("a APPEND t/0 é", "a BAD the byte 0xc3 belongs inside"),
        ("a APPEND ) {12+}\r\nb CREATE x\r\n", "a BAD a ) closes no list"),
        ("a APPEND ) {12}", "a BAD a ) closes no list"),
        ("a STATUS" + " x" * 10_000, "a BAD a command has at most 10000 items"),
        ("a CREATE {9+}\r\nx\r\n* BYE ", "a NO [INVALID]"),
        ("a DONE b", "a NO [NONEXISTENT]"),
    ],
    ids=lambda one: one[:30],
)
def test_a_mistake_gets_one_answer_that_helps(world, line, answer):
    first, second = world.dial().say(line, "", "z NOOP")
    assert (first[: len(answer)], second) == (answer, "z OK")


def test_the_tag_of_a_standing_command_is_not_used_again(world):
    found = world.dial().say("a IDLE t/0 * CREDIT 1", "a APPEND t/0 {1+}\r\nx", "DONE")
    assert [line[:16] for line in found] == ["* a READY 0", "* BAD a standing", "a OK"]


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"a APPEND t/0 {2000001+}\r\n", "over socket.request.max.bytes"),
        (b"a APPEND t/0" + b" {999999+}\r\n%b" % bytes(999_999) * 3, "over socket.request.max.bytes"),
        (b"POST / HTTP/1.1\r\nHost: broker\r\n\r\na CREATE x\r\n", "this is not HTTP"),
        (b"a COMPRESS DEFLATE\r\n\xff\xff", "not raw deflate"),
    ],
    ids=lambda one: str(one)[:20],
)
def test_a_violation_ends_its_connection(world, data, why):
    client = world.dial()
    client.write(data, wait_ms=1)
    assert why in client.closed
    assert list(world.node.image.topics) == ["t"]


def test_a_literal_that_never_comes_costs_nothing_and_times_out(world):
    client = world.dial()
    client.write(b"a APPEND t/0 {1900000+}\r\nabc")
    assert 0 < world.server.room.held < 100
    world.wait(700_000)
    assert "idle" in client.closed
    assert world.server.room.held == 0


def test_both_directions_are_deflated_and_a_bomb_is_read_piece_by_piece(world):
    client, deflater, inflater = world.dial(), zlib.compressobj(wbits=-15), zlib.decompressobj(-15)

    def packed(data):
        return deflater.compress(data) + deflater.flush(zlib.Z_SYNC_FLUSH)

    assert client.ok("COMPRESS DEFLATE") == ["t OK"]
    append = b"a APPEND t/0 {500000+}\r\n%b\r\n" % bytes(500_000)
    sent = client.write(packed(append * 3 + b"f FETCH t/0 0:*\r\n"))
    assert records(responses(inflater.decompress(sent))) == [0, 1, 2]
    assert len(sent) < 20_000
    client.write(packed(b"x" * 20_000_000), wait_ms=1)
    assert "a line is longer" in client.closed
    assert len(world.server._connections) == len(world.clients) - 1


def frame(first, payload, mask=b"\1\2\3\4"):
    size = bytes([0x80 | len(payload)]) if len(payload) < 126 else b"\xff" + len(payload).to_bytes(8)
    return bytes([first]) + size + mask + bytes(byte ^ mask[at % 4] for at, byte in enumerate(payload))


def frames(data):
    found = []
    while data:
        width = {126: 2, 127: 8}.get(data[1], 0)
        end = 2 + width + (int.from_bytes(data[2 : 2 + width]) if width else data[1])
        found.append((data[0], data[2 + width : end]))
        data = data[end:]
    return found


def opened(world, headers=b""):
    client = world.dial("WEB", is_greeted=False)
    assert client.write() == b""
    head, _, rest = client.write(HANDSHAKE % headers, wait_ms=1).partition(b"\r\n\r\n")
    return client, head, rest


@pytest.mark.parametrize("size", [1, 1001, 1 << 20])
def test_a_websocket_carries_the_same_stream_however_it_is_cut(world, size):
    client, head, rest = opened(world, b"Sec-WebSocket-Protocol: other, rafka\r\n")
    assert head.endswith(
        b"Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nSec-WebSocket-Protocol: rafka"
    )  # RFC 6455, 1.3
    assert frames(rest)[0][1].startswith(b"* OK [CAPABILITY")
    value = bytes(range(256)) * (300 if size > 1 else 1)
    data = (
        frame(0x01, b"a APPEND t/0 {%d+}" % len(value)) + frame(0x89, b"ping") + frame(0x80, b"\r\n" + value)
    )
    data += frame(0x82, b"") * 200 + frame(0x82, b"\r\nf FETCH t/0 0\r\n")
    found = frames(client.write(*[data[at : at + size] for at in range(0, len(data), size)]))
    assert found[0] == (0x8A, b"ping")
    assert value in b"".join(payload for _, payload in found)
    assert frames(client.write(frame(0x88, b"\x03\xe8"), wait_ms=1)) == [(0x88, b"\x03\xe8")]
    assert client.closed


@pytest.mark.parametrize(
    ("origin", "status"),
    [
        *((one, 101) for one in ("https://app.example", "http://localhost:3000", "http://[::1]")),
        *((one, 403) for one in ("http://app.example", "http://localhost.evil.example", "null")),
    ],
)
def test_only_known_pages_may_connect(world, origin, status):
    client, head, _ = opened(world, b"Origin: %b\r\n" % origin.encode())
    assert (int(head.split()[1]), client.closed is None) == (status, status == 101)


@pytest.mark.parametrize(
    "data", [b"\x82\x01x", frame(0x80, b"x"), frame(0xC2, b"x"), frame(0x09, b""), frame(0x83, b"")]
)
def test_a_wrong_frame_closes_the_websocket(world, data):
    client, _, _ = opened(world)
    assert frames(client.write(data, wait_ms=1)) == [(0x88, b"\x03\xea")]
    assert client.closed


@pytest.mark.parametrize(
    "data", [b"a1 NOOP\r\n", b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", b"GET \0\r\n\r\n", b"GET " * 5000]
)
def test_another_protocol_at_the_websocket_listener_is_told_so(world, data):
    client = world.dial("WEB", is_greeted=False)
    assert client.write(data, wait_ms=1).startswith((b"HTTP/1.1 400", b"HTTP/1.1 426"))
    assert client.closed
