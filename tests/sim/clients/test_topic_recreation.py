"""The client that recreates a topic accepts a corrupt batch only if a disk fault has damaged the topic."""

import pytest

from rafka.core.record.builder import Record, build_batch
from rafka.core.types import Uuid
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.clients.topic_recreation import TopicRecreator
from rafka.sim.knobs import Knobs
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.disk import SimDisk


def read_corrupt_batch(damaged_partition):
    """Hand the client a corrupt batch of its partition, r0-0, and return the ledger."""
    ledger = Ledger(SimDisk(), {f"{damaged_partition}/00000000000000000000.log": 1})
    chance = RandomStream(1, "run")
    topic_id = Uuid(b"t" * 16)
    batch = bytearray(build_batch([Record(None, b"a")], timestamp=1))
    batch[-1] ^= 1
    recreator = TopicRecreator(SharedState(None, ledger, Knobs(), chance), chance, {topic_id: ["a"]})
    recreator._take(topic_id, batch)
    return ledger


def test_a_corrupt_batch_from_a_damaged_disk_does_not_end_the_run():
    assert read_corrupt_batch(damaged_partition="r0-0").counts["corrupt batches noticed"] == 1


def test_a_corrupt_batch_is_a_violation_if_only_another_topic_is_damaged():
    with pytest.raises(Violation, match="LO3: r0-0: corrupt bytes served without a disk fault"):
        read_corrupt_batch(damaged_partition="t0-0")
