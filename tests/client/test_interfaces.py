"""Each client interface against a real broker that is slow, silent, stopped or restarted."""

import threading
from contextlib import nullcontext, suppress
from importlib import import_module

import confluent_kafka
import pytest
import trio

import rafka.testing
from rafka.client import asynchronous, blocking, on_trio
from rafka.client.consumer.callbacks import Assigned, Lost, Revoked
from rafka.client.errors import (
    BrokerError,
    ClientError,
    Closed,
    CommitFailed,
    NoOffset,
    RecordsDeleted,
    TimedOut,
)
from rafka.client.offsets import TopicPartition
from rafka.core.errors import ConfigError, ErrorCode
from rafka.testing.waits import attempts
from tests.client.interfaces import Interface, until

QUICK = {"backoff_ms": 5, "backoff_max_ms": 50}
GROUP = {"heartbeat_interval_ms": 20, "fetch_max_wait_ms": 20, "auto_offset_reset": "earliest", **QUICK}
PATIENCE = 30.0


@pytest.fixture
def b():
    with rafka.testing.broker(topics={"orders": 2, "one": 1}) as running:
        yield running


async def read(consumer, count):
    """Poll until the given number of records has arrived."""
    records = []
    while len(records) < count:
        batch = await consumer.poll(PATIENCE)
        assert batch, f"{len(records)} of {count} records came"
        records += batch
    return records


def test_what_is_sent_is_read(interface, b):
    async def steps():
        async with interface.Producer(b.bootstrap, allow_loss=True) as producer:
            sent = await producer.send(
                "one", b"v", key=b"k", headers=[("h", b"x"), ("n", None)], timestamp=1_234
            )
            assert (sent.topic, sent.partition, sent.offset, sent.timestamp) == ("one", 0, 0, 1_234)
            await producer.send("one", None, key=b"k")
        async with interface.Consumer(b.bootstrap, "one", auto_offset_reset="earliest") as consumer:
            found = []
            async for record in consumer:
                found.append(record)
                if len(found) == 2:
                    break
        assert [(r.topic, r.partition, r.offset, r.key, r.value) for r in found] == [
            ("one", 0, 0, b"k", b"v"),
            ("one", 0, 1, b"k", None),
        ]
        assert found[0].headers == (("h", b"x"), ("n", None))
        assert found[0].timestamp == 1_234

    interface.run(steps)


def test_batches_are_read_as_they_were_committed(interface, b):
    async def steps():
        async with interface.Producer(
            b.bootstrap, transactional_id="t", compression_type="lz4", allow_loss=True
        ) as producer:
            with suppress(KeyError):
                async with producer.transaction():
                    await producer.send_batch("one", [b"aborted"] * 3)
                    raise KeyError
            async with producer.transaction():
                sent = await producer.enqueue_batch(
                    "one", [b"v", None], keys=[None, b"k"], headers=[{"h": "x"}, None], timestamps=[9, 7]
                )
        options = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
        async with interface.Consumer(b.bootstrap, "one", **options) as consumer:
            (batch,) = await consumer.poll_batches(PATIENCE)
        assert sent.offsets() == [4, 5]
        assert batch.rows() == [(None, b"v", (("h", b"x"),), 9, 4), (b"k", None, (), 7, 5)]

    interface.run(steps)


