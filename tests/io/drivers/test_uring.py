"""Races between the io_uring driver and the real kernel, made certain."""

import errno
import select
import socket
from contextlib import closing, suppress
from itertools import chain

import pytest

import rafka.testing
from rafka.core.effects import Read, Sync, SyncDir, Write
from rafka.core.events import Done, Loaded, Synced
from rafka.core.types import File
from rafka.io.drivers.ring import FSYNC, POLL_ADD, READ, Ring, probe
from rafka.io.drivers.uring import COMPLETIONS_A_TURN, UringDriver
from rafka.io.storage import disk
from tests.io.support import play


def real_ring():
    try:
        return Ring()
    except OSError as error:
        pytest.skip(f"this system has no io_uring: {error}")


def test_a_connection_is_closed_even_if_data_arrives_just_then(monkeypatch):
    """The kernel holds a socket open for as long as it is polled, and a poll that was just woken is hard to end."""
    real_ring().close()
    forget = UringDriver.forget
    client = socket.socket()
    client.settimeout(20)
    late = []

    def forget_as_data_arrives(driver, conn):
        late.append(client.send(b"late"))
        forget(driver, conn)

    with rafka.testing.broker(driver="uring") as broker, client, monkeypatch.context() as patches:
        patches.setattr(UringDriver, "forget", forget_as_data_arrives)
        client.connect(("127.0.0.1", broker.port))
        client.send(b"\xff" * 4)  # no frame has this size
        with suppress(ConnectionResetError):
            assert client.recv(1) == b""
    assert late == [4]


def test_syncs_that_end_together_are_answered_over_several_turns(tmp_path):
    def script(s):
        tokens = [s.token() for _ in range(4 * COMPLETIONS_A_TURN)]
        s.do(*(SyncDir(File(""), token) for token in tokens))
        left = len(tokens)
        while left:
            yield
            before, left = left, sum(not s.answers(token) for token in tokens)
            assert before - left <= COMPLETIONS_A_TURN

    play("ring", script, tmp_path, 0)


def test_one_turn_hears_of_every_ready_socket():
    """The kernel posts only twenty deferred completions for each entry."""
    with closing(real_ring()) as ring:
        pairs = [socket.socketpair() for _ in range(100)]
        for number, (near, _) in enumerate(pairs):
            ring.push(POLL_ADD, near.fileno(), number, flags=select.POLLIN)
        ring.enter(0)
        for _, far in pairs:
            far.send(b"x")
        ring.enter(0)
        found = ring.completions()
    for sock in chain.from_iterable(pairs):
        sock.close()
    assert sorted(user_data for user_data, _, _ in found) == list(range(len(pairs)))


def test_an_operation_that_the_kernel_cancels_is_performed_directly(tmp_path, monkeypatch):
    """The kernel cancels what it cannot give to a worker thread. That is no failure of the disk."""
    monkeypatch.setattr(disk, "read_cached", lambda *_: None)
    file = File("file")

    def script(s):
        s.kernel.failures |= {FSYNC: [errno.ECANCELED] * 2, READ: [errno.ECANCELED]}
        s.do(Write(file, 0, [b"content"]))
        sync, sync_dir, read = s.token(), s.token(), s.token()
        s.do(Sync(file, sync), SyncDir(File(""), sync_dir), Read(file, 0, 7, read))
        while not all(map(s.answers, (sync, sync_dir, read))):
            yield
        assert s.answers(sync) == [Synced(file, sync)]
        assert s.answers(sync_dir) == [Done(File(""), sync_dir)]
        assert s.answers(read) == [Loaded(file, read, b"content")]
        assert not any(s.kernel.failures.values())

    play("ring", script, tmp_path, 0)


@pytest.mark.pure
def test_a_ring_whose_syncs_are_cancelled_is_not_chosen(monkeypatch):
    real_ring().close()
    results = iter([[(7, 0, 0)], [(8, -errno.ECANCELED, 0)]])
    monkeypatch.setattr(Ring, "completions", lambda _: next(results))
    assert "worker thread" in probe()
