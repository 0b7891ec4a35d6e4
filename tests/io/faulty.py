"""A disk that fails on demand, under the real drivers: `python -m tests.io.faulty CONTROL run …` is a `rafka run`
whose operations fail as CONTROL says, a file of lines `OP ERRNO PART`, read at every operation: "sync 5 /orders-0/".

The system calls below `rafka.io.storage` and `rafka.io.drivers` are replaced, so all of the drivers' own code runs:
a write puts half of its bytes down before it fails; a sync and a read fail in the background, some turns later.
The operations "hang-write" and "hang-sync" do not fail, but wait for as long as their line is there.
"""

import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from rafka.io.drivers.portable import PortableDriver
from rafka.io.drivers.uring import UringDriver
from rafka.io.storage import disk, files

Judge = Callable[[str, str], int]
"""Maps an operation and a path to an error number, or 0."""
HANG_POLL_S = 0.05


class Broken:
    """A background operation that fails regardless of its real result."""

    def __init__(self, operation, number):
        self.operation = operation
        self.number = number
        self.fd = operation.fd

    def finish(self, result):
        del result
        self.operation.finish(-self.number)


def replacements(judge: Judge) -> list[tuple[object, str, object]]:
    """The attributes to patch, with their owners and replacements."""

    def problem(op: str, fd: int) -> int:
        return judge(op, str(Path(f"/proc/self/fd/{fd}").readlink()))

    real_pwritev, real_sendfile = os.pwritev, os.sendfile

    def pwritev(fd, buffers, position):
        while problem("hang-write", fd):
            time.sleep(HANG_POLL_S)
        number = problem("write", fd)
        if number:
            data = b"".join(buffers)
            os.pwrite(fd, data[: len(data) // 2], position)
            raise OSError(number, os.strerror(number))
        return real_pwritev(fd, buffers, position)

    def pwrite(fd, data, position):
        return pwritev(fd, [data], position)

    def pread(fd, length, position):
        number = problem("send", fd)
        if number:
            raise OSError(number, os.strerror(number))
        return os.pread(fd, length, position)

    def sendfile(to, fd, offset, count):
        number = problem("send", fd)
        if number:
            raise OSError(number, os.strerror(number))
        return real_sendfile(to, fd, offset, count)

    def sync_of(real):
        def sync(self, operation, *, is_dir):
            if problem("hang-sync", operation.fd):
                threading.Timer(
                    HANG_POLL_S, self.soon, [lambda: sync(self, operation, is_dir=is_dir)]
                ).start()
                return
            number = (
                0 if isinstance(operation, Broken) else problem("syncdir" if is_dir else "sync", operation.fd)
            )
            real(self, Broken(operation, number) if number else operation, is_dir=is_dir)

        return sync

    def write_of(real, sync):
        def write(self, operation):
            # A direct write is a sync too.
            if problem("hang-write", operation.fd) or problem("hang-sync", operation.fd):
                threading.Timer(HANG_POLL_S, self.soon, [lambda: write(self, operation)]).start()
            elif number := problem("write", operation.fd) or problem("sync", operation.fd):
                sync(self, Broken(operation, number), is_dir=False)
            else:
                real(self, operation)

        return write

    def read_of(real, sync):
        def read(self, operation):
            number = problem("read", operation.fd)
            if number:
                sync(self, Broken(operation, number), is_dir=False)
            else:
                real(self, operation)

        return read

    found = [(files, "pwrite", pwrite), (os, "pwritev", pwritev), (files, "pread", pread)]
    found.append((os, "sendfile", sendfile))
    found.append((disk, "read_cached", lambda *_: None))  # only reads from the device can fail
    for driver in (PortableDriver, UringDriver):
        found.append((driver, "sync", sync_of(driver.sync)))
        found.append((driver, "read", read_of(driver.read, driver.sync)))
        found.append((driver, "write", write_of(driver.write, driver.sync)))
    return found


def judge_by(control: Path) -> Judge:
    """Do as a file says, which may change at any time."""

    def judge(op: str, path: str) -> int:
        try:
            lines = control.read_text().splitlines()
        except FileNotFoundError:
            return 0
        for line in lines:
            what, number, part = line.split(" ", 2)
            if what == op and part in path:
                return int(number)
        return 0

    return judge


def main() -> None:
    for where, name, what in replacements(judge_by(Path(sys.argv[1]))):
        setattr(where, name, what)
    from rafka.cli.main import main as rafka

    sys.argv[:] = ["rafka", *sys.argv[2:]]
    rafka()


if __name__ == "__main__":
    main()