@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_confluent_reads_what_we_send_and_we_read_what_it_sends(interface, b, codec):
    theirs = confluent_kafka.Producer(
        {"bootstrap.servers": b.bootstrap, "compression.type": codec, "linger.ms": 50}
    )
    for n in range(100):
        theirs.produce("one", b"theirs %d" % n, key=b"k", headers=[("h", b"x")])
    theirs.flush(PATIENCE)

    async def steps():
        async with interface.Producer(b.bootstrap, compression_type=codec) as producer:
            for n in range(100):
                await producer.enqueue("one", b"ours %d" % n, key=b"k", headers=[("h", b"x")])
        async with interface.Consumer(b.bootstrap, "one", auto_offset_reset="earliest") as consumer:
            return await read(consumer, 200)

    records = interface.run(steps)
    expected = [b"theirs %d" % n for n in range(100)] + [b"ours %d" % n for n in range(100)]
    assert [r.value for r in records] == expected
    assert {(r.key, r.headers) for r in records} == {(b"k", (("h", b"x"),))}
    reader = confluent_kafka.Consumer(
        {"bootstrap.servers": b.bootstrap, "group.id": "x", "auto.offset.reset": "earliest"}
    )
    reader.assign([confluent_kafka.TopicPartition("one", 0, 0)])
    found = []
    while len(found) < 200:
        found += reader.consume(200 - len(found), PATIENCE)
    reader.close()
    assert [m.value() for m in found] == expected
    assert {(m.key(), tuple(m.headers())) for m in found} == {(b"k", (("h", b"x"),))}


def test_each_record_is_written_once_though_answers_are_lost(interface, b):
    dropped = b.drop_acks(times=3)
    closed = b.close("Produce", times=2)

    async def steps():
        async with interface.Producer(b.bootstrap, batch_size=200, **QUICK) as producer:
            sent = [await producer.enqueue("one", b"%03d" % n) for n in range(300)]
            await producer.flush()
            return [d.offset for d in sent]

    assert interface.run(steps) == list(range(300))
    assert b.records("one") == [(None, b"%03d" % n) for n in range(300)]
    assert (dropped.fired, closed.fired) == (3, 2)


def test_the_end_of_a_producer_waits_for_as_long_as_records_are_tried(interface, b, monkeypatch):
    monkeypatch.setattr(asynchronous.base, "CLOSE_S", 0.05)
    monkeypatch.setattr(blocking.base, "CLOSE_S", 0.05)
    b.slow("Produce", ms=300, times=1)

    async def steps():
        async with interface.Producer(b.bootstrap, **QUICK) as producer:
            return await producer.enqueue("one", b"v")

    assert interface.run(steps).offset == 0


def test_refusals_that_pass_are_waited_out(interface, b):
    faults = [
        b.fail("Produce", "NOT_LEADER_OR_FOLLOWER", times=2),
        b.fail("Fetch", "NOT_LEADER_OR_FOLLOWER", times=2),
    ]
    faults += [b.fail("ListOffsets", "LEADER_NOT_AVAILABLE", times=1), b.close("Metadata", times=1)]
    faults += [b.slow("Fetch", ms=30, times=1)]

    async def steps():
        async with interface.Producer(b.bootstrap, **QUICK) as producer:
            await producer.send("one", b"late")
        async with interface.Consumer(b.bootstrap, "one", **GROUP) as consumer:
            return await read(consumer, 1)

    assert [r.value for r in interface.run(steps)] == [b"late"]
    assert [fault.fired for fault in faults] == [2, 2, 1, 1, 1]


def test_a_refusal_for_good_is_raised(interface, b):
    async def steps():
        async with interface.Producer(b.bootstrap, **QUICK) as producer:
            b.fail("Produce", "TOPIC_AUTHORIZATION_FAILED", times=1)
            with pytest.raises(BrokerError) as refused:
                await producer.send("one", b"no")
            assert refused.value.code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            assert (await producer.send("one", b"yes")).offset == 0
        b.fail("Fetch", "TOPIC_AUTHORIZATION_FAILED", times=1)
        async with interface.Consumer(b.bootstrap, "one", **GROUP) as consumer:
            with pytest.raises(BrokerError):
                await consumer.poll(PATIENCE)
            assert [r.value for r in await read(consumer, 1)] == [b"yes"]

    interface.run(steps)


def test_a_broker_that_is_restarted_is_found_again_by_all(interface, b):
    manual = {"group_id": "g", "enable_auto_commit": False, **GROUP}

    async def steps():
        async with (
            interface.Producer(b.bootstrap, **QUICK) as producer,
            interface.Consumer(b.bootstrap, "one", **manual) as consumer,
            interface.Admin(b.bootstrap, **QUICK) as admin,
        ):
            await producer.send("one", b"before")
            found = await read(consumer, 1)
            await consumer.commit()
            b.stop()
            on_its_way = await producer.enqueue("one", b"meanwhile")
            b.start()
            await producer.confirmed(on_its_way)
            await producer.send("one", b"after")
            found += await read(consumer, 2)
            await consumer.commit()
            offsets = await admin.group_offsets("g")
            return [r.value for r in found], offsets

    values, offsets = interface.run(steps)
    assert values == [b"before", b"meanwhile", b"after"]
    assert offsets == {TopicPartition("one", 0): 3}


