"""The broker shares its process with a test that forks, and that mocks `time`."""

import os
import socket
import subprocess
import sys
import time
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

import rafka.testing
from rafka.client.drivers.direct import DirectConnection
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.errors import RafkaError

pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")
DRIVERS = pytest.mark.parametrize("driver", ["auto", "trio"])
LEAVES_THE_BLOCK = """
import os, sys
import rafka.testing

with rafka.testing.broker(driver=sys.argv[1]) as b:
    if (child := os.fork()) == 0:
        b.produce("t", "child")
        for control in (b.stop, b.reset, b.advance):
            try:
                control()
            except Exception as error:
                print("only its parent controls" in str(error))
        sys.exit()
    os.waitpid(child, 0)
    b.produce("new", "parent")
    print(b.records("t"), os.path.isdir(b.data_dir))
"""


@contextmanager
def forked_child():
    """A child that only keeps what it has inherited."""
    reading, writing = os.pipe()
    if (child := os.fork()) == 0:
        os.close(writing)
        os.read(reading, 1)
        os._exit(0)
    try:
        yield
    finally:
        os.close(reading), os.close(writing)
        os.waitpid(child, 0)


@DRIVERS
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_child_keeps_neither_connections_nor_the_port_nor_the_lock(driver, end):
    with rafka.testing.broker(driver=driver) as b:
        address = "127.0.0.1", b.port
        with (
            closing(DirectConnection(address, "a", 60)) as hit,
            closing(DirectConnection(address, "b", 60)) as idle,
        ):
            hit.handshake(), idle.handshake()
            with forked_child():
                b.drop_acks("Metadata")
                with pytest.raises(EOFError):
                    hit.exchange(MetadataRequest(topics=None))
                getattr(b, end)()
                assert idle.socket.recv(1) == b""
                with pytest.raises(ConnectionRefusedError):
                    socket.create_connection(address, 60)
                b.start()
                assert b.produce("t", "x") == [(0, 0)]


def test_a_cluster_fails_over_and_restarts_beside_a_child():
    with rafka.testing.cluster(topics={"t": 1}) as c, forked_child():
        leader = c.leader("t")
        leader.kill()
        c.produce("t", "x")
        leader.start()
        assert c.records("t") == [(None, b"x")]


@DRIVERS
def test_a_child_that_leaves_the_block_ends_nothing(driver):
    variables = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])}
    done = subprocess.run(
        [sys.executable, "-c", LEAVES_THE_BLOCK, driver], env=variables, capture_output=True, text=True
    )
    assert done.stdout == "True\n" * 3 + "[(None, b'child')] True\n", done.stderr


@DRIVERS
def test_mocks_of_time_reach_neither_timers_nor_waits(driver, monkeypatch):
    began_ms = time.time_ns() // 1_000_000
    with monkeypatch.context() as patch:
        for name in ("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter"):
            patch.setattr(time, name, lambda: 1)
        patch.setattr(time, "sleep", lambda _: pytest.fail("the mock has slept"))
        with (
            rafka.testing.broker(driver=driver) as b,
            closing(DirectConnection(("127.0.0.1", b.port), "a", 60)) as one,
        ):
            assert b.now_ms() >= began_ms
            b.slow(ms=20)
            one.handshake()
            with pytest.raises(rafka.testing.WaitTimeout):
                b.wait_for("missing", timeout_s=0.05)


def test_a_broker_refuses_to_start_under_gevent(monkeypatch):
    monkey = SimpleNamespace(is_module_patched=lambda name: name == "threading")
    monkeypatch.setitem(sys.modules, "gevent.monkey", monkey)
    with pytest.raises(RafkaError, match="rafka run --testing"), rafka.testing.broker():
        pass
