"""The end of a node: it comes by itself, without a turn that nothing gives rise to."""

import pytest

from rafka.core.effects import Note, Stop, Write
from rafka.core.events import Terminated
from rafka.core.types import File
from tests.core.node.datapath.test_fetch import Topic, rows, values
from tests.core.node.world import World


def terminate(world):
    """Ask it to end, and take turns as a driver would: only while there is something to handle."""
    world.server.handle(Terminated("SIGTERM"), world.now)
    has_answers = True
    while has_answers:
        world.server.tick(world.now)
        effects = world.server.drain()
        for effect in effects:
            world.perform(effect)
        has_answers = any(not isinstance(effect, Note | Stop) for effect in effects)


def test_a_node_whose_logs_have_nothing_to_write_ends_without_waiting_for_its_grace():
    world = World()
    world.create("orders")
    terminate(world)
    assert world.stopped == 0
    world.restart()
    terminate(world)  # all was written the first time
    assert world.stopped == 0


@pytest.mark.parametrize("signals", [1, 2])
def test_a_signal_does_not_turn_a_failed_start_into_a_success(signals):
    world = World()
    world.node.startup.give_up("the metadata log has failed")
    for _ in range(signals):
        world.server.handle(Terminated("SIGTERM"), world.now)
    world.run()
    assert world.stopped == 1
    assert ("info", "stopped") not in world.notes


def test_what_was_noted_of_a_log_is_forgotten_once_kafka_has_had_it():
    topic = Topic()
    topic.write(b"a")
    topic.write(b"b")
    disk = topic.world.disk
    terminate(topic.world)
    assert disk.files[File("t-0/00000000000000000000.chain")].data, "it vouches for both"
    log = disk.files[File("t-0/00000000000000000000.log")].data
    del log[: len(log) // 2]  # as Kafka's compaction may leave it
    disk.perform(Write(File("recovery-point-offset-checkpoint"), 0, [b"0\n0\n"]))
    topic.world.restart()
    topic.reader = topic.world.connect()
    (row,) = rows(topic.fetch((0, 0)))
    assert values(row) == [b"b"]
    assert File("recovery-point-offset-checkpoint") not in disk.files