def test_a_trio_task_can_wait_again_after_a_cancellation(b):
    async def steps():
        async with on_trio.Producer(b.bootstrap) as producer:
            await producer.send("one", b"before")
            delivery = await producer.enqueue("one", b"awaited twice")
            with trio.CancelScope() as scope:
                scope.cancel()
                await producer.confirmed(delivery)
            assert scope.cancelled_caught
            await producer.confirmed(delivery)
            return delivery.offset

    assert trio.run(steps) == 1


async def settled(consumers, sizes):
    """Poll the members alternately until they have the given numbers of partitions."""
    for _ in attempts():
        for consumer in consumers:
            await consumer.poll(0.01)
        if sorted(len(consumer.assignment()) for consumer in consumers) == sizes:
            return
    raise AssertionError([consumer.assignment() for consumer in consumers])


def test_two_members_share_and_what_one_leaves_the_other_takes(interface, b):
    async def steps():
        async with interface.Consumer(b.bootstrap, "orders", group_id="g", **GROUP) as first:
            await settled([first], [2])
            async with interface.Consumer(b.bootstrap, "orders", group_id="g", **GROUP) as second:
                await settled([first, second], [1, 1])
                assert set(first.assignment()) != set(second.assignment())
                async with interface.Admin(b.bootstrap) as admin:
                    described = await admin.describe_group("g")
                    assert described.state == "Stable"
                    assert sorted(len(member.partitions) for member in described.members) == [1, 1]
                    with pytest.raises(BrokerError, match="NON_EMPTY_GROUP"):
                        await admin.delete_group("g")
            await settled([first], [2])
            kinds = [type(notice) for notice in first.notices()]
            assert kinds == [Assigned, Revoked, Assigned, Revoked, Assigned]
            b.create_topic("more", 1)
            first.subscribe(["orders", "more"])
            await settled([first], [3])

    interface.run(steps)


def test_a_group_goes_on_where_it_was(interface, b):
    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            for n in range(10):
                await producer.enqueue("one", b"%d" % n)
        seen = []
        for limit in (3, 4, 3):
            async with interface.Consumer(b.bootstrap, "one", group_id="g", **GROUP) as consumer:
                count = 0
                async for record in consumer:
                    seen.append(record.value)
                    count += 1
                    if count == limit:
                        break
        assert seen == [b"%d" % n for n in range(10)]
        with pytest.raises(ZeroDivisionError):
            async with interface.Consumer(b.bootstrap, "one", group_id="h", **GROUP) as consumer:
                async for record in consumer:
                    if record.value == b"4":
                        raise ZeroDivisionError
        async with interface.Consumer(b.bootstrap, "one", group_id="h", **GROUP) as consumer:
            assert [r.value for r in await read(consumer, 6)] == [b"4", b"5", b"6", b"7", b"8", b"9"]

    interface.run(steps)


def test_a_manual_commit_is_what_the_next_member_begins_at(interface, b):
    place = TopicPartition("one", 0)

    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            for n in range(5):
                await producer.enqueue("one", b"%d" % n)
        manual = {"group_id": "g", "enable_auto_commit": False, **GROUP}
        async with interface.Consumer(b.bootstrap, "one", **manual) as consumer:
            assert await consumer.committed([place]) == {}
            await read(consumer, 5)
            await consumer.commit({place: 2})
            assert await consumer.committed([place]) == {place: 2}
            assert await consumer.position(place) == 5
        async with interface.Consumer(b.bootstrap, "one", **manual) as consumer:
            assert [r.value for r in await read(consumer, 3)] == [b"2", b"3", b"4"]
            b.fail("OffsetCommit", "ILLEGAL_GENERATION", times=1)
            with pytest.raises(CommitFailed):
                await consumer.commit()
            b.fail("OffsetCommit", "NOT_COORDINATOR", times=1)
            await consumer.commit()
            assert await consumer.committed([place]) == {place: 5}

    interface.run(steps)


