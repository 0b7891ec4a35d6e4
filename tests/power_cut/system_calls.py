"""Records a broker's system calls with strace, and turns them into changes of its data directory.

The trace also has the broker's responses, so it tells exactly which requests were acknowledged before any moment.
"""

import re
from bisect import insort
from collections import defaultdict
from dataclasses import dataclass
from operator import attrgetter
from pathlib import Path, PurePosixPath

from tests.power_cut.file_system import Change, Inode, NameChange, SizeChange, WriteChange

FILE_CALLS = "openat close lseek write pwrite64 pwritev pwritev2 ftruncate fallocate fsync fdatasync"
NAME_CALLS = "mkdir mkdirat rename renameat renameat2 unlink unlinkat rmdir"
SEND_CALLS = "sendto sendmsg"
START_CALLS = "clone clone3 fork vfork"
UNFINISHED = " <unfinished ...>"
LINE = re.compile(r"(?P<thread>\d+) +(?:<\.\.\. \w+ resumed>)?(?P<text>.*)")
CALL = re.compile(r"(?P<name>\w+)\((?P<arguments>.*)\) += (?P<result>\d+)")
"""Matches only the calls that have succeeded."""
STRING = re.compile(r'"([^"]*)"')


def strace_command(trace: Path) -> list[str]:
    """Return the words that go before a command to record it. The command's process remains the caller's child."""
    # A question mark allows a call that this processor architecture lacks.
    calls = ",".join(f"?{name}" for name in f"{FILE_CALLS} {NAME_CALLS} {SEND_CALLS} {START_CALLS}".split())
    options = ["--daemonize", "--follow-forks", "--seccomp-bpf", "-xx", f"--string-limit={16 << 20}"]
    return ["strace", *options, "--signal=none", f"--trace={calls}", f"--output={trace}"]


@dataclass
class SystemCall:
    """A call that has succeeded. Times are line numbers of the trace."""

    thread: int
    name: str
    numbers: list[str]
    """The arguments, with each string left out."""
    strings: list[bytes]
    """The paths and buffers among the arguments."""
    result: int
    start_time: int
    end_time: int


def calls_in(trace: Path) -> list[SystemCall]:
    """Parse a trace. strace splits a call into two lines if another thread makes a call meanwhile."""
    calls = []
    unfinished: dict[str, tuple[int, str]] = {}
    with trace.open() as lines:
        for time, line in enumerate(lines):
            thread, text = LINE.match(line).group("thread", "text")
            if text.endswith(UNFINISHED):
                unfinished[thread] = time, text.removesuffix(UNFINISHED)
                continue
            start_time, first_part = unfinished.pop(thread, (time, ""))
            if call := CALL.match(first_part + text):
                strings = [
                    bytes.fromhex(digits.replace("\\x", "")) for digits in STRING.findall(call["arguments"])
                ]
                numbers = STRING.sub("", call["arguments"]).split(", ")
                calls.append(
                    SystemCall(
                        int(thread), call["name"], numbers, strings, int(call["result"]), start_time, time
                    )
                )
    calls = _without_other_processes(calls)
    # Another thread can get a descriptor's number as soon as its `close` has begun.
    return sorted(calls, key=lambda call: call.start_time if call.name == "close" else call.end_time)


def _without_other_processes(calls: list[SystemCall]) -> list[SystemCall]:
    """Keep the calls of the first process and its threads. A helper such as ldconfig has descriptors of its own."""
    starts = [call for call in calls if call.name in START_CALLS.split()]
    threads = {calls[0].thread}
    for start in sorted(starts, key=lambda call: call.start_time):
        if start.thread in threads and "CLONE_FILES" in str(start.numbers):
            threads.add(start.result)
    return [call for call in calls if call.thread in threads and call.name not in START_CALLS.split()]


@dataclass
class Descriptor:
    inode: Inode
    is_synchronous: bool
    """Whether it has O_DSYNC, with which a write makes its own bytes durable, and no others."""
    position: int = 0
    """Where `write` writes."""


