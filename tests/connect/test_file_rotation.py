"""A followed log, whichever way it is rotated, and whenever the source looks."""

import bz2
import gzip
import hashlib
import lzma
import os
import shutil
from itertools import count
from random import Random

import pytest

from rafka.connect import ConnectorContext
from rafka.connect.connectors.files import folder
from rafka.connect.connectors.files.reader import FileSourceSettings
from rafka.connect.connectors.files.source import FileSource
from rafka.connect.testing import SourceHarness


class Log:
    """Writes numbered lines to app.log. Its clock is a counter, so that no two changes have one time."""

    def __init__(self, home):
        self.path, self.lines, self._ticks = home / "app.log", [], count(1)
        self.write(0)

    def touch(self, path):
        os.utime(path, (time := next(self._ticks), time))

    def write(self, lines, width=40, to=None):
        new = [b"%*d" % (width, len(self.lines) + index) for index in range(lines)]
        with (to or self.path).open("ab") as file:
            file.writelines(line + b"\n" for line in new)
        self.touch(to or self.path)
        self.lines += new

    def numbered(self, number, suffix=""):
        return self.path.with_name(f"app.log.{number}{suffix}")

    def rotate(self, way):
        """Yield after each step, as logrotate takes them."""
        for number in range(len(list(self.path.parent.iterdir())), 0, -1):
            for suffix in ("", ".gz"):
                if self.numbered(number, suffix).exists():
                    self.numbered(number, suffix).rename(self.numbered(number + 1, suffix))
                    yield
        newest = self.numbered(1)
        if way.startswith("copy"):
            shutil.copyfile(self.path, newest)
            self.touch(newest)
            yield
            os.truncate(self.path, 0)
        else:
            self.path.rename(newest)
            yield
        self.write(0)
        yield
        if way.endswith("packed"):
            self.numbered(1, ".gz").write_bytes(gzip.compress(newest.read_bytes()))
            shutil.copystat(newest, self.numbered(1, ".gz"))
            yield
            newest.unlink()


class Reader:
    """Polls a source step by step, and commits each batch."""

    def __init__(self, path, positions=()):
        self.path, self.positions, self.lines, self.log, self.gaps = path, dict(positions), [], [], []
        self.source = None

    def poll(self):
        if self.source is None:
            context = ConnectorContext(
                "p", log=self.log.append, on_gap=lambda: self.gaps.append(self.log[-1])
            )
            self.source = FileSource(FileSourceSettings(path=self.path, follow=True), context)
            self.source.open(self.positions)
        if batch := self.source.poll(0):
            self.lines += [one.value for one in batch.records]
            self.positions = {name: one for name, one in (self.positions | batch.positions).items() if one}
        return batch

    def catch_up(self):
        idle = 0
        while idle < 12:
            idle = 0 if self.poll() else idle + 1
        return self.lines

    def stop(self):
        if self.source is not None:
            self.source.close()
        self.source = None


@pytest.fixture
def log(tmp_path, monkeypatch):
    monkeypatch.setattr("rafka.connect.connectors.files.source.BATCH_RECORDS", 7)
    return Log(tmp_path)


@pytest.fixture
def reader(log):
    reader = Reader(log.path)
    yield reader
    reader.stop()


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.parametrize("way", ["rename", "rename, packed", "copy", "copy, packed"])
@pytest.mark.parametrize("pattern", ["app.log", "app.log*"])
def test_every_line_arrives_once_and_in_order(log, reader, pattern, way, seed):
    rng, reader.path = Random(seed), log.path.with_name(pattern)
    reader.poll()

    def meanwhile():
        for _ in range(rng.choice([0, 0, 0, 1, 2, 6])):
            reader.poll()
        if rng.random() < 0.1:
            reader.stop()

    for _ in range(8):
        for _ in range(rng.randrange(3)):
            log.write(rng.choice([1, 5, 40]))
            meanwhile()
        for _ in log.rotate(way):
            meanwhile()
    log.write(3)
    assert (reader.catch_up(), reader.gaps) == (log.lines, [])


def test_a_writer_may_go_on_in_the_renamed_file(log, reader):
    log.write(2)
    reader.catch_up()
    list(log.rotate("rename"))
    reader.catch_up()
    log.write(2, to=log.numbered(1))
    assert (reader.catch_up(), reader.gaps) == (log.lines, [])