def test_unsubscribe_commits_the_processed_records(interface, b):
    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            await producer.send("one", b"v")
        async with interface.Consumer(b.bootstrap, "one", group_id="g", **GROUP) as consumer:
            await read(consumer, 1)
            await consumer.poll(0)
            consumer.subscribe([])
            place = TopicPartition("one", 0)
            assert await consumer.committed([place]) == {place: 1}

    interface.run(steps)


def test_a_member_that_the_group_has_thrown_out_comes_back(interface, b):
    async def steps():
        async with (
            interface.Consumer(b.bootstrap, "orders", group_id="g", **GROUP) as consumer,
            interface.Admin(b.bootstrap) as admin,
        ):
            await settled([consumer], [2])
            assert [type(notice) for notice in consumer.notices()] == [Assigned]
            b.close("Heartbeat", optional=True)
            b.advance(minutes=1)  # beyond the session
            assert (await admin.describe_group("g")).members == []
            b.heal()
            notices = []
            while Assigned not in map(type, notices):
                await consumer.poll(0.02)
                notices += consumer.notices()
            assert [type(notice) for notice in notices] == [Lost, Assigned]
            assert len(consumer.assignment()) == 2

    interface.run(steps)


def test_seeking_pausing_and_the_bounds_of_partitions(interface, b):
    place, other = TopicPartition("orders", 0), TopicPartition("orders", 1)

    async def steps():
        async with interface.Producer(b.bootstrap, allow_loss=True) as producer:
            for n in range(6):
                await producer.send("orders", b"%d" % n, partition=0, timestamp=1_000 + n)
        async with interface.Consumer(b.bootstrap, fetch_max_wait_ms=20) as consumer:
            assert await consumer.partitions_for("orders") == [place, other]
            consumer.assign([place, other])
            assert await consumer.beginning_offsets([place, other]) == {place: 0, other: 0}
            assert await consumer.end_offsets([place, other]) == {place: 6, other: 0}
            assert await consumer.position(place) == 6, "latest is where it begins"
            found = await consumer.offsets_for_times({place: 1_003, other: 0})
            assert (found[place].offset, found[place].timestamp, found[other].offset) == (3, 1_003, -1)
            consumer.seek(place, 4)
            assert [r.value for r in await read(consumer, 2)] == [b"4", b"5"]
            consumer.seek_to_beginning(place)
            assert [r.offset for r in await read(consumer, 6)] == [0, 1, 2, 3, 4, 5]
            consumer.pause([place])
            consumer.seek(place, 2)
            assert await consumer.poll(0.1) == []
            consumer.resume([place])
            assert [r.offset for r in await read(consumer, 4)] == [2, 3, 4, 5]
            with pytest.raises(ClientError, match="orders-9 is not assigned"):
                consumer.seek(TopicPartition("orders", 9), 0)
            with pytest.raises(ClientError, match="group_id"):
                await consumer.commit()

    interface.run(steps)


@pytest.mark.parametrize("reset", ["earliest", "latest", "none"])
def test_an_offset_that_is_gone_is_reset_as_told(interface, b, reset):
    place = TopicPartition("one", 0)

    async def steps():
        async with (
            interface.Producer(b.bootstrap) as producer,
            interface.Admin(b.bootstrap) as admin,
            interface.Consumer(b.bootstrap, auto_offset_reset=reset, fetch_max_wait_ms=20) as consumer,
        ):
            for n in range(5):
                await producer.send("one", b"%d" % n)
            assert await admin.delete_records({place: 3}) == {place: 3}
            consumer.assign([place])
            consumer.seek(place, 1)
            if reset == "none":
                with pytest.raises(NoOffset, match="one-0"):
                    await consumer.poll(PATIENCE)
                return
            with pytest.raises(RecordsDeleted, match="one-0 offsets 1 to 2"):
                await consumer.poll(PATIENCE)
            assert [r.offset for r in await read(consumer, 2)] == [3, 4]

    interface.run(steps)


