"""Buffered batches: every operation sees them, and no failure to write them stays hidden."""

import errno

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.config import LogConfig
from rafka.core.effects import (
    HashBatches,
    MakeDir,
    Note,
    PutObject,
    Read,
    ReadDirect,
    Rename,
    Sync,
    Truncate,
    Unlink,
    Write,
)
from rafka.core.events import Done, Failed, Loaded, Synced
from rafka.core.log import write_behind
from rafka.core.log.log import Log
from rafka.core.log.segment import Segment
from rafka.core.log.write_behind import AGE_NS, FILES_A_TURN, LONE_PIECE_BYTES, PIECE_BYTES, WriteBehind
from rafka.core.machine import Outbox
from rafka.core.shape import evolve
from rafka.core.types import ZERO_UUID, FileSlice, Now
from rafka.sim.world.disk import SimDisk

FILE = Segment("t-0", 0).file
OTHER_FILE = Segment("t-1", 0).file


class Directory:
    """The write buffers of some logs, over a disk that answers only when the test lets it."""

    def __init__(self):
        self.out, self.disk, self.now = Outbox(), SimDisk(), Now(1, 0)
        self.behind = WriteBehind(self.out)
        self.logs, self.contents, self.answers, self.notes = {}, {}, {}, []
        self.pending = []
        self.is_full = False

    def append(self, data, index=0):
        """Buffer some bytes; return False if they are refused."""
        if index not in self.logs:
            log = Log(f"t-{index}", self.out, LogConfig(), (ZERO_UUID, index))
            self.logs[index], self.contents[index] = (log, Segment(log.directory, 0)), b""
            self.disk.perform(MakeDir(log.directory))
            self.disk.perform(Write(self.logs[index][1].file, 0, [b""]))
        log, segment = self.logs[index]
        is_taken = self.behind.can_take(log.head.buffer, segment, len(data))
        if is_taken:
            log.head.buffer = log.head.buffer or self.behind.begin(
                log, segment, len(self.contents[index]), self.now
            )
            self.behind.add(log.head.buffer, len(self.contents[index]), data, self.now)
            self.contents[index] += data
        return is_taken

    def issue(self, effect):
        token = self.out.token(self)
        self.out.effects.append(evolve(effect, token=token))
        self.end_turn()
        return token

    def completed(self, event, _now):
        assert self.answers.setdefault(event.token, event) is event

    def end_turn(self):
        self.pending += self.behind.in_order(self.out.drain(), self.now)
        self.behind.check()

    def step(self):
        effect = self.pending.pop(0)
        if isinstance(effect, Note):
            self.notes.append(effect.name)
        elif isinstance(effect, PutObject):
            self.out.route(Loaded(effect.name, effect.token, self.joined(effect.pieces)), self.now)
        elif isinstance(effect, Write) and self.is_full:
            self.out.route(self.disk.fail_now(effect, errno.ENOSPC, 0.5), self.now)
        else:
            self.out.route(self.disk.perform(effect), self.now)
        self.end_turn()

    def run(self):
        self.end_turn()
        while self.pending:
            self.step()

    def ask(self, effect):
        token = self.issue(effect)
        self.run()
        return self.answers[token]

    def wait(self, duration_ns):
        self.now = Now(self.now.mono + duration_ns, 0)
        for alarm in self.out.alarms.pop_due(self.now.mono):
            alarm(self.now)
        self.run()

    def on_disk(self, file=FILE):
        return bytes(self.disk.inode(file).data)

    def joined(self, pieces):
        return b"".join(
            self.on_disk(piece.file)[piece.position :][: piece.length]
            if isinstance(piece, FileSlice)
            else piece
            for piece in ([pieces] if isinstance(pieces, bytes) else pieces)
        )

    def sent(self, *slices):
        return self.joined(self.logs[0][0].sendable(list(slices)))


