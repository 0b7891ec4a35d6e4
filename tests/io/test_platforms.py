"""A broker serves both IP families, and runs with the names removed that Python lacks on macOS or Windows."""

import socket
import subprocess
import sys

import pytest

from tests.cli.process import ENVIRONMENT, rafka, running

NOT_ON_MACOS = """
    os.eventfd os.fdatasync os.posix_fallocate os.posix_fadvise os.preadv os.pwritev os.sched_getaffinity os.sendfile
    os.O_DIRECT os.splice os.pipe2 select.epoll select.POLLRDHUP socket.MSG_MORE socket.SOCK_NONBLOCK fcntl.F_OFD_SETLK
"""
NOT_ON_WINDOWS = """
    os.pread os.pwrite os.statvfs os.O_DIRECTORY os.O_CLOEXEC os.geteuid select.poll signal.SIGHUP fcntl.fcntl
"""
REMOVAL = """
import platform, shutil, sys, trio  # trio and shutil choose their own calls when they are imported
import os, select, types

own = types.ModuleType("select")  # trio keeps the real one
vars(own).update(vars(select))
sys.modules["select"] = own
shutil.os = types.SimpleNamespace(**vars(os))  # shutil.disk_usage exists everywhere, but needs statvfs here
for dotted in {names!r}.split():
    module, name = dotted.split(".")
    delattr(__import__(module), name)
platform.system = lambda: {system!r}
if {system!r} == "Windows":
    import rafka.io.storage.files, rafka.io.drivers.sockets

    sys.modules["resource"] = None
    rafka.io.storage.files.RENAMES_OPEN_FILES = rafka.io.drivers.sockets.HAS_SENDMSG = False
"""


@pytest.mark.long_cases("Windows")
@pytest.mark.parametrize("system", ["Darwin", "Windows"])
def test_a_broker_works_without_the_calls_that_another_system_lacks(tmp_path, monkeypatch, system):
    names = NOT_ON_MACOS + (NOT_ON_WINDOWS if system == "Windows" else "")
    (tmp_path / "sitecustomize.py").write_text(REMOVAL.format(names=names, system=system), "utf-8")
    monkeypatch.setitem(ENVIRONMENT, "PYTHONPATH", f"{tmp_path}:{ENVIRONMENT['PYTHONPATH']}")
    value = "x" * 100_000
    with running(tmp_path / "data", "--record", tmp_path / "recording") as broker:
        assert rafka("produce", "t", value, "--bootstrap", broker.bootstrap).returncode == 0
    with running(tmp_path / "data") as broker:
        at = ["--bootstrap", broker.bootstrap]
        assert rafka("consume", "t", "--from-beginning", "--max", "1", *at).stdout == value + "\n"
        assert rafka("topic", "delete", "t", *at).returncode == 0
        assert broker.stop() == 0
    assert "io_uring is Linux only" in broker.err
    assert "error" not in broker.err.lower()


MACOS_FILES = """
import builtins, fcntl, io

def without_linux_files(call):
    def checked(path, *args, **options):
        if str(path).startswith(("/proc/", "/sys/", "/dev/shm")):
            raise FileNotFoundError(2, "No such file or directory", path)
        return call(path, *args, **options)
    return checked

for module, name in ((os, "stat"), (os, "statvfs"), (os, "open"), (os, "listdir"), (builtins, "open"), (io, "open")):
    setattr(module, name, without_linux_files(getattr(module, name)))
shutil.os.statvfs = os.statvfs

def control(fd, command, *args, real=fcntl.fcntl, fsync=os.fsync):
    if command != fcntl.F_FULLFSYNC:
        return real(fd, command, *args)
    fcntl.full_syncs += 1
    return fsync(fd)

fcntl.F_FULLFSYNC, fcntl.fcntl, fcntl.full_syncs = 51, control, 0
del os.fsync  # it would leave the data in the drive's cache
"""
SUITE_ON_MACOS = """
import fcntl
import pytest

@pytest.mark.parametrize("rafka_settings", [{"flush": "fsync"}])
def test_fixture(rafka_broker):
    assert not rafka_broker.data_dir.startswith("/dev/shm")
    rafka_broker.produce("t", "first")
    before = fcntl.full_syncs
    rafka_broker.produce("t", "second")
    assert fcntl.full_syncs > before
    rafka_broker.restart()
    assert len(rafka_broker.records("t")) == 2

@pytest.mark.rafka_simulate(seeds=1, nodes=1, topics={"t": 1})
async def test_simulator(rafka_simulation):
    assert await rafka_simulation.produce("t", "x") == [(0, 0)]
"""


@pytest.mark.long
def test_the_fixture_and_the_simulator_work_without_the_calls_and_files_of_linux(tmp_path):
    removal = REMOVAL.format(names=NOT_ON_MACOS, system="Darwin")
    (tmp_path / "sitecustomize.py").write_text(removal + MACOS_FILES, "utf-8")
    (tmp_path / "test_suite.py").write_text(SUITE_ON_MACOS, "utf-8")
    variables = {
        "PYTHONPATH": f"{tmp_path}:{ENVIRONMENT['PYTHONPATH']}",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    command = [sys.executable, "-m", "pytest", "-q", "-p", "rafka.testing.plugin"]
    done = subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT | variables, capture_output=True, text=True)
    assert "2 passed" in done.stdout, done.stdout + done.stderr


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
def test_a_listener_without_a_host_serves_both_families_and_warns(tmp_path):
    from confluent_kafka import Producer

    with running(tmp_path / "data", listen=":0") as broker:
        port = broker.bootstrap.rpartition(":")[2]
        for host in ("127.0.0.1", "[::1]"):
            producer, errors = Producer({"bootstrap.servers": f"{host}:{port}"}), []
            assert producer.list_topics(timeout=20).brokers[1].host == host.strip("[]")
            producer.produce("t", b"v", on_delivery=lambda error, _, errors=errors: errors.append(error))
            assert (producer.flush(20), errors) == (0, [None])
        assert broker.stop() == 0
    assert "no authentication" in broker.err
