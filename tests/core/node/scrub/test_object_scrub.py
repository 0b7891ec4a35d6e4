"""The scrub of the object store: what it costs, what it reports, and what it repairs."""

import pytest

from rafka.client.reports.storage.description import StorageReport
from rafka.core.api.describe_storage_request import DescribeStorageRequest
from rafka.core.effects import DeleteObjects, GetObject
from rafka.core.events import Failed
from rafka.core.log.formats.txn_index import AbortIndex, merged_entries
from rafka.core.log.roll import roll_now
from rafka.core.node.services import services_of
from rafka.core.store.failures import StoreFailure
from tests.core.node.tiering.tiered import VALUES, Tiered

INTERVAL_MS = 20_000
KEEPS_FILES = {"local_retention_bytes": "-1", "local_retention_ms": "-1"}


class ScrubbedStore(Tiered):
    """A broker whose topic gets two objects of two chunks each. Its first pass begins after two intervals."""

    def __init__(self, topic=None, percent=100):
        self.gets = []
        super().__init__(
            topic,
            remote_log_scrub_interval_ms=str(INTERVAL_MS),
            remote_log_scrub_percent=str(percent),
            remote_log_manager_task_interval_ms="250",
            log_retention_check_interval_ms="250",
        )

    def perform(self, effect):
        if isinstance(effect, GetObject) and not effect.name.startswith("owners/"):
            self.gets.append(effect)
        super().perform(effect)

    @property
    def scrubber(self):
        return services_of(self.node.context)["scrub"].scrubbers[1]

    def first_object(self):
        return self.log.remote.extents.at(0).object_id.name

    def spoil(self, position):
        content = bytearray(self.store.objects[self.first_object()])
        content[position] ^= 1
        self.store.objects[self.first_object()] = bytes(content)

    def until_a_pass_ends(self):
        self.notes.clear()
        self.gets.clear()
        for _ in range(3 * INTERVAL_MS // 1_000):
            self.wait(1_000)
            if any(name == "scrub finished" for _, name in self.notes):
                return
        raise AssertionError("no pass has ended")

    def health(self):
        return StorageReport({1: self.connect().ask(DescribeStorageRequest(only_tiered=True))}).problems()


def filled(topic=None, percent=100):
    world = ScrubbedStore(topic, percent).fill()
    world.wait(1_000)
    assert len(world.log.remote.extents) == 2
    return world


def test_a_sample_costs_two_requests_for_each_object_and_moves_on():
    world = filled(percent=1)
    chunks = set()
    for _ in range(2):
        world.until_a_pass_ends()
        assert len(world.gets) == 4
        chunks |= {(get.name, get.position) for get in world.gets[1::2]}
    assert len(chunks) == 4
    assert world.scrubber.checked_bytes == world.log.remote.extents.size_bytes
    assert world.service.cache.size_bytes == 0
    assert not world.health()


@pytest.mark.parametrize("fault", ["first chunk", "second chunk", "index", "missing"])
def test_an_object_without_a_copy_is_named_until_it_is_restored(fault):
    world = filled()
    name = world.first_object()
    sound = world.store.objects[name]
    if fault == "missing":
        world.perform(DeleteObjects([name]))
    else:
        world.spoil({"first chunk": 70, "second chunk": 200, "index": -1}[fault])
    world.until_a_pass_ends()
    state = "missing" if fault == "missing" else "damaged"
    assert ("error", f"object {state}") in world.notes
    (line,) = world.health()
    assert f"offsets 0 to 3 is {state}" in line
    assert name in line
    assert world.scrubber.target.count_damaged() == 1

    world.store.plant(name, sound)
    world.wait(INTERVAL_MS + 5_000)
    assert not world.health()
    assert world.scrubber.target.count_damaged() == 0


def test_a_restart_does_not_forget_a_damaged_object():
    world = filled()
    world.spoil(200)
    world.until_a_pass_ends()
    world.pairs["remote.log.scrub.interval.ms"] = str(1_000 * INTERVAL_MS)
    world.restart()
    world.wait(63_000)
    assert "offsets 0 to 3 is damaged" in world.health()[0]


@pytest.mark.parametrize("has_other_segments", [False, True])
def test_an_object_is_uploaded_again_from_the_local_log(has_other_segments):
    world = ScrubbedStore(KEEPS_FILES)
    if has_other_segments:
        # As after a change of leader, one object has the records of two local segments.
        world.write(0)
        world.write(1)
        roll_now(world.log)
        world.wait(1_000)
        for offset in range(2, len(VALUES)):
            world.write(offset)
        world.wait(1_000)
        extents = world.log.remote.extents
        first, second = extents.at(0), extents.at(1)
        archiver = world.log.remote
        shard_extents = world.service.collector.shard.lists[world.id, 0].extents
        for listed in (archiver.extents, shard_extents):
            listed.pop(first.end_offset)
            listed.pop(second.end_offset)
            listed.put(second._replace(start_offset=0))
    else:
        world.fill().wait(1_000)
    before = world.log.remote.extents.at(0)
    world.spoil(70)
    world.until_a_pass_ends()
    world.wait(1_000)
    after = world.log.remote.extents.at(0)
    assert ("info", "object replaced") in world.notes
    assert (after.start_offset, after.end_offset) == (before.start_offset, before.end_offset)
    assert before.object_id.name not in world.store.objects
    assert (world.scrubber.found_count, world.scrubber.target.count_damaged()) == (1, 0)

    world.alter(local_retention_bytes="1")
    world.wait(1_000)
    assert world.log.log_start_offset >= after.end_offset
    assert world.read() == VALUES


def test_a_store_that_fails_is_not_taken_for_damage():
    world = filled()
    perform = world.perform

    def refuse_gets(effect):
        if isinstance(effect, GetObject) and not effect.name.startswith("owners/"):
            world.server.handle(
                Failed(effect.name, effect.token, "get", StoreFailure.DENIED, "denied"), world.now
            )
        else:
            perform(effect)

    world.perform = refuse_gets
    world.wait(2 * INTERVAL_MS)
    world.until_a_pass_ends()
    assert ("warning", "scrub finished") in world.notes
    assert (world.scrubber.found_count, world.health()) == (0, [])


def test_joined_excerpts_name_each_aborted_transaction_once():
    index = AbortIndex()
    index.add(1, 0, 3, 2)
    index.add(2, 2, 7, 8)
    index.add(3, 8, 9, 10)
    assert merged_entries(index.reaching(0, 5), index.reaching(5, 10)) == index.reaching(0, 10) == index.data
