"""Where a consumer starts, and what it does about records that were deleted before it read them."""

import pytest

from rafka.client import Consumer, RecordsDeleted, TopicPartition
from tests.client.machines import T0, T1, poll, reading, write
from tests.client.model import ClusterModel

PATIENCE_S = 30


@pytest.mark.parametrize(("group_id", "expected"), [("g", b"old"), (None, b"new")])
def test_by_default_a_group_starts_at_the_beginning_and_a_lone_consumer_at_the_end(group_id, expected):
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"old")
    machine, net = reading(cluster, group_id=group_id, auto_offset_reset=None)
    machine.assign([T0])
    net.run(100)
    write(cluster, T0, b"new")
    assert poll(net, 1)[0].value == expected


@pytest.mark.parametrize("enable_auto_commit", [True, False])
def test_a_program_that_the_loss_ends_goes_on_after_its_restart(
    interface, live, live_admin, own, enable_auto_commit
):
    partitions = [TopicPartition(own, index) for index in (0, 1)]
    for partition in partitions:
        live.produce(own, *"abcde", partition=partition.partition)
    with Consumer(live.bootstrap, group_id=own) as earlier:
        earlier.commit(dict.fromkeys(partitions, 1))
    live_admin.delete_records(dict(zip(partitions, (3, 4), strict=True)))
    values = []

    async def program():
        options = {"group_id": own, "enable_auto_commit": enable_auto_commit}
        async with interface.Consumer(live.bootstrap, own, **options) as consumer:
            while len(values) < 3:
                values.extend(record.value for record in await consumer.poll(PATIENCE_S))

    async def steps():
        with pytest.raises(RecordsDeleted, match=f"{own}-0 offsets 1 to 2, {own}-1 offsets 1 to 3") as raised:
            await program()
        assert raised.value.offsets == {partitions[0]: range(1, 3), partitions[1]: range(1, 4)}
        await program()

    interface.run(steps)
    assert sorted(values) == [b"d", b"e", b"e"]


@pytest.mark.parametrize("policy", [None, "earliest", "latest"])
def test_no_commit_passes_deleted_records_before_a_poll_has_reported_them(policy):
    cluster = ClusterModel({"t": 2})
    write(cluster, T0, b"a", b"b", b"c")
    cluster.logs[T0].start = 2
    cluster.committed["g", "t", 0] = 1
    machine, net = reading(cluster, group_id="g", auto_offset_reset=policy, auto_commit_interval_ms=100)
    machine.assign([T0, T1])
    net.run(2_000)
    assert cluster.committed["g", "t", 0] == 1
    with pytest.raises(RecordsDeleted, match="t-0 offsets 1 to 1"):
        machine.poll(net.now)
    assert [record.value for record in poll(net, 1)] == [b"c"]


def test_a_seek_to_deleted_records_does_not_move_the_group_back():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b", b"c")
    cluster.logs[T0].start = 2
    cluster.committed["g", "t", 0] = 3
    machine, net = reading(cluster, group_id="g", auto_offset_reset=None, enable_auto_commit=False)
    machine.assign([T0])
    machine.seek(T0, 0)
    with pytest.raises(RecordsDeleted) as raised:
        poll(net, 1)
    net.result(machine.commit_deleted(raised.value, net.now))
    assert cluster.committed["g", "t", 0] == 3


@pytest.mark.parametrize(("policy", "expected"), [("earliest", 0), ("latest", 2), (None, 2)])
def test_a_position_beyond_the_end_is_reset_by_the_policy(policy, expected):
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b")
    machine, net = reading(cluster, auto_offset_reset=policy)
    machine.assign([T0])
    machine.seek(T0, 9)
    net.run(2_000)
    assert net.result(machine.position(T0, net.now)) == expected


@pytest.mark.parametrize("group_protocol", ["classic", "consumer"])
def test_a_group_that_starts_at_the_end_reads_all_of_an_added_partition(
    live, live_admin, own, group_protocol
):
    live.produce(own, "old", partition=0)
    options = {"auto_offset_reset": "latest", "metadata_max_age_ms": 100, "group_protocol": group_protocol}
    with Consumer(live.bootstrap, own, group_id=own, **options) as consumer:
        while not consumer.assignment():
            assert consumer.poll(0.05) == []
        assert consumer.position(TopicPartition(own, 0)) == 1
        with consumer._driver.lock:  # the consumer must not see the partition while it is empty
            live_admin.create_partitions(own, 3)
            live.produce(own, "first", partition=2)
        assert [record.value for record in consumer.poll(PATIENCE_S)] == [b"first"]
