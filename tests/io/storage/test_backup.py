"""A consumer that has read beyond the end of a restored or repaired log goes back and misses no new record."""

import os
import shutil

import pytest
from confluent_kafka import Consumer, TopicPartition

from tests.cli.command import in_process
from tests.cli.process import running, until
from tests.io.brokers import Sender


def write(data, count):
    with running(data) as broker:
        assert Sender(broker.bootstrap).send("t", count) == [""] * count
        assert broker.stop() == 0
    return "leader epochs raised" in broker.err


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
