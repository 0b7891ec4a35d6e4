"""A consumer of many tiered partitions costs the broker work in proportion to their number."""

import pytest

from rafka.core.node.tiering.reader import RemoteReader
from tests.core.node.datapath.fetching import rows, values
from tests.core.node.tiering.tiered import CHECK_MS, Tiered


def stored_records(count):
    """Return a broker with one record in each partition, which only the store has."""
    settings = {"remote_log_manager_task_interval_ms": "30000", "log_retention_check_interval_ms": "30000"}
    world = Tiered({"local_retention_ms": "1000"}, count, **settings)
    for index in range(count):
        world.write(0, index)
    for _ in range(3):
        world.wait(30_000)
        world.wait(CHECK_MS)
    assert all(world.node.partitions.find("jobs", index).log.log_start_offset for index in range(count))
    return world


def visits_to_read(count, max_wait_ms, monkeypatch):
    """Read all partitions without a fetch session, from a store that takes 2 ms for each request."""
    world = stored_records(count)
    visits, peek = [], RemoteReader.peek
    monkeypatch.setattr(RemoteReader, "peek", lambda *how: visits.append(1) or peek(*how))
    consumer, offsets = world.connect(), dict.fromkeys(range(count), 0)
    world.stalled = []
    while not all(offsets.values()):
        correlation = consumer.send(world.want(*offsets.items(), max_wait_ms=max_wait_ms))
        while (response := consumer.answers().get(correlation)) is None:
            effects, world.stalled = world.stalled, []
            for effect in effects:
                world.perform_in(world.store, effect)
            world.wait(2)
        for row in rows(response):
            assert values(row) in ([], [b"0"])
            offsets[row.partition_index] += len(values(row))
    monkeypatch.undo()
    assert set(offsets.values()) == {1}
    return len(visits)


@pytest.mark.parametrize("max_wait_ms", [10, 500])
def test_four_times_the_partitions_are_looked_at_at_most_five_times_as_often(max_wait_ms, monkeypatch):
    assert visits_to_read(600, max_wait_ms, monkeypatch) <= 5 * visits_to_read(150, max_wait_ms, monkeypatch)
