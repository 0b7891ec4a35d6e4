"""A whole broker whose disk is full or failing, whose descriptors run out, or whose clients vanish.

In each case acknowledged records survive in order, unaffected clients are served, the affected client gets a clear
error, and a restart on a sound disk restores full service.
"""

import struct
from contextlib import closing

import pytest
from confluent_kafka import TopicPartition

from tests.clients.support import consumer_of, read, until
from tests.io.brokers import Ballast, Broker, Sender, api_versions, asks, frame, reset
from tests.io.support import KIB, REAL


@pytest.fixture(params=REAL)
def driver(request):
    return request.param


def held(broker, sender, topic):
    """Assert that all that was acknowledged is in the topic, in order, before anything else."""
    wanted = sender.acknowledged[topic]
    found = [message.value() for message in read(broker.address, topic, len(wanted))]
    assert found == wanted


@pytest.mark.sampled("driver")
def test_a_full_disk_refuses_writes_serves_reads_and_is_used_again_once_there_is_room(driver, tmp_path):
    ballast = Ballast(tmp_path / "small")
    print("the full disk is", ballast.how)
    try:
        with Broker(tmp_path, driver, data=ballast.directory / "data", prefix=ballast.prefix) as broker:
            sender = Sender(broker.address)
            assert sender.send("orders", 20) == [""] * 20
            ballast.fill(broker)
            errors = {error for _ in range(3) for error in sender.send("orders", 1, 20 * KIB)}
            assert errors == {"KAFKA_STORAGE_ERROR"}
            held(broker, sender, "orders")
            ballast.empty(broker)
            until(lambda: sender.send("orders", 1, 20 * KIB) == [""], "it is used again")
            assert sender.send("orders", 20) == [""] * 20
            held(broker, sender, "orders")
            assert "log failed" in broker.log_output
            assert "No space left on device" in broker.log_output
        if not ballast.prefix:  # a namespace of its own, and the disk in it, has ended with the broker
            with Broker(tmp_path, driver, data=ballast.directory / "data") as broker:
                held(broker, sender, "orders")
    finally:
        ballast.close()


def test_a_partition_whose_disk_fails_refuses_writes_for_good_and_the_others_go_on(driver, tmp_path):
    with Broker(tmp_path, driver) as broker:
        sender = Sender(broker.address)
        for topic in ("unwritable", "unsynced", "sound"):
            assert sender.send(topic, 20) == [""] * 20
        broker.break_disk("write 5 /unwritable-0/", "sync 5 /unsynced-0/")
        assert sender.send("unwritable") == ["KAFKA_STORAGE_ERROR"]
        assert sender.send("unsynced", 1, 100 * KIB) == ["KAFKA_STORAGE_ERROR"]  # too large for the journal
        broker.mend_disk()
        for topic in ("unwritable", "unsynced"):
            assert sender.send(topic) == ["KAFKA_STORAGE_ERROR"]  # nothing is known about the file any more
            held(broker, sender, topic)
        assert sender.send("sound", 20) == [""] * 20
        assert broker.log_output.count("log failed") == 2
        assert broker.log_output.count("Input/output error") == 2
    with Broker(tmp_path, driver) as broker:
        again = Sender(broker.address)
        for topic in ("unwritable", "unsynced", "sound"):
            held(broker, sender, topic)
            assert again.send(topic, 5) == [""] * 5


@pytest.mark.sampled("op")
@pytest.mark.parametrize("op", ["write", "sync"])
def test_logs_sync_themselves_while_the_journal_fails(driver, tmp_path, op):
    with Broker(tmp_path, driver) as broker:
        sender = Sender(broker.address)
        assert sender.send("orders", 20) == [""] * 20
        broker.break_disk(f"{op} 5 /journal/")

        def has_failed():
            assert sender.send("orders") == [""]
            return "journal failed" in broker.log_output

        until(has_failed, "the journal is used")
        assert sender.send("orders", 20) == [""] * 20
        held(broker, sender, "orders")
        assert "log failed" not in broker.log_output


def test_an_unreadable_partition_affects_only_its_readers(driver, tmp_path):
    with Broker(tmp_path, driver) as broker:
        sender = Sender(broker.address)
        assert sender.send("bad", 50, 2 * KIB) + sender.send("good", 50, 2 * KIB) == [""] * 100
        broker.break_disk("send 5 /bad-0/", "read 5 /bad-0/")
        with closing(consumer_of(broker.address, "reader")) as consumer:
            consumer.assign([TopicPartition("bad", 0, 0)])

            def has_failed_twice():
                assert consumer.consume(1, 0.1) == []
                return broker.log_output.count("Input/output error") > 1

            until(has_failed_twice, "the reader has tried again")
        held(broker, sender, "good")
        assert sender.send("good", 20) == [""] * 20
        broker.mend_disk()
        held(broker, sender, "bad")


def test_without_descriptors_new_clients_are_refused_and_connected_ones_served(driver, tmp_path):
    limit = 64
    with Broker(tmp_path, driver, descriptors=limit) as broker:
        sender = Sender(broker.address)
        assert sender.send("orders", 10) == [""] * 10
        friend = broker.connect()
        assert asks(friend)
        crowd = []
        for _ in range(2 * limit):
            crowd.append(broker.connect())
        until(lambda: "accepting paused" in broker.log_output, "descriptors run out")
        assert asks(friend, 2)
        assert sender.send("orders", 10) == [""] * 10
        assert sender.send("another", 10) == [""] * 10, "files have descriptors of their own"
        for stranger in crowd:
            stranger.close()

        def comes_in():
            with broker.connect() as newcomer:
                return asks(newcomer)

        until(comes_in, "newcomers are served again")
        assert sender.send("other", 10) == [""] * 10
        friend.close()
        held(broker, sender, "orders")
        assert broker.log_output.count("accepting paused") == 1, "one line for a whole shortage"


def test_clients_that_vanish_at_any_point_do_not_affect_others(driver, tmp_path):
    with Broker(tmp_path, driver) as broker:
        sender = Sender(broker.address)
        assert sender.send("orders", 10) == [""] * 10
        friend = broker.connect()
        for cut in range(1, 40):
            for ask in (1, 20):  # in the middle of a request, and with answers on their way
                vanishing = broker.connect()
                vanishing.sendall(api_versions(1) * ask)
                vanishing.sendall(api_versions(1)[:cut])
                if cut % 3 == 0:
                    frame(vanishing)
                reset(vanishing)
            assert asks(friend, cut)
        friend.sendall(struct.pack(">i", 100))
        reset(friend)
        assert sender.send("orders", 10) == [""] * 10
        held(broker, sender, "orders")
        assert "error" not in broker.log_output
