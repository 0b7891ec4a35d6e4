"""A single broker whose disk another program has filled: it starts, deletes topics, and keeps its log short."""

from random import Random

import pytest

from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.errors import ErrorCode
from rafka.core.events import Terminated
from rafka.core.log.recovery.segment_scan import PIECE_BYTES
from rafka.core.reserve import BYTES_MIN
from rafka.sim.clients import requests
from tests.core.node.free_space import produce
from tests.core.node.world import World

RECORD_BYTES = 40_000


def delete(world, topic):
    response = world.connect().ask(DeleteTopicsRequest(topic_names=[topic], timeout_ms=1000), 5)
    assert response.responses[0].error_code == 0


def fetch(world, topic):
    result = (
        world.connect().ask(requests.fetch(0, 1000, topic, max_bytes=1000), 12).responses[0].partitions[0]
    )
    return ErrorCode(result.error_code), result.high_watermark


def stop(world):
    world.server.handle(Terminated("SIGTERM"), world.now)
    world.run()
    assert world.stopped == 0


def crashed(loss):
    """Return a broker that has crashed with five records of "orders" and one of "small" only in its journal."""
    world = World(log_journal_bytes="1000000", log_min_free_bytes="0")
    for topic in ("bulk", "orders", "small"):
        world.create(topic)
        assert produce(world, 500_000 if topic == "bulk" else 1, topic).error_code == 0
    stop(world)
    world.boot()
    for topic, size_bytes in [("small", 1), *[("orders", RECORD_BYTES)] * 5]:
        assert produce(world, size_bytes, topic).error_code == 0
    world.disk.crash(Random(0), loss, names=False)
    return world


@pytest.mark.parametrize("has_reserve", [True, False])
def test_a_deleted_topic_frees_its_space_although_a_rename_needs_some(has_reserve):
    world = World()
    world.create("t")
    assert produce(world, 500_000).error_code == 0
    world.disk.limit(0)
    world.disk.volume.foreign_bytes = 0 if has_reserve else BYTES_MIN
    delete(world, "t")
    assert not [name for name in world.disk.files if name.startswith("t-0")]
    world.create("t")
    world.wait(1_100)
    assert produce(world, 100_000).base_offset == 0


@pytest.mark.parametrize("journal_bytes", ["1000000", "0"])
@pytest.mark.parametrize(("loss", "copies_on_write"), [("everything", False), ("nothing", True)])
def test_a_start_without_space_for_the_journal_serves_the_other_logs(loss, copies_on_write, journal_bytes):
    world = crashed(loss)
    world.disk.limit(0, copies_on_write=copies_on_write)
    world.pairs["log.journal.bytes"] = journal_bytes
    world.boot()
    assert (
        fetch(world, "orders")[0] == produce(world, 1, "orders").error_code == ErrorCode.KAFKA_STORAGE_ERROR
    )
    assert (fetch(world, "bulk"), fetch(world, "small")) == ((0, 1), (0, 2))
    world.wait(60_000)
    delete(world, "bulk")
    world.wait(30_000)
    assert fetch(world, "orders") == (0, 6)
    assert produce(world, 1, "orders").base_offset == 6
    assert ("journal" in world.disk.files) == (journal_bytes != "0")


@pytest.mark.parametrize("is_clean", [True, False])
def test_the_journal_outlasts_further_starts_without_space(is_clean):
    world = crashed("everything")
    world.disk.limit(0)
    world.boot()
    assert produce(world, 1, "small").base_offset == 2
    if is_clean:
        stop(world)
    world.disk.crash(Random(0), "everything")
    world.disk.volume = None
    world.boot()
    assert (fetch(world, "orders"), fetch(world, "small")) == ((0, 6), (0, 3))


def test_a_new_topic_gets_no_entries_of_a_journal_that_waits_for_space():
    world = crashed("everything")
    world.disk.limit(0)
    world.boot()
    delete(world, "small")
    world.create("small")
    assert world.node.partitions.find("small", 0).log.leave_journal() is False
    delete(world, "orders")
    delete(world, "bulk")
    world.wait(1_100)
    assert produce(world, 1, "small").base_offset == 0
    world.restart(Random(0))
    assert fetch(world, "small") == (0, 1)


def full_and_copying_on_write():
    world = World()
    world.create("orders")
    assert produce(world, 200_000, "orders").error_code == 0
    world.disk.limit(0, copies_on_write=True)
    return world


def test_the_reserve_suffices_to_rewrite_a_larger_log():
    world = full_and_copying_on_write()
    world.boot()
    assert fetch(world, "orders") == (0, 1)


def test_a_log_that_cannot_be_rewritten_returns_once_there_is_space():
    world = full_and_copying_on_write()
    world.disk.volume.foreign_bytes = BYTES_MIN - PIECE_BYTES // 2
    world.boot()
    assert fetch(world, "orders")[0] == ErrorCode.KAFKA_STORAGE_ERROR
    world.disk.volume.total_bytes += 500_000
    world.wait(30_000)
    assert fetch(world, "orders") == (0, 1)


def test_a_disk_that_stays_full_adds_few_lines_to_the_log():
    world = World(log_journal_bytes="1000000", log_min_free_bytes="0")
    world.create("t")
    produce(world, 1)
    world.disk.limit(0)
    world.disk.volume.foreign_bytes = 20_000
    world.notes.clear()
    for _ in range(300):
        assert produce(world, 20_000).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        world.wait(1_001)
    assert 1 <= world.notes.count(("error", "log failed")) <= 7
    stop(world)
    world.disk.fill()
    world.boot()
    world.wait(300_000)
    assert 1 <= world.notes.count(("warning", "journal failed")) <= 7
