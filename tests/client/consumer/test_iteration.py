"""A loop over a consumer takes most records without a whole poll, and still behaves as if each had its own."""

from contextlib import ExitStack
from functools import partial
from itertools import count, groupby

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.client import aio, blocking, on_trio
from rafka.client.consumer import cursor
from rafka.client.errors import BrokerError, Closed
from rafka.client.offsets import TopicPartition
from rafka.core.errors import ErrorCode
from tests.client.interfaces import run_at_once, until
from tests.client.machines import Shutdown, is_interrupted, reading, requests, write
from tests.client.model import ClusterModel

T0, T1 = TopicPartition("t", 0), TopicPartition("t", 1)


def with_buffered(batch_sizes, **options):
    """Return a consumer that has fetched batches of these sizes from each partition. A value is its offset."""
    cluster = ClusterModel({"t": len(batch_sizes)})
    for place, sizes in batch_sizes.items():
        offsets = count()
        for size in sizes:
            write(cluster, place, *(b"%d" % next(offsets) for _ in range(size)))
    machine, net = reading(cluster, **options)
    machine.assign(batch_sizes)
    net.run(100)
    return machine, net


def next_of(net):
    """Do what `next(consumer)` does, and return the record's partition and offset."""
    machine = net.machine
    record = machine.next_record(net.now)
    while record is None:
        if records := machine.poll_first(net.now):
            (record,) = records
        else:
            net.result(machine.readable(net.now))
    assert record.value == b"%d" % record.offset
    return record.partition, record.offset


def test_one_poll_serves_all_batches_and_partitions():
    machine, net = with_buffered({T0: [2, 1], T1: [2]})
    records = machine.poll_first(net.now) + list(iter(partial(machine.next_record, net.now), None))
    assert [(record.partition, record.offset) for record in records] == [
        (0, 0),
        (0, 1),
        (0, 2),
        (1, 0),
        (1, 1),
    ]


@pytest.mark.parametrize("taken", range(1, 7))
def test_a_commit_covers_the_last_record_and_an_automatic_commit_does_not(taken):
    def committed_after(end):
        machine, net = with_buffered({T0: [2, 1], T1: [3]}, group_id="g")
        for _ in range(taken):
            next_of(net)
        net.result(end(machine, net.now))
        return [net.cluster.committed[key] for key in sorted(net.cluster.committed)]

    def offsets_after(records):
        return [min(records, 3), max(records - 3, 0)]

    assert committed_after(lambda machine, now: machine.commit(now)) == offsets_after(taken)
    assert committed_after(lambda machine, now: machine.wind_down(now)) == offsets_after(taken - 1)


STEPS = st.sampled_from(["next"] * 6 + ["poll", "pause", "resume", "seek", "position", "wait"])


@settings(max_examples=40, deadline=None)
@given(st.lists(st.tuples(STEPS, st.sampled_from([T0, T1]), st.integers(0, 9)), max_size=30))
def test_every_record_follows_the_latest_seek_pause_and_poll(steps):
    machine, net = with_buffered({T0: [3, 1, 200], T1: [1, 4, 200]})
    positions, paused = [0, 0], set()
    for step, place, number in steps:
        records = []
        if step == "next" and len(paused) < 2:
            records = [next_of(net)]
        elif step == "poll":
            records = [(record.partition, record.offset) for record in machine.poll(net.now, number % 4)]
        elif step == "pause":
            machine.pause([place])
            paused.add(place.partition)
        elif step == "resume":
            machine.resume([place])
            paused.discard(place.partition)
        elif step == "seek":
            machine.seek(place, number)
            positions[place.partition] = number
        elif step == "position":
            assert net.result(machine.position(place, net.now)) == positions[place.partition]
        elif step == "wait":
            net.run(number)
        for partition, offset in records:
            assert partition not in paused
            assert offset == positions[partition]
            positions[partition] += 1


def test_a_busy_partition_gives_way_after_max_poll_records():
    _, net = with_buffered({T0: [100], T1: [6]}, max_poll_records=4)
    partitions = [next_of(net)[0] for _ in range(20)]
    assert [(partition, len(list(run))) for partition, run in groupby(partitions)] == [
        (0, 4),
        (1, 4),
        (0, 4),
        (1, 2),
        (0, 6),
    ]


def test_a_slow_loop_alternates_between_the_partitions():
    _, net = with_buffered({T0: [100], T1: [6]})
    partitions = []
    for _ in range(6):
        partitions.append(next_of(net)[0])
        net.run(5)
    assert partitions == [0, 1, 0, 1, 0, 1]


def test_a_poll_asks_for_a_turn_only_when_a_fetch_can_be_sent():
    machine, net = with_buffered({T0: [5]}, max_poll_records=3)
    assert len(machine.poll(net.now, 2)) == 2
    assert machine.deadline() > net.time
    assert len(machine.poll(net.now, 1)) == 1
    assert machine.deadline() == 0
    net.run(2)
    assert len(requests(net.cluster, "Fetch")) == 2


def test_a_removed_partition_and_a_closed_consumer_give_no_further_record():
    machine, net = with_buffered({T0: [5], T1: [5]})
    assert next_of(net) == (0, 0)
    machine.assign([T1])
    assert next_of(net) == (1, 0)
    machine.close(net.now)
    net.turn()
    with pytest.raises(Closed):
        next_of(net)


