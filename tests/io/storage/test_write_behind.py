"""Write-behinds on a real directory: every reader sees their bytes, and no failure to write them stays hidden."""

import errno
import os
import socket
from contextlib import closing

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.effects import List, Read, ReadDirect, Rename, Sync, Truncate, Unlink, Write, WriteAll
from rafka.core.events import Done, Failed, Loaded, Synced
from rafka.core.types import FileSlice
from rafka.io.drivers.sockets import SENT, SocketConnection
from rafka.io.storage import files, write_behind
from rafka.io.storage.direct_reader import DirectReader
from rafka.io.storage.disk import Disk
from rafka.io.storage.files import OpenFiles
from rafka.io.storage.write_behind import AGE_NS, PIECE_BYTES
from rafka.observe.tally import Tally

pytestmark = pytest.mark.pure
SEGMENT = "t-0/0.log"


class Directory:
    """A data directory with a clock that only the test moves. Syncs and reads end at once."""

    def __init__(self, path, monkeypatch):
        self.path, self.events, self.now, self.contents = path, [], 1, {}
        monkeypatch.setattr(write_behind, "monotonic_ns", lambda: self.now)
        self.files = OpenFiles(str(path))
        self.disk = Disk(self.files, self, self.events, Tally())

    def sync(self, operation, *, is_dir):
        operation.finish(0)

    def read(self, operation):
        operation.finish(os.preadv(operation.fd, [operation.rest()], operation.position()))

    def ask(self, effect):
        self.disk.perform[type(effect)](effect)
        return self.events.pop()

    def append(self, data, file=SEGMENT):
        if file not in self.contents:
            (self.path / file).parent.mkdir(exist_ok=True)
            (self.path / file).touch()
        content = self.contents.setdefault(file, bytearray())
        self.disk.perform[WriteAll](WriteAll([Write(file, len(content), [data], is_behind=True)]))
        content += data

    def on_disk(self, file=SEGMENT):
        return (self.path / file).read_bytes()

    def sent(self, piece, *, is_queued):
        ours, theirs = socket.socketpair()
        with ours, theirs:
            connection = SocketConnection(1, ours)
            rest = [piece] if is_queued else connection.send_short([piece], self.files, Tally())
            connection.push(rest, self.files)
            assert connection.flush(self.files) == SENT
            return theirs.recv(piece.length, socket.MSG_WAITALL)


@pytest.fixture
def directory(tmp_path, monkeypatch):
    directory = Directory(tmp_path, monkeypatch)
    yield directory
    directory.files.close()


@pytest.fixture
def full_disk(monkeypatch):
    """A list that makes all writes fail while it is not empty."""
    errors, write_all = [], files.write_all

    def write(*arguments):
        if errors:
            raise OSError(errors[0], os.strerror(errors[0]))
        return write_all(*arguments)

    monkeypatch.setattr(files, "write_all", write)
    return errors


def test_bytes_are_written_when_they_are_old(directory):
    directory.append(b"a")
    directory.disk.behind.tick(directory.now + AGE_NS - 1)
    assert directory.on_disk() == b""
    directory.disk.behind.tick(directory.disk.behind.due_at)
    assert (directory.on_disk(), directory.disk.behind.due_at) == (b"a", None)


def test_a_failure_to_write_is_reported_once(directory, full_disk):
    directory.append(b"a")
    full_disk.append(errno.EDQUOT)
    for periods in (1, 2):
        directory.disk.behind.tick(directory.now + periods * AGE_NS)
    assert [(event.token, event.op, event.errno) for event in directory.events] == [
        (0, "write", errno.EDQUOT)
    ]


def test_a_file_is_written_in_large_pieces(directory):
    sizes = set()
    for _ in range(200):
        directory.append(bytes(1024))
        sizes.add(len(directory.on_disk()))
    assert sorted(sizes) == [0, PIECE_BYTES, 2 * PIECE_BYTES, 3 * PIECE_BYTES]


def test_all_files_together_keep_to_the_budget(directory, monkeypatch):
    monkeypatch.setattr(write_behind, "BUDGET_BYTES", 10_000)
    for number in range(300):
        directory.append(bytes(700), f"t-{number % 40}/0.log")
        unwritten = [
            len(content) - len(directory.on_disk(file)) for file, content in directory.contents.items()
        ]
        assert sum(unwritten) == directory.disk.behind.size_bytes <= 10_000
    assert sum(unwritten) > 5000


@pytest.mark.parametrize(
    "effect",
    [
        Sync(SEGMENT, 1),
        Read(SEGMENT, 0, 1, 1),
        Write(SEGMENT, 2, [b""], 1),
        Truncate(SEGMENT, 2, 1),
        List("t-0", 1),
    ],
)
def test_any_other_operation_finds_the_bytes_in_the_file(directory, effect):
    directory.append(b"ab")
    assert not isinstance(directory.ask(effect), Failed)
    assert directory.on_disk() == b"ab"