class TracedHistory:
    """What a traced process has done to a directory that was empty at first, and when it has sent each response."""

    def __init__(self, directory: Path, calls: list[SystemCall]) -> None:
        self.root = Inode(is_directory=True)
        self.changes: list[Change] = []
        self.response_times: dict[int, int] = {}
        """By correlation id."""
        self.end_time = calls[-1].end_time + 1
        self._inodes = {PurePosixPath(directory): self.root}
        """The files and directories that exist, by absolute path."""
        self._descriptors: dict[int, Descriptor] = {}
        self._unsynced: dict[Inode, list[Change]] = defaultdict(list)
        for call in calls:
            if call.name in SEND_CALLS.split():
                self._sent(call)
            elif call.name in NAME_CALLS.split():
                self._changed_name(call)
            elif call.name == "openat":
                self._opened(call)
            elif descriptor := self._descriptors.get(int(call.numbers[0])):
                self._used_descriptor(call, descriptor)

    def _add(self, change: Change) -> None:
        self.changes.append(change)
        self._unsynced[change.inode].append(change)

    def _sent(self, call: SystemCall) -> None:
        # Each client has one request in flight, and the responses are small. So a send is one whole response.
        frame = b"".join(call.strings)
        if len(frame) >= 8:
            self.response_times[int.from_bytes(frame[4:8])] = call.start_time

    def _create(self, path: PurePosixPath, time: int, *, is_directory: bool) -> None:
        inode = self._inodes[path] = Inode(is_directory)
        self._add(NameChange(self._inodes[path.parent], time, {path.name: inode}))

    def _opened(self, call: SystemCall) -> None:
        path = PurePosixPath(call.strings[0].decode())
        if path not in self._inodes:
            if path.parent not in self._inodes:
                return
            self._create(path, call.end_time, is_directory=False)
        self._descriptors[call.result] = Descriptor(self._inodes[path], "O_DSYNC" in call.numbers[2])
        if "O_TRUNC" in call.numbers[2]:
            self._add(SizeChange(self._inodes[path], call.end_time, 0, may_shrink=True))

    def _changed_name(self, call: SystemCall) -> None:
        path, *destination = (PurePosixPath(string.decode()) for string in call.strings)
        if path.parent not in self._inodes:
            return
        if call.name.startswith("mkdir"):
            self._create(path, call.end_time, is_directory=True)
        elif destination:
            self._rename(path, destination[0], call.end_time)
        else:
            del self._inodes[path]
            self._add(NameChange(self._inodes[path.parent], call.end_time, {path.name: None}))

    def _rename(self, old: PurePosixPath, new: PurePosixPath, time: int) -> None:
        inode = self._inodes[old]
        for path in [path for path in self._inodes if path.is_relative_to(old)]:
            self._inodes[new / path.relative_to(old)] = self._inodes.pop(path)
        if old.parent == new.parent:
            self._add(NameChange(self._inodes[old.parent], time, {old.name: None, new.name: inode}))
        else:
            self._add(NameChange(self._inodes[new.parent], time, {new.name: inode}))
            self._add(NameChange(self._inodes[old.parent], time, {old.name: None}))

    def _used_descriptor(self, call: SystemCall, descriptor: Descriptor) -> None:
        inode, time = descriptor.inode, call.end_time
        data = b"".join(call.strings)[: call.result]
        match call.name:
            case "close":
                del self._descriptors[int(call.numbers[0])]
            case "lseek":
                descriptor.position = call.result
            case "write":
                self._add(WriteChange(inode, time, descriptor.position, data))
                descriptor.position += len(data)
            case "pwrite64" if descriptor.is_synchronous:
                position = int(call.numbers[-1])
                change = WriteChange(inode, call.start_time, position, data, durable_time=time)
                insort(self.changes, change, key=attrgetter("time"))
            case "pwrite64" | "pwritev":
                self._add(WriteChange(inode, time, int(call.numbers[-1]), data))
            case "pwritev2":  # its last argument has flags
                self._add(WriteChange(inode, time, int(call.numbers[-2]), data))
            case "ftruncate":
                self._add(SizeChange(inode, time, int(call.numbers[1]), may_shrink=True))
            case "fallocate" if "KEEP_SIZE" not in call.numbers[1]:
                self._add(
                    SizeChange(inode, time, int(call.numbers[2]) + int(call.numbers[3]), may_shrink=False)
                )
            case "fsync" | "fdatasync":
                unsynced = self._unsynced[inode]
                while unsynced and unsynced[0].time < call.start_time:
                    unsynced.pop(0).durable_time = time
