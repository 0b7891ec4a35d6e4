"""The rules by which a trace of system calls becomes the states after a power cut."""

from pathlib import Path
from random import Random

from tests.power_cut.file_system import SECTOR_BYTES, state_after_cut
from tests.power_cut.system_calls import TracedHistory, calls_in


def quoted(text):
    return '"' + "".join(f"\\x{byte:02x}" for byte in text.encode()) + '"'


def trees_after(tmp_path, lines):
    """Return the different trees that many cuts after the last line leave. Each is a tuple of names and contents."""
    (tmp_path / "trace").write_text("\n".join(lines))
    history = TracedHistory(Path("/data"), calls_in(tmp_path / "trace"))
    states = (
        state_after_cut(history.root, history.changes, len(lines), 0.5, Random(seed)) for seed in range(300)
    )
    return {tuple(state.tree().items()) for state in states}


CREATE = [
    "1 clone(child_stack=0x1000, flags=CLONE_VM|CLONE_FILES|CLONE_THREAD) = 2",
    f"1 openat(AT_FDCWD, {quoted('/data')}, O_RDONLY|O_DIRECTORY) = 3",
    f"1 openat(AT_FDCWD, {quoted('/data/a')}, O_RDWR|O_CREAT, 0644) = 4",
]
SYNC_NAMES = "1 fsync(3) = 0"
WRITE = f"1 pwrite64(4, {quoted('x')}, 1, 0) = 1"


def test_a_synced_file_may_vanish_until_its_directory_is_synced(tmp_path):
    lines = [*CREATE, WRITE, "1 fdatasync(4) = 0"]
    assert trees_after(tmp_path, lines) == {(), (("a", b"x"),)}
    assert trees_after(tmp_path, [*lines, SYNC_NAMES]) == {(("a", b"x"),)}


def test_a_sync_covers_nothing_if_it_has_failed_or_began_before_the_write(tmp_path):
    unsynced = {(("a", b""),), (("a", b"\0"),), (("a", b"x"),)}
    failed = [WRITE, "1 fdatasync(4) = -1 EIO (Input/output error)"]
    overtaken = ["2 fdatasync(4 <unfinished ...>", WRITE, "2 <... fdatasync resumed>) = 0"]
    assert trees_after(tmp_path, [*CREATE, SYNC_NAMES, *failed]) == unsynced
    assert trees_after(tmp_path, [*CREATE, SYNC_NAMES, *overtaken]) == unsynced
    assert trees_after(tmp_path, [*CREATE, SYNC_NAMES, WRITE, "2 fdatasync(4) = 0"]) == {(("a", b"x"),)}


def test_a_later_sector_may_survive_without_an_earlier_one(tmp_path):
    write = f"1 pwrite64(4, {quoted('x' * (SECTOR_BYTES + 1))}, {SECTOR_BYTES + 1}, 0) = {SECTOR_BYTES + 1}"
    assert (("a", bytes(SECTOR_BYTES) + b"x"),) in trees_after(tmp_path, [*CREATE, SYNC_NAMES, write])


def test_an_unsynced_rename_leaves_the_old_name_or_the_new(tmp_path):
    rename = f"1 rename({quoted('/data/a')}, {quoted('/data/b')}) = 0"
    assert trees_after(tmp_path, [*CREATE, SYNC_NAMES, rename]) == {(("a", b""),), (("b", b""),)}


def test_a_write_with_o_dsync_makes_only_its_own_bytes_durable(tmp_path):
    synchronous = [
        f"1 openat(AT_FDCWD, {quoted('/data/a')}, O_WRONLY|O_DSYNC|O_DIRECT) = 5",
        f"1 pwrite64(5, {quoted('y')}, 1, 1) = 1",
    ]
    trees = trees_after(tmp_path, [*CREATE, SYNC_NAMES, WRITE, *synchronous])
    assert trees == {(("a", b"xy"),), (("a", b"\0y"),)}
