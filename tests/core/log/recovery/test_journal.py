"""The write-ahead journal of a whole node, over a disk in memory that loses what was not synced."""

from itertools import count
from random import Random

import pytest

from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.effects import Sync
from rafka.core.events import Terminated
from rafka.core.record.builder import build_batch
from tests.core.node.world import World


class PowerLoss(Exception):
    pass


class Watched(World):
    """left: the effects until the power fails; negative: it does not."""

    left = -1

    def __init__(self):
        self.synced = []
        super().__init__(log_journal_bytes="1000000")

    def perform(self, effect):
        self.left -= 1
        if self.left == 0:
            raise PowerLoss
        if isinstance(effect, Sync):
            self.synced.append(effect.file)
        super().perform(effect)

    def produce(self, value, partitions=1):
        batch = build_batch([value], timestamp=self.now.wall)
        data = [PartitionProduceData(index=index, records=batch) for index in range(partitions)]
        topic = TopicProduceData(name="t", partition_data=data)
        response = self.connect().ask(ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[topic]), 9)
        assert not any(one.error_code for one in response.responses[0].partition_responses)

    def ends(self):
        return [one.log.log_end_offset for one in self.node.partitions.by_name("t").values()]


def journalled(partitions):
    world = Watched()
    world.create("t", partitions)
    world.produce(b"first", partitions)
    world.synced.clear()
    world.produce(b"second", partitions)
    return world


def test_one_sync_serves_all_partitions_and_a_clean_stop_leaves_no_journal():
    world = journalled(20)
    assert [file.partition("/")[0] for file in world.synced] == ["journal"]
    world.server.handle(Terminated("SIGTERM"), world.now)
    world.run()
    assert world.stopped == 0
    assert "journal" not in world.disk.files
    world.disk.crash(Random(0), "everything")
    world.boot()
    assert world.ends() == [2] * 20


def test_the_power_may_fail_at_any_step_of_a_replay():
    for step in count(1):
        world = journalled(2)
        world.disk.crash(Random(step), "everything")
        world.left = step
        try:
            world.boot()
        except PowerLoss:
            world.disk.crash(Random(step), "everything")
            world.boot()
        assert world.ends() == [2, 2], step
        if world.left > 0:
            break


@pytest.mark.parametrize("seed", range(8))
def test_a_torn_frame_is_not_replayed(seed):
    world = journalled(1)
    (name,) = world.synced
    inode = world.disk.inode(name)
    start = len(inode.data)
    world.produce(b"third")
    inode.flip(Random(seed).randrange(start + 8, len(inode.data)), 0)
    world.disk.crash(Random(seed), "everything")
    world.boot()
    assert world.ends() == [2]
    assert ("warning", "torn tail cut off") not in world.notes


def test_a_new_topic_gets_nothing_of_a_deleted_one_of_its_name():
    world = journalled(1)
    world.connect().ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="t")], timeout_ms=1000))
    world.create("t")
    world.produce(b"FIRST")
    world.restart(Random(0))
    assert world.ends() == [1]