def test_the_end_of_a_deleted_file_is_read(log, reader, monkeypatch):
    monkeypatch.setattr(folder, "LINGER_S", 0)
    log.write(2)
    reader.catch_up()
    log.write(20)
    log.path.unlink()
    log.write(2)
    assert (reader.catch_up(), reader.gaps) == (log.lines, [])
    assert list(reader.positions) == ["app.log"]


def test_a_file_that_was_replaced_during_a_stop_is_reported(log, reader):
    log.write(2)
    reader.catch_up()
    reader.stop()
    log.path.unlink()
    log.write(2)
    assert reader.catch_up() == log.lines
    assert reader.gaps == [
        "app.log was replaced, and is read from its beginning; if the old file had more than 82 bytes, the rest is lost"
    ]


def test_a_half_read_file_that_is_gone_is_reported(log, reader):
    log.write(20)
    reader.poll()
    reader.stop()
    log.path.unlink()
    reader.catch_up()
    assert reader.gaps == ["app.log is gone, and 820 bytes of it were not all read"]


def test_a_copy_that_lacks_the_last_lines_is_not_read_again(log, reader):
    log.write(50)
    shutil.copyfile(log.path, log.numbered(1))
    log.touch(log.numbered(1))
    log.write(2)
    reader.catch_up()
    os.truncate(log.path, 0)
    log.write(2)
    assert reader.catch_up() == log.lines


def test_files_that_only_look_rotated_are_left_alone(log, reader):
    log.numbered(1).write_text("older\n")
    os.utime(log.numbered(1), (0, 0))
    log.write(2)
    reader.catch_up()
    log.path.with_name("app-2026.log").write_text("another\n")
    os.truncate(log.path, 0)
    log.write(1)
    assert reader.catch_up() == log.lines


@pytest.mark.parametrize("way", ["rename", "rename, packed", "copy"])
@pytest.mark.parametrize("pattern", ["app.log", "app.log*"])
def test_a_position_of_the_released_versions_follows_its_file(log, reader, pattern, way):
    log.write(1)
    list(log.rotate("rename"))
    log.write(1)
    reader.path = log.path.with_name(pattern)
    for path in log.path.parent.glob(pattern):
        digest = hashlib.sha256(path.read_bytes() * 2).hexdigest()[:16]
        place = {"start": 41, "records": 0, "seen": 41, "header_lines": 0, "lines": 1, "layout": None}
        reader.positions[path.name] = place | {"digest": digest}
    for _ in range(2):
        log.write(1)
        list(log.rotate(way))
    assert (reader.catch_up(), reader.gaps) == (log.lines[2:], [])


def test_a_writer_may_go_on_in_a_file_that_has_left_the_folder(log, reader, monkeypatch):
    monkeypatch.setattr(folder, "LINGER_S", 3600)
    log.write(2)
    reader.catch_up()
    (old := log.path.with_name("old")).mkdir()
    log.path.rename(old / "app.log.1")
    log.write(0)
    reader.catch_up()
    log.write(2, to=old / "app.log.1")
    log.write(2)
    assert (reader.catch_up(), reader.gaps) == (log.lines, [])
    monkeypatch.setattr(folder, "LINGER_S", 0)
    reader.catch_up()
    assert list(reader.positions) == ["app.log"]


@pytest.mark.parametrize("linger_s", [0, 3600])
def test_a_file_that_comes_back_is_not_read_again(log, reader, monkeypatch, linger_s):
    monkeypatch.setattr(folder, "LINGER_S", linger_s)
    log.write(2)
    reader.catch_up()
    (away := log.path.with_name("away")).mkdir()
    log.path.rename(away / "app.log")
    reader.catch_up()
    (away / "app.log").rename(log.path)
    reader.catch_up()
    log.write(1)
    assert (reader.catch_up(), reader.gaps, list(reader.positions)) == (log.lines, [], ["app.log"])


def test_the_zeros_of_a_writer_that_keeps_its_place_are_skipped(log, reader):
    for _ in range(3):
        log.write(200)
        reader.catch_up()
        size = log.path.stat().st_size
        list(log.rotate("copy"))
        os.truncate(log.path, size)
        log.touch(log.path)
        reader.catch_up()
    log.write(1)
    assert (reader.catch_up(), reader.gaps) == (log.lines, [])