def test_an_admin_makes_changes_and_removes(interface, b):
    async def steps():
        async with interface.Admin(b.bootstrap, **QUICK) as admin:
            await admin.create_topic("made", 3, configs={"retention.ms": "60000"})
            with pytest.raises(BrokerError, match="made") as refused:
                await admin.create_topic("made")
            assert refused.value.code == ErrorCode.TOPIC_ALREADY_EXISTS
            assert await admin.list_topics() == ["made", "one", "orders"]
            described = await admin.describe_topic("made")
            assert [(p.partition, p.leader, p.replicas, p.isr) for p in described.partitions] == [
                (n, 1, [1], [1]) for n in range(3)
            ]
            await admin.create_partitions("made", 5)
            assert len((await admin.describe_topic("made")).partitions) == 5
            configs = await admin.describe_configs("made")
            assert (configs["retention.ms"].value, configs["retention.ms"].is_default) == ("60000", False)
            assert configs["cleanup.policy"].is_default
            await admin.alter_configs("made", {"retention.ms": None, "cleanup.policy": "compact"})
            configs = await admin.describe_configs("made")
            assert configs["retention.ms"].is_default
            assert configs["cleanup.policy"].value == "compact"
            with pytest.raises(BrokerError) as refused:
                await admin.alter_configs("made", {"no.such": "1"})
            assert refused.value.code == ErrorCode.INVALID_CONFIG
            cluster = await admin.describe_cluster()
            assert [broker.port for broker in cluster.brokers] == [b.port]
            place = TopicPartition("made", 4)
            assert (await admin.list_offsets({place: -1}))[place].offset == 0
            await admin.alter_group_offsets("g", {place: 0})
            assert await admin.group_offsets("g") == {place: 0}
            assert [(g.group_id, g.state) for g in await admin.list_groups()] == [("g", "Empty")]
            await admin.delete_group("g")
            assert await admin.list_groups() == []
            with pytest.raises(BrokerError, match="group g"):
                await admin.describe_group("g")
            await admin.delete_topic("made")
            for gone in (
                admin.describe_topic("made"),
                admin.delete_topic("made"),
                admin.list_offsets({place: -1}),
                admin.delete_records({place: -1}),
            ):
                with pytest.raises(BrokerError) as refused:
                    await gone
                assert refused.value.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    interface.run(steps)


def test_operations_time_out_without_a_broker(interface):
    async def times_out(client, call, words):
        while not client.machine.cluster.failure:  # a deadline may come before the first refusal
            with pytest.raises(TimedOut):
                await call()
        with pytest.raises(TimedOut, match=words):
            await call()

    async def steps():
        async with interface.Admin("localhost:1", operation_timeout_ms=50, **QUICK) as admin:
            await times_out(admin, admin.list_topics, "listing topics took too long: localhost:1: ")
        async with interface.Producer("localhost:1", topic_timeout_ms=50, **QUICK) as producer:
            await times_out(producer, lambda: producer.send("one", b"x"), "one: localhost:1: ")

    interface.run(steps)


def test_a_number_may_be_of_another_integer_type_but_no_text_or_truth_value():
    class LikeNumpy:
        def __index__(self):
            return 7

    with blocking.Admin("localhost:1", request_timeout_ms=LikeNumpy()) as admin:
        assert admin.machine.settings.request_timeout_ms == 7
    for wrong, shown in [("7", "'7'"), (7.0, "7.0"), (True, "True")]:
        with pytest.raises(ConfigError, match=f"request_timeout_ms={shown}: invalid value"):
            blocking.Admin("localhost:1", request_timeout_ms=wrong)


