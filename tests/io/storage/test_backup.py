"""A restored data directory is recognised, and a consumer that has read beyond its end misses no new record."""

import os
import shutil
from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition

from rafka.core.node.quorum.restored_copy import RESTORED
from rafka.io.storage import backup as stamps
from rafka.io.storage.datadir import LOCK, META, DataDirError, open_data_dir
from tests.cli.command import in_process
from tests.cli.process import running, until
from tests.io.brokers import Sender


def write(data, count):
    with running(data) as broker:
        assert Sender(broker.bootstrap).send("t", count) == [""] * count
        assert broker.stop() == 0
    return "leader epochs raised" in broker.err


@pytest.mark.sampled("loss")
@pytest.mark.parametrize("loss", ["directory", "partition", "repair"])
def test_a_consumer_ahead_of_a_shortened_log_reads_all_new_records(tmp_path, loss):
    data, backup, segment = tmp_path / "data", tmp_path / "backup", f"t-0/{0:020d}.log"
    assert not write(data, 5)
    shutil.copytree(data, backup)
    assert not write(data, 5)
    if loss == "repair":
        os.truncate(data / segment, (backup / segment).stat().st_size + 10)
        repaired = in_process("log", "repair", data / "t-0", "--cut", "--keep-in", tmp_path / "kept")
        assert repaired.returncode == 0, repaired.stderr
    else:
        part = "t-0" if loss == "partition" else ""
        shutil.rmtree(data / part)
        shutil.copytree(backup / part, data / part)
    assert write(data, 10)
    with running(data) as broker:
        consumer = Consumer(
            {"bootstrap.servers": broker.bootstrap, "group.id": "g", "enable.auto.commit": False}
        )
        try:
            consumer.assign([TopicPartition("t", 0, 10, leader_epoch=0)])
            (first,) = until(lambda: consumer.consume(1, 0.1), "a record arrives")
            assert (first.error(), first.offset()) == (None, 5)
        finally:
            consumer.close()


def is_taken_for_a_copy(data):
    directory = open_data_dir(str(data), None)
    directory.mark_if_copied()
    directory.close()
    return (data / RESTORED).exists()


def change_status(data):
    """Do to the files what `chown -R` does, at a later tick of the file system's clock."""
    before = (data / META).stat().st_ctime_ns

    def has_changed():
        for file in data.iterdir():
            os.chown(file, -1, os.getegid())
        return (data / META).stat().st_ctime_ns != before

    until(has_changed, "the clock ticks")


def test_a_change_of_owner_and_a_renamed_directory_are_no_copies(tmp_path):
    data = tmp_path / "data"
    assert not is_taken_for_a_copy(data)
    change_status(data)
    has_birth_times = stamps._birth_of(str(data / stamps.STARTED)) is not None
    assert is_taken_for_a_copy(data.rename(tmp_path / "moved")) != has_birth_times


@pytest.mark.parametrize("has_birth_times", [True, False])
@pytest.mark.parametrize("how", ["into an empty directory", "over the old files", "without the lock file"])
def test_a_copy_is_recognised_by_its_lock_file(tmp_path, monkeypatch, how, has_birth_times):
    if not has_birth_times:
        monkeypatch.setattr(stamps, "STATX_BTIME", 0)
    data, backup = tmp_path / "data", tmp_path / "backup"
    assert not is_taken_for_a_copy(data)
    shutil.copytree(data, backup)
    assert not is_taken_for_a_copy(data)
    change_status(data)
    if how != "over the old files":
        shutil.rmtree(data)
    if how == "without the lock file":
        (backup / LOCK).unlink()
    shutil.copytree(backup, data, dirs_exist_ok=True)
    assert is_taken_for_a_copy(data) == (how != "without the lock file")


def test_a_power_loss_after_a_start_with_a_journal_makes_no_copy(tmp_path, monkeypatch):
    data = tmp_path / "data"
    assert not is_taken_for_a_copy(data)
    synced, fsync = [(data / LOCK).read_bytes()], os.fsync

    def remember(fd):
        if os.path.samestat(os.fstat(fd), (data / LOCK).stat()):
            synced.append(os.pread(fd, stamps.STAMP_BYTES, 0))
        fsync(fd)

    monkeypatch.setattr(os, "fsync", remember)
    with closing(open_data_dir(str(data), None)) as directory:
        directory.allow_journal()
        (data / "journal").mkdir()
        (data / "journal" / "frames").write_bytes(b"keep the version")
        (data / LOCK).write_bytes(synced[-1])
    assert not is_taken_for_a_copy(data)


def test_the_journal_of_a_crash_is_not_replayed_into_a_backup_that_was_copied_over_it(tmp_path):
    data, backup = tmp_path / "data", tmp_path / "backup"
    assert not is_taken_for_a_copy(data)
    shutil.copytree(data, backup)
    with closing(open_data_dir(str(data), None)) as directory:
        directory.allow_journal()
        (data / "journal").mkdir()
        (data / "journal" / ("0" * 16)).write_bytes(b"frames")
    open_data_dir(str(data), None).close()
    shutil.copytree(backup, data, dirs_exist_ok=True)
    with pytest.raises(DataDirError, match="move journal/ away"):
        open_data_dir(str(data), None)
    (data / "journal").rename(tmp_path / "journal")
    open_data_dir(str(data), None).close()