@pytest.mark.parametrize(("suffix", "module"), [(".gz", gzip), (".bz2", bz2), (".xz", lzma)])
def test_a_new_log_may_begin_like_the_packed_one(log, reader, suffix, module):
    log.path.write_text("started\n")
    log.touch(log.path)
    reader.catch_up()
    log.numbered(1, suffix).write_bytes(module.compress(b"started\nold\n"))
    (new := log.path.with_name("new")).write_text("started\nnew\n")
    new.rename(log.path)
    assert (reader.catch_up(), reader.gaps) == ([b"started", b"old", b"started", b"new"], [])


def test_rotations_may_get_an_extension(log, reader):
    log.write(2)
    reader.catch_up()
    for number in (2, 1):
        log.write(2)
        log.path.rename(log.numbered(number, ".old"))
    log.write(2)
    assert (reader.catch_up(), reader.gaps) == (log.lines, [])


@pytest.mark.parametrize("pattern", ["app.log", "app.log*"])
def test_a_link_to_the_newest_file_repeats_nothing(log, reader, pattern):
    reader.path = log.path.with_name(pattern)
    for day in (20260501, 20260502, 20260503):
        log.write(2, to=log.numbered(day))
        log.path.unlink()
        log.path.symlink_to(log.numbered(day).name)
        reader.catch_up()
        log.write(1)
    assert (reader.catch_up(), reader.gaps) == (log.lines, [])


def test_old_rotations_are_read_first_and_in_their_format(log, reader):
    for number, name in enumerate(["a.csv.10", "a.csv.2", "a.csv"]):
        (path := log.path.with_name(name)).write_text(f"id\n{number}\n")
        log.touch(path)
    reader.path = log.path.with_name("a.csv*")
    assert reader.catch_up() == [b'{"id":"%d"}' % number for number in range(3)]


@pytest.fixture
def inbox(tmp_path, reader):
    reader.path = tmp_path / "inbox"
    reader.catch_up()  # before the folder is there
    reader.path.mkdir()
    return reader.path


def test_a_file_with_a_reused_inode_and_the_same_first_line_is_new(inbox, reader):
    (inbox / "a.log").write_text("started\n")
    reader.catch_up()
    reader.stop()
    (inbox / "a.log").rename(inbox / "b.log").write_text("started\nb\n")
    assert reader.catch_up() == [b"started", b"started", b"b"]


@pytest.mark.parametrize("is_stopped", [False, True])
def test_an_inbox_may_get_the_same_file_again(inbox, log, reader, is_stopped):
    for _ in range(3):
        (inbox / "a.log").write_text("same\n")
        log.touch(inbox / "a.log")
        reader.catch_up()
        if is_stopped:
            reader.stop()
        (inbox / "a.log").unlink()
        reader.catch_up()
    assert (reader.lines, reader.gaps) == ([b"same"] * 3, [])


def test_the_marks_of_deleted_files_expire(inbox, reader, monkeypatch):
    (inbox / "a.log").write_text("a\n")
    reader.catch_up()
    reader.stop()
    (inbox / "a.log").unlink()
    reader.catch_up()
    assert list(reader.positions) == ["a.log"]
    monkeypatch.setattr(folder, "MISSING_S", -1)
    reader.catch_up()
    assert reader.positions == {}


def test_a_file_is_read_when_its_upload_has_ended(inbox, reader):
    (inbox / "a.csv.part").write_text("id\n1\n")
    (inbox / "loop").symlink_to("loop")
    assert reader.catch_up() == []
    (inbox / "a.csv.part").rename(inbox / "a.csv")
    assert reader.catch_up() == [b'{"id":"1"}']


def test_unfinished_files_are_named_in_the_log_and_read_on_request(inbox):
    (inbox / "a.txt").write_text("1\n")
    (inbox / "export.tmp").write_text("2\n")
    settings = {"path": str(inbox), "format": "lines"}
    skipping = SourceHarness(FileSource, settings)
    assert [record.value for record in skipping.read()] == [b"1"]
    assert any("export.tmp" in line and "read_unfinished" in line for line in skipping.log)
    reading = SourceHarness(FileSource, settings | {"read_unfinished": True})
    assert [record.value for record in reading.read()] == [b"1", b"2"]


def test_a_packed_file_with_other_content_is_no_copy(inbox, reader):
    (inbox / "a.log").write_text("a\n")
    (inbox / "a.log.gz").write_bytes(gzip.compress(b"b\n"))
    assert reader.catch_up() == [b"a", b"b"]