def test_what_cannot_be_is_refused_at_once(interface, b):
    with pytest.raises(ConfigError, match="linger"):
        interface.Producer(b.bootstrap, linger=5)
    with pytest.raises(ConfigError, match="linger_ms=-1: invalid value"):
        interface.Producer("localhost:1", linger_ms=-1)
    with pytest.raises(ConfigError, match="bootstrap_servers"):
        interface.Admin("nowhere")
    with pytest.raises(ConfigError, match="auto_offset_reset"):
        interface.Consumer(b.bootstrap, auto_offset_reset="middle")

    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            pass
        with pytest.raises(Closed):
            await producer.send("one", b"x")

    interface.run(steps)


def test_a_full_buffer_blocks_enqueue_and_loses_nothing(interface, b):
    async def steps():
        async with interface.Producer(
            b.bootstrap, buffer_memory=4_000, batch_size=1_000, linger_ms=1_000
        ) as producer:
            for n in range(300):
                await producer.enqueue("one", b"%03d" % n + b"." * 50)

    interface.run(steps)
    assert [value[:3] for _, value in b.records("one")] == [b"%03d" % n for n in range(300)]


@pytest.mark.parametrize("loop", ["asyncio", "trio"])
def test_a_consumer_of_a_topic_that_is_not_there_leaves_nothing_behind(loop, b):
    interface = Interface(loop)

    async def steps():
        consumer = interface.Consumer(b.bootstrap, "missing", **QUICK)
        with pytest.raises(BrokerError, match="missing"):
            async with consumer:
                pass
        assert consumer.machine.is_closed

    interface.run(steps)


def test_an_address_with_a_slip_in_it_costs_nothing_but_itself(interface, b):
    async def steps():
        for _ in range(8):  # which address is tried first is left to chance
            async with interface.Producer(f"a..b:9092,{b.bootstrap}", **QUICK) as producer:
                await producer.send("one", b"v")

    interface.run(steps)


def test_without_acks_no_more_is_held_than_the_buffer_takes(interface, linger):
    linger(PATIENCE)

    async def steps():
        options = {"acks": 0, "enable_idempotence": False, "buffer_memory": 1 << 20, "linger_ms": 0}
        async with interface.Producer(b.bootstrap, **options, **QUICK) as producer:
            most = 0
            for n in range(600):
                await producer.enqueue("one", b"%03d" % n + bytes(99_997))
                with producer._driver.lock if interface.name == "blocking" else nullcontext():
                    most = max(most, producer.machine.unsent_bytes())
            await producer.flush()
            return most

    with rafka.testing.broker(topics={"one": 1}) as b:
        assert interface.run(steps) <= 2 << 20
        # Without acks, flush returns before the broker has read.
        assert len(b.wait_for("one", 600, timeout_s=PATIENCE)) == 600


def test_nothing_is_left_behind(interface, b):
    before = set(threading.enumerate())

    async def steps():
        async with (
            interface.Producer(b.bootstrap) as producer,
            interface.Consumer(b.bootstrap, "one", group_id="g", **GROUP) as consumer,
        ):
            await producer.send("one", b"x")
            await read(consumer, 1)

    interface.run(steps)
    # A thread that has handed over the addresses of a name may still be ending.
    assert [one for one in set(threading.enumerate()) - before if "_look_up" not in one.name] == []
    until(lambda: set(threading.enumerate()) <= before)