def test_an_error_is_raised_in_place_of_the_next_record():
    machine, net = with_buffered({T0: [5]}, fetch_max_wait_ms=0)
    assert next_of(net) == (0, 0)
    net.cluster.errors["Fetch"] = [ErrorCode.TOPIC_AUTHORIZATION_FAILED]
    net.run(4)
    with pytest.raises(BrokerError):
        next_of(net)
    assert (next_of(net), machine.next_record(net.now).offset) == ((0, 1), 2)


def test_an_aborted_transaction_goes_back_to_the_first_record_after_the_committed_one():
    machine, net = with_buffered({T0: [5]}, group_id="g", enable_auto_commit=False)
    assert [next_of(net), next_of(net)] == [(0, 0), (0, 1)]
    assert machine.consumed().offsets[T0].offset == 2
    machine.end_transaction("committed")
    assert [next_of(net), next_of(net)] == [(0, 2), (0, 3)]
    machine.end_transaction("aborted")
    assert next_of(net) == (0, 2)


@pytest.mark.parametrize("taken", [0, 1, 2, 3])
def test_ctrl_c_anywhere_in_a_call_neither_skips_nor_repeats_a_record(taken):
    for at in count():
        machine, net = with_buffered({T0: [3], T1: [2]})
        seen = [next_of(net) for _ in range(taken)]
        call = machine.next_record if taken else machine.poll_first
        if not is_interrupted(partial(call, net.now), at):
            break
        seen += [next_of(net) for _ in range(5 - taken)]
        assert sorted(seen) == [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1)], at
    assert at > 3


def test_a_fake_consumer_needs_only_a_poll_to_be_iterated():
    class Fake(blocking.Consumer):
        def __init__(self):
            self.polls = iter([[], ["first"], ["second"]])

        def poll(self, timeout_s=None, max_records=None):
            return next(self.polls)

    assert list(Fake()) == ["first", "second"]


# ---- against a broker ----------------------------------------------------------------------------------------


@pytest.fixture
def filled(live, own):
    """A topic with ten records in each of two partitions."""
    with blocking.Producer(live.bootstrap) as producer:
        for partition in (0, 1):
            producer.send_batch(own, [b"v"] * 10, partition=partition)
    return own


@pytest.mark.parametrize("replaced_in", ["subclass", "class", "instance"])
def test_iteration_calls_a_replaced_poll_for_each_record(interface, live, filled, monkeypatch, replaced_in):
    base = {"asyncio": aio, "trio": on_trio, "blocking": blocking}[interface.name].Consumer
    original, limits = base.poll, []

    def poll(consumer, timeout_s=None, max_records=None):
        limits.append(max_records)
        return original(consumer, timeout_s, max_records)

    kind = type("Counting", (base,), {"poll": poll}) if replaced_in == "subclass" else base
    consumer = kind(live.bootstrap, filled, auto_offset_reset="earliest")

    async def steps():
        async with interface.wrapped(lambda: consumer)() if base is blocking.Consumer else consumer as reader:
            await anext(reader)
            limits.clear()
            if replaced_in == "class":
                monkeypatch.setattr(base, "poll", poll)
            elif replaced_in == "instance":
                consumer.poll = partial(poll, consumer)
            for _ in range(5):
                await anext(reader)

    interface.run(steps)
    assert limits == [1] * 5


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_revocation_comes_before_the_next_record(live, filled, monkeypatch, protocol):
    monkeypatch.setattr(cursor, "LIFETIME_NS", 1 << 60)
    options = {"group_id": filled, "group_protocol": protocol, "auto_offset_reset": "earliest"}
    options |= {"heartbeat_interval_ms": 20} if protocol == "classic" else {}
    events = []
    with ExitStack() as stack:
        first = blocking.Consumer(
            live.bootstrap, filled, on_revoke=lambda *_: events.append("revoked"), **options
        )
        stack.enter_context(first)
        next(first)
        stack.enter_context(blocking.Consumer(live.bootstrap, filled, **options))
        until(lambda: not first._do(first.machine._is_group_settled))
        events.append(type(next(first)).__name__)
        assert events == ["revoked", "ConsumerRecord"]


@pytest.mark.parametrize(
    ("method", "taken"), [("__anext__", 0), ("__anext__", 1), ("poll", 0), ("poll_batches", 0)]
)
@pytest.mark.sampled("error")
@pytest.mark.parametrize("error", [KeyboardInterrupt, Shutdown])
def test_a_signal_anywhere_in_a_client_call_leaves_its_records_unread(
    interface, live, filled, monkeypatch, method, taken, error
):
    monkeypatch.setattr(cursor, "LIFETIME_NS", 1 << 60)
    place = TopicPartition(filled, 0)

    async def steps():
        async with interface.Consumer(live.bootstrap, fetch_max_wait_ms=1) as consumer:
            consumer.assign([place])
            for at in count():
                consumer.seek(place, 0)
                await interface.until(lambda: consumer.machine._assigned[place].has_records)
                for _ in range(taken):
                    await anext(consumer)
                if not is_interrupted(partial(run_at_once, getattr(consumer, method)), at, error):
                    break
                assert [record.offset for record in await consumer.poll(30, 1)] == [taken], at
        assert at > 3

    interface.run(steps)