def test_a_renamed_log_takes_its_bytes_along(directory):
    directory.append(b"ab")
    directory.ask(Rename("t-0", "aside", 1))
    assert (directory.on_disk("aside/0.log"), SEGMENT in directory.files.unwritten) == (b"ab", False)


def test_bytes_that_cannot_be_written_stay_readable_and_fail_the_sync(directory, full_disk):
    directory.append(b"ab")
    directory.disk.behind.write_out(SEGMENT)
    full_disk.append(errno.ENOSPC)
    directory.append(b"cd")
    directory.disk.behind.tick(directory.now + AGE_NS)
    assert directory.ask(Read(SEGMENT, 1, 10, 1)) == Loaded(SEGMENT, 1, b"bcd")
    assert directory.sent(FileSlice(SEGMENT, 1, 3), is_queued=False) == b"bcd"
    for effect in (Sync(SEGMENT, 1), Write(SEGMENT, 4, [b"e"], 1), Truncate(SEGMENT, 3, 1)):
        failure = directory.ask(effect)
        assert (failure.op, failure.errno) == (type(effect).__name__.lower(), errno.ENOSPC)
    full_disk.clear()
    assert directory.ask(Sync(SEGMENT, 1)) == Synced(SEGMENT, 1)
    assert directory.on_disk() == b"abcd"


def test_a_listing_counts_the_bytes_that_cannot_be_written(directory, full_disk):
    directory.append(b"ab")
    directory.disk.behind.write_out(SEGMENT)
    full_disk.append(errno.ENOSPC)
    directory.append(b"cd")
    assert [(entry.name, entry.size) for entry in directory.ask(List("t-0", 1)).entries] == [("0.log", 4)]


def test_the_scrub_does_not_take_a_failed_write_for_a_failed_read(directory, full_disk):
    directory.append(b"ab")
    full_disk.append(errno.EIO)
    directory.append(b"cd")
    with closing(DirectReader(directory.disk, lambda call: call())) as reader:
        reader.perform(ReadDirect(SEGMENT, 1, 3, 1))
    assert directory.events == [Loaded(SEGMENT, 1, b"bcd")]


def test_appends_go_on_after_a_write_of_which_only_a_part_has_found_room(directory, monkeypatch):
    def write_until_full(fd, position, buffers):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patch:
        patch.setattr(files, "pwrite", lambda fd, data, position: os.pwrite(fd, data[:1], position))
        patch.setattr(files, "_write_some", write_until_full)
        directory.append(b"abc")
        assert isinstance(directory.ask(Sync(SEGMENT, 1)), Failed)
        directory.append(b"def")
    assert directory.on_disk() == b"a"
    assert directory.ask(Sync(SEGMENT, 1)) == Synced(SEGMENT, 1)
    assert directory.on_disk() == b"abcdef"


@pytest.mark.parametrize("effect", [Unlink(SEGMENT, 1), Rename("t-0", "t-0.deleted", 1)])
def test_a_log_whose_bytes_cannot_be_written_can_be_deleted(directory, full_disk, effect):
    full_disk.append(errno.ENOSPC)
    directory.append(b"ab")
    assert isinstance(directory.ask(effect), Done)
    assert (directory.files.unwritten, directory.disk.behind.size_bytes) == ({}, 0)


appends = st.tuples(st.just("append"), st.sampled_from([1, 100, 40_000]))
reads = st.tuples(st.sampled_from(["slice", "queued slice", "read"]), st.integers(1, 90_000))


@settings(max_examples=40)
@given(steps=st.lists(st.one_of(appends, appends, reads, st.just(("age", 0))), max_size=14), rng=st.randoms())
def test_readers_get_what_was_appended_wherever_it_is(tmp_path_factory, steps, rng):
    with pytest.MonkeyPatch.context() as monkeypatch:
        directory = Directory(tmp_path_factory.mktemp("data"), monkeypatch)
        directory.append(b"first")
        directory.disk.behind.write_out(SEGMENT)
        content = directory.contents[SEGMENT]
        for step, size in steps:
            start = max(len(content) - size, 0)
            length = rng.randint(1, len(content) - start) if size else 0
            if step == "append":
                directory.append(os.urandom(size))
            elif step == "age":
                directory.disk.behind.tick(directory.now + AGE_NS)
            elif step == "read":
                assert directory.ask(Read(SEGMENT, start, length, 1)).data == content[start : start + length]
            else:
                piece = FileSlice(SEGMENT, start, length)
                assert directory.sent(piece, is_queued=step != "slice") == content[start : start + length]
        directory.disk.behind.close()
        assert directory.on_disk() == content
        directory.files.close()


def test_a_segment_that_was_written_behind_is_synced_before_its_descriptor_is_evicted(directory):
    synced = []
    directory.files.limit = 1
    directory.files.sync_before_close = lambda opened: synced.append(opened.name)
    directory.append(b"record")
    directory.disk.behind.write_out(SEGMENT)
    directory.files.created("another")
    assert synced == [SEGMENT]