def test_threads_share_a_blocking_producer(b):
    from rafka.client.blocking import Producer

    with Producer(b.bootstrap) as producer:
        threads = [
            threading.Thread(
                target=lambda n=n: [producer.enqueue("one", b"%d-%d" % (n, i)) for i in range(200)]
            )
            for n in range(4)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        producer.flush()
    found = [value.split(b"-") for _, value in b.records("one")]
    for n in range(4):
        assert [int(i) for who, i in found if int(who) == n] == list(range(200))


def test_a_static_member_comes_back_to_its_partitions_without_a_rebalance(interface, b):
    async def steps():
        named = {"group_id": "g", "group_instance_id": "me", **GROUP}
        async with interface.Consumer(b.bootstrap, "orders", **named) as consumer:
            await settled([consumer], [2])
        async with interface.Admin(b.bootstrap) as admin:
            assert len((await admin.describe_group("g")).members) == 1, "it did not leave"
        async with interface.Consumer(b.bootstrap, "orders", **named) as consumer:
            await settled([consumer], [2])

    interface.run(steps)


def test_headers_may_be_a_dict_with_text_values(interface, b):
    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            await producer.send("one", b"v", headers={"city": "São", "id": b"1", "n": None})
            with pytest.raises(TypeError, match="headers: "):
                await producer.send("one", b"v", headers=("id", "ab"))
        async with interface.Consumer(b.bootstrap, "one", auto_offset_reset="earliest") as consumer:
            (record,) = await read(consumer, 1)
        assert record.headers == (("city", "São".encode()), ("id", b"1"), ("n", None))

    interface.run(steps)


@pytest.mark.parametrize(
    ("given", "meant"), [("compresion", "compression_type"), ("linger.ms", "linger_ms"), ("ack", "acks")]
)
def test_a_misspelt_setting_gets_the_nearest_name(given, meant):
    with pytest.raises(ConfigError, match=rf"\(did you mean {meant}\?\)$"):
        Interface("asyncio").Producer("node1:9092", **{given: 1})


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize(("chosen", "offset"), [(None, 5), ({("one", 0): 3}, 3), ("record", 2)])
def test_an_automatic_commit_never_undoes_a_manual_one(interface, b, protocol, chosen, offset):
    b.produce("one", *"abcde")
    options = {"group_id": "g", "group_protocol": protocol, "auto_offset_reset": "earliest"}

    async def steps():
        async with interface.Consumer(b.bootstrap, "one", **options) as consumer:
            records = await consumer.poll(PATIENCE)
            await consumer.commit(records[1] if chosen == "record" else chosen)
            raise KeyError

    with pytest.raises(KeyError):
        interface.run(steps)
    assert b.committed("g") == {("one", 0): offset}


def test_an_automatic_commit_follows_a_seek_back(b):
    b.produce("one", *"abcde")
    with blocking.Consumer(b.bootstrap, "one", group_id="g", **GROUP) as consumer:
        consumer.poll(PATIENCE)
        consumer.commit()
        consumer.seek(TopicPartition("one", 0), 1)
        with pytest.raises(TypeError, match="dict"):
            consumer.commit([1])
    assert b.committed("g") == {("one", 0): 1}


def test_a_consumer_without_a_group_reads_new_partitions_and_topics_from_their_start(interface, b):
    b.produce("one", "old")
    options = {"wait_for_topics": True, "metadata_max_age_ms": 50, **QUICK}

    async def steps():
        async with (
            interface.Admin(f"PLAINTEXT://{b.bootstrap}") as admin,
            interface.Producer(b.bootstrap) as producer,
            interface.Consumer(b.bootstrap, "one", "later", **options) as consumer,
        ):
            assert consumer.assignment() == [("one", 0)]
            await admin.create_partitions("one", 2)
            await producer.send("one", "grown", partition=1)
            await producer.send_batch("later", ["créé"], keys=["k"])
            assert {one.value.decode() for one in await read(consumer, 2)} == {"grown", "créé"}

    interface.run(steps)


@pytest.mark.parametrize("name", ["asyncio", "trio"])
@pytest.mark.parametrize(("seek", "offset"), [("seek_to_beginning", 0), ("seek_to_end", 2)])
def test_a_seek_to_a_bound_starts_its_look_up_without_another_call(b, name, seek, offset):
    interface = Interface(name)
    sleep = import_module(name).sleep
    partition = TopicPartition("one", 0)
    b.produce("one", "a", "b")

    async def steps():
        async with interface.Consumer(b.bootstrap) as consumer:
            consumer.assign([partition])
            consumer.pause([partition])  # so that no fetch response causes a turn
            consumer.seek(partition, 1)
            await consumer.end_offsets([partition])
            getattr(consumer, seek)()
            state = consumer.machine._assigned[partition]
            for _ in attempts():
                await sleep(0)
                if state.has_position:
                    break
            assert state.position == offset

    interface.run(steps)