@pytest.fixture
def directory():
    """A file that has the bytes "ab", and whose buffer has "cd"."""
    directory = Directory()
    directory.append(b"ab")
    directory.wait(AGE_NS)
    directory.append(b"cd")
    return directory


def test_bytes_are_written_when_they_are_old(directory):
    directory.wait(AGE_NS - 1)
    assert directory.on_disk() == b"ab"
    directory.wait(1)
    assert (directory.on_disk(), directory.behind.size_bytes) == (b"abcd", 0)


def test_a_turn_writes_only_a_few_old_buffers():
    directory = Directory()
    for index in range(FILES_A_TURN + 3):
        directory.append(b"a", index)
    directory.wait(AGE_NS)
    assert directory.behind.size_bytes == 3
    directory.wait(0)
    assert directory.behind.size_bytes == 0


@pytest.mark.parametrize(("log_count", "piece_bytes"), [(1, LONE_PIECE_BYTES), (2, PIECE_BYTES)])
def test_a_file_is_written_in_large_pieces(log_count, piece_bytes):
    directory, sizes = Directory(), set()
    for _ in range(26):
        for index in range(log_count):
            directory.append(bytes(piece_bytes // 8), index)
        directory.run()
        sizes.add(len(directory.on_disk()))
    assert sorted(sizes) == [0, piece_bytes, 2 * piece_bytes, 3 * piece_bytes]


def test_all_buffers_keep_to_the_budget_even_if_the_disk_hangs(monkeypatch):
    monkeypatch.setattr(write_behind, "BUDGET_BYTES", 10_000)
    monkeypatch.setattr(write_behind, "HEADROOM_BYTES", 2000)
    directory = Directory()
    for number in range(300):
        assert directory.append(bytes(700), number % 40)
        directory.run()
    assert directory.behind.size_bytes == 7700
    assert [directory.append(bytes(700), index) for index in range(4)] == [True, True, True, False]


@pytest.mark.parametrize(
    "effect",
    [
        Sync(FILE, 0),
        ReadDirect(FILE, 0, 3),
        HashBatches(FILE, 0, 3),
        Write(FILE, 4, [b"e"]),
        Truncate(FILE, 3),
        Rename(FILE, "t-0/aside"),
        Unlink(FILE),
        PutObject("object", [FileSlice(FILE, 0, 3)]),
    ],
)
def test_an_operation_waits_for_the_bytes_that_it_depends_on(directory, effect):
    token = directory.issue(effect)
    assert [(type(write), write.position) for write in directory.pending] == [(Write, 2)]
    directory.step()
    assert (directory.on_disk(), directory.pending) == (b"abcd", [evolve(effect, token=token)])


@pytest.mark.parametrize(
    "effect", [Read(FILE, 0, 9), ReadDirect(FILE, 0, 2), PutObject("object", [FileSlice(FILE, 0, 2)])]
)
def test_some_readers_need_no_write(directory, effect):
    assert isinstance(directory.ask(effect), Loaded)
    assert directory.on_disk() == b"ab"


def test_an_upload_waits_for_all_its_files(directory):
    directory.append(b"xy", 1)
    upload = PutObject("object", [FileSlice(FILE, 1, 3), b"-", FileSlice(OTHER_FILE, 0, 2)])
    assert directory.ask(upload).data == b"bcd-xy"
    assert directory.behind.size_bytes == 0


def test_a_read_does_not_overtake_a_truncation(directory):
    directory.issue(Truncate(FILE, 3))
    assert directory.ask(Read(FILE, 0, 9)).data == b"abc"


def test_a_read_of_a_file_that_has_lost_bytes_is_short(directory):
    directory.disk.perform(Truncate(FILE, 1))
    assert directory.ask(Read(FILE, 0, 4)).data == b"a"


def test_a_slice_of_an_earlier_segment_is_sent_from_its_file(directory):
    directory.disk.perform(Write("t-0/earlier", 0, [b"wxyz"]))
    assert directory.sent(FileSlice("t-0/earlier", 2, 2), FileSlice(FILE, 2, 2)) == b"yzcd"


def test_bytes_that_cannot_be_written_stay_readable_and_fail_the_other_operations(directory):
    directory.is_full = True
    for op, effect in [
        ("sync", Sync(FILE, 0)),
        ("write", Write(FILE, 4, [b"e"])),
        ("truncate", Truncate(FILE, 3)),
        ("read", HashBatches(FILE, 0, 4)),
        ("put", PutObject("object", [FileSlice(FILE, 0, 4)])),
    ]:
        failure = directory.ask(effect)
        assert (failure.op, failure.errno) == (op, errno.ENOSPC)
    assert directory.ask(Read(FILE, 1, 10)).data == directory.ask(ReadDirect(FILE, 1, 3)).data == b"bcd"
    assert directory.sent(FileSlice(FILE, 1, 3)) == b"bcd"
    assert directory.notes == ["operation failed"]
    assert not directory.append(b"e")
    directory.is_full = False
    assert isinstance(directory.ask(Sync(FILE, 0)), Synced)
    assert directory.disk.inode(FILE).synced == b"abcd"


@pytest.mark.parametrize("effect", [Unlink(FILE), Rename(FILE, f"{FILE}.deleted")])
def test_a_segment_whose_bytes_cannot_be_written_can_be_deleted(directory, effect):
    directory.is_full = True
    assert isinstance(directory.ask(effect), Done)
    assert directory.behind.size_bytes == 0


def test_the_answer_for_a_discarded_buffer_does_not_count_for_its_successor(directory):
    directory.issue(Sync(FILE, 0))
    directory.behind.discard(directory.logs[0][0].head.buffer)
    directory.append(b"ef")
    directory.issue(Sync(FILE, 0))
    directory.step()
    assert directory.behind.size_bytes == 2


ACTIONS = ["append", "append", "append", "read", "send", "sync", "step", "step", "age", "fill", "free"]


@settings(max_examples=100)
@given(
    steps=st.lists(st.sampled_from(ACTIONS), min_size=10, max_size=40), rng=st.randoms(use_true_random=True)
)
def test_readers_and_syncs_cover_all_that_was_appended_before_them(steps, rng):
    directory, reads, syncs = Directory(), {}, {}
    directory.append(b"first")
    for step in steps:
        content = directory.contents[0]
        start = rng.randrange(len(content))
        length = rng.randint(1, len(content) - start)
        if step == "append":
            directory.append(rng.randbytes(rng.choice([1, 100, 100_000])))
        elif step == "read":
            reads[directory.issue(Read(FILE, start, length))] = content[start : start + length]
        elif step == "send":
            assert directory.sent(FileSlice(FILE, start, length)) == content[start : start + length]
        elif step == "sync":
            syncs[directory.issue(Sync(FILE, 0))] = content
        elif step == "age":
            directory.wait(AGE_NS)
        elif step != "step":
            directory.is_full = step == "fill"
        elif directory.pending:
            directory.step()
        for token in syncs.keys() & directory.answers.keys():
            if not isinstance(directory.answers[token], Failed):
                assert directory.disk.inode(FILE).synced.startswith(syncs[token])
    directory.is_full = False
    directory.wait(AGE_NS)
    directory.wait(AGE_NS)
    assert {token: directory.answers[token].data for token in reads} == reads
    assert syncs.keys() <= directory.answers.keys()
    assert directory.on_disk() == directory.contents[0]


def test_buffers_that_become_full_together_are_written_over_several_turns():
    directory = Directory()
    writes_by_turn = []
    for data in (bytes(PIECE_BYTES), b"a", b"b", b"c"):
        for index in range(2 * FILES_A_TURN + 1):
            directory.append(data, index)
        directory.end_turn()
        writes_by_turn.append(len(directory.pending))
        directory.run()
    assert writes_by_turn == [0, FILES_A_TURN, FILES_A_TURN, 1]
