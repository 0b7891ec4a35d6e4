"""A connection that moves to UCX is the same stream of bytes, under each driver and whatever its peer does."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import patch

import pytest

from rafka.core.effects import Close, Dial, Fill, Pause, Resume, Send, Upgrade, Write
from rafka.core.events import Connected, Filled, Received
from rafka.core.types import ConnId, File, FileSlice, Token
from rafka.io.ucx import library, stream, transport
from tests.io.support import DRIVERS, KIB, MIB, REAL, open_descriptors, pattern, play
from tests.io.ucx.support import DIALLER, NEEDS_UCX, SHARED_MEMORY_ONLY

pytestmark = NEEDS_UCX
ON_UCX, ON_TCP = "connection on UCX", "connection stays on TCP"
ROOT = Path(__file__).parents[3]
QUEUE_BYTES = 64 * 32 * KIB
TURNS_OF_A_CHILD = 200_000


@pytest.fixture(autouse=True)
def _environment():
    with patch.dict(os.environ, SHARED_MEMORY_ONLY):
        yield


@pytest.fixture(params=DRIVERS)
def run(request, tmp_path):
    return lambda script: play(request.param, script, tmp_path)


def accepted(s):
    return [event.conn for event in s.events if isinstance(event, Connected)]


def outcomes(s):
    return [note.name for note in s.notes if note.name in (ON_UCX, ON_TCP)]


def moved(s, dialler=DIALLER, *, first=b"", poll_us=0):
    """Connect the machine to itself and upgrade as nodes do; return the accepting end. first: sent at once."""
    before, settled = len(accepted(s)), len(outcomes(s))
    s.do(Dial(dialler, "127.0.0.1", (yield from s.listen())))
    yield from s.until(lambda: len(accepted(s)) > before)
    acceptor = accepted(s)[-1]
    s.do(Upgrade(acceptor, poll_us), Send(acceptor, [b"agreed"]))
    yield from s.until(lambda: s.received(dialler) == b"agreed")
    s.events[:] = [event for event in s.events if not isinstance(event, Received) or event.conn != dialler]
    s.do(Upgrade(dialler, poll_us), Send(dialler, [first]))
    yield from s.until(lambda: len(outcomes(s)) == settled + 2)
    return acceptor


def arrival(s, conn, count, turns=TURNS_OF_A_CHILD):
    def has_arrived():
        return sum(len(e.data) for e in s.events if isinstance(e, Received) and e.conn == conn) >= count

    yield from s.until(has_arrived, turns)


def state_of(s, conn):
    return next(one for one in s.connections if one.id == conn)


def segments():
    """The System V segments that this process has mapped."""
    return Path("/proc/self/maps").read_text().count("/SYSV")


def test_buffers_and_slices_arrive_in_order_in_both_directions_and_not_by_the_socket(run):
    data = pattern(5 * MIB)

    def script(s):
        acceptor = yield from moved(s, first=b"early")
        assert [(note.name, note.fields["device"]) for note in s.notes] == [(ON_UCX, "sysv/memory")] * 2
        yield from s.ask(Write(File("a"), 0, [data], Token(0)))
        s.do(Send(acceptor, [b"<", FileSlice(File("a"), 1, len(data) - 1), bytearray(b">")]))
        s.do(Send(DIALLER, [memoryview(data)]))
        yield from arrival(s, DIALLER, len(data) + 1)
        yield from arrival(s, acceptor, len(data) + 5)
        assert s.received(DIALLER) == b"<" + data[1:] + b">"
        assert s.received(acceptor) == b"early" + data
        state_of(s, DIALLER).sock.send(b"x")
        yield from s.until(lambda: s.ends(acceptor))
        assert s.ends(acceptor) == ["bytes on TCP after the move to UCX"]

    run(script)


def test_a_fill_takes_exactly_its_bytes(run):
    data, buffer = pattern(3 * MIB + 7), bytearray(3 * MIB)

    def script(s):
        acceptor = yield from moved(s)
        s.do(Fill(DIALLER, memoryview(buffer)), Send(acceptor, [data]))
        yield from arrival(s, DIALLER, 7)
        assert Filled(DIALLER) in s.events
        assert buffer + s.received(DIALLER) == data

    run(script)


def test_a_close_delivers_all_bytes_first_and_frees_everything(run):
    data = pattern(4 * MIB)

    def script(s):
        acceptor = yield from moved(s)
        s.do(Send(acceptor, [data]), Close(acceptor, "done"))
        yield from s.until(lambda: s.ends(DIALLER))
        assert s.received(DIALLER) == data
        assert (s.ends(acceptor), s.ends(DIALLER)) == (["done"], ["closed by the peer"])
        assert segments() == 0
        yield from moved(s, ConnId(-2))  # the driver stops with this one open

    run(script)
    before = open_descriptors()  # the library keeps a few from its first use
    run(script)
    assert open_descriptors() - before == set()
    assert segments() == 0


def test_a_reader_that_pauses_holds_back_its_sender(run):
    data = pattern(16 * MIB)

    def script(s):
        acceptor = yield from moved(s)
        s.do(Pause(DIALLER), Send(acceptor, [data]))
        sender = state_of(s, acceptor)
        yield from s.until(lambda: sender.is_blocked)
        for _ in range(100):
            yield
        assert sender.is_choked
        assert sender.unsent > len(data) - 2 * QUEUE_BYTES
        s.do(Resume(DIALLER))
        yield from arrival(s, DIALLER, len(data))
        assert s.received(DIALLER) == data

    run(script)


def test_a_peer_that_sends_without_reading_is_given_up(run, monkeypatch):
    monkeypatch.setattr(library, "FRAGMENTS_MAX", 100)

    def script(s):
        acceptor = yield from moved(s)
        for conn in (acceptor, DIALLER):
            s.do(Pause(conn), Send(conn, [bytes(16 * MIB)]))
        yield from s.until(lambda: s.ends(acceptor) and s.ends(DIALLER))
        assert "UCX: the peer keeps sending, and reads nothing" in s.ends(acceptor) + s.ends(DIALLER)

    run(script)


def _without_library(monkeypatch):
    monkeypatch.setattr(library, "LIBRARY", "libucp.so.missing")


def _room_for_one(monkeypatch):
    monkeypatch.setattr(transport, "ENDPOINTS_MAX", 1)


def _other_layouts(monkeypatch):
    original, layouts = transport.UcxTransport.open_endpoint, iter(("1.0", "2.0"))
    monkeypatch.setattr(
        transport.UcxTransport, "open_endpoint", lambda *given: (original(*given)[0], next(layouts))
    )


def _probes_lost(monkeypatch):
    monkeypatch.setattr(stream, "PROBE_NS", 10_000_000)
    monkeypatch.setattr(library.UcxEndpoint, "write", lambda *_: None)


@pytest.mark.parametrize(
    ("arrange", "why"),
    [
        (_without_library, "libucp.so.missing: cannot open shared object file"),
        (_room_for_one, "the peer lacks UCX"),
        (_other_layouts, "the peer has UCX 2.0, not 1.0"),
        (_probes_lost, "nothing arrives by UCX"),
    ],
)
def test_a_connection_stays_on_tcp_and_says_why(run, monkeypatch, arrange, why):
    arrange(monkeypatch)

    def script(s):
        acceptor = yield from moved(s, first=b"early")
        assert outcomes(s) == [ON_TCP] * 2
        assert any(why in note.fields["why"] for note in s.notes), s.notes
        assert segments() == 0
        s.do(Send(acceptor, [b"late"]))
        yield from s.until(lambda: (s.received(acceptor), s.received(DIALLER)) == (b"early", b"late"))

    run(script)


@pytest.mark.parametrize("sent", [b"", b"\0", b"\0\4\0\4text"])
def test_a_peer_that_leaves_during_the_exchange_ends_its_connection(run, sent):
    def script(s):
        client, conn = yield from s.connect((yield from s.listen()))
        s.do(Upgrade(conn, 0))
        yield
        client.send(sent)
        client.sock.close()
        yield from s.until(lambda: s.ends(conn))
        assert (s.ends(conn), s.received(conn)) == (["closed by the peer"], b"")

    run(script)


@pytest.mark.parametrize("driver", REAL)
def test_an_idle_driver_stops_polling(driver, tmp_path):
    def script(s):
        acceptor = yield from moved(s, first=b"x", poll_us=200)
        yield from arrival(s, acceptor, 1)
        ucx = s.runner._engine._ucx
        yield from s.until(lambda: not ucx._awake)
        assert ucx.poll(s.now.mono, None) is None

    play(driver, script, tmp_path)


# ---- a peer in another process ----------------------------------------------------------------------


@pytest.fixture
def with_peer(tmp_path):
    """Return a step that starts a process which echoes; it gives the process and the connection."""
    started = []

    def step(s):
        port = yield from s.listen()
        words = [sys.executable, "-m", "tests.io.ucx.support", str(port), str(tmp_path)]
        started.append(subprocess.Popen(words, cwd=ROOT))
        s.react = lambda event: isinstance(event, Connected) and s.do(Upgrade(event.conn, 0))
        yield from s.until(lambda: outcomes(s), TURNS_OF_A_CHILD)
        assert outcomes(s) == [ON_UCX]
        return started[0], accepted(s)[0]

    yield step
    for process in started:
        process.kill()
        process.wait()


@pytest.mark.parametrize("driver", [*REAL, "tasks"])
def test_sleeping_drivers_wake_each_other_and_a_killed_peer_ends_the_stream(driver, with_peer, tmp_path):
    def script(s):
        peer, conn = yield from with_peer(s)
        s.is_quiet = True
        for count in range(1, 200):
            s.do(Send(conn, [b"x"]))
            yield from arrival(s, conn, count)
        peer.kill()
        yield from s.until(lambda: s.ends(conn))
        assert (s.ends(conn), segments()) == (["closed by the peer"], 0)

    play(driver, script, tmp_path)


def test_a_stopped_peer_blocks_its_sender_until_it_continues_or_dies(with_peer, tmp_path):
    data = pattern(4 * MIB)

    def stall(s, peer, conn):
        peer.send_signal(signal.SIGSTOP)
        os.waitpid(peer.pid, os.WUNTRACED)
        s.do(Send(conn, [data]))
        yield from s.until(lambda: state_of(s, conn).is_blocked)
        assert state_of(s, conn).unsent >= len(data) - QUEUE_BYTES - 128 * KIB

    def script(s):
        peer, conn = yield from with_peer(s)
        yield from stall(s, peer, conn)
        peer.send_signal(signal.SIGCONT)
        yield from arrival(s, conn, len(data))
        assert s.received(conn) == data
        yield from stall(s, peer, conn)
        assert state_of(s, conn).is_choked  # so the engine does not read the socket's end
        peer.kill()
        yield from s.until(lambda: s.ends(conn))
        assert segments() == 0

    play(REAL[-1], script, tmp_path)


def test_a_node_on_tcp_imports_nothing_of_ucx():
    program = (
        "import sys, rafka.io.broker, rafka.io.drivers.portable; rafka.io.broker.import_all();"
        "print([name for name in sys.modules if 'ucx' in name])"
    )
    assert subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True) == "[]\n"
