"""Share consumers against a real broker."""

from contextlib import suppress
from functools import partial
from itertools import count

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka import testing
from rafka.client import GROUP, Admin, ClientError, CommitFailed, Producer, ShareConsumer
from rafka.client.share.records import AcknowledgeKind
from rafka.client.share.session import QueuedAcknowledgement, acknowledged_topics
from rafka.core.errors import ConfigError
from tests.client.interfaces import QUICK_GROUPS, run_at_once, take, until
from tests.client.machines import is_interrupted

EXPLICIT = {"share_acknowledgement_mode": "explicit"}


@pytest.fixture
def member(live, live_admin, own):
    live_admin.alter_configs(own, {"share.auto.offset.reset": "earliest"}, GROUP)
    live.produce(own, "a", "b", "c", partition=0)
    return lambda kind=ShareConsumer, **more: kind(
        live.bootstrap, own, group_id=own, fetch_max_wait_ms=20, backoff_ms=5, **more
    )


def seen(records):
    return sorted((one.value, one.delivery_count) for one in records)


def test_accept_release_reject_and_renew(interface, live_admin, own, member):
    async def steps():
        async with member(interface.ShareConsumer, **EXPLICIT) as consumer:
            a, b, c = [await anext(consumer) for _ in range(3)]
            await consumer.renew(a)
            consumer.reject(c)
            consumer.release(b)
            consumer.accept(a)
            await consumer.commit()
            assert seen(await consumer.poll(30)) == [(b"b", 2)]
            consumer.accept(b)  # that was the first delivery
            with pytest.raises(CommitFailed, match="at 1"):
                await consumer.commit()

    interface.run(steps)
    until(lambda: live_admin.group_lag(own).total == 1)
    found = live_admin.describe_group(own)
    assert (found.type, found.state) == ("share", "Empty")


def test_a_poll_accepts_the_last_one_and_an_exception_releases(live_admin, own, member):
    with suppress(KeyError), member() as consumer:
        with pytest.raises(ClientError, match="explicit"):
            consumer.accept(next(consumer))
        next(consumer)
        raise KeyError
    with member() as consumer:
        assert seen(take(consumer, 2)) == [(b"b", 2), (b"c", 1)]
    until(lambda: live_admin.group_lag(own).total == 0)
    live_admin.alter_group_offsets(own, {(own, 0): 2})
    assert live_admin.group_offsets(own)[own, 0] == 2
    with member() as consumer:
        assert seen(take(consumer, 1)) == [(b"c", 1)]


@pytest.mark.parametrize("mode", ["implicit", "explicit"])
def test_ctrl_c_anywhere_in_a_poll_leaves_its_records_for_the_next(interface, live, own, member, mode):
    with Producer(live.bootstrap) as producer:
        producer.send_batch(own, [b"more"] * 400, partition=0)
    options = {"share_acknowledgement_mode": mode, "share_acquire_mode": "batch_optimized"}

    async def steps():
        async with member(interface.ShareConsumer, **options) as consumer:
            records = [await anext(consumer) for _ in range(4)]  # the rest of the batch is buffered now
            for at in count():
                await consumer.commit()
                if not is_interrupted(partial(run_at_once, partial(consumer.poll, 30, 2)), at):
                    break
                records += await consumer.poll(30, 1)
        return records

    records = interface.run(steps)
    assert len(records) > 8
    assert [(one.offset, one.delivery_count) for one in records] == [(n, 1) for n in range(len(records))]


def test_markers_and_aborted_records_do_not_hold_the_queue_up(live, live_admin, own, member):
    live_admin.alter_configs(own, {"share.isolation.level": "read_committed"}, GROUP)
    with Producer(live.bootstrap, transactional_id=own) as producer:
        for value in (b"d", b"aborted", b"e"):
            with suppress(KeyError), producer.transaction():
                producer.send(own, value, partition=0)
                if value == b"aborted":
                    raise KeyError
    with member() as consumer:
        assert [one.value for one in take(consumer, 5)] == [b"a", b"b", b"c", b"d", b"e"]
        until(lambda: not consumer.poll(0.05) and live_admin.group_lag(own).total == 0)


def test_a_lost_connection_fails_the_commit_and_the_records_return(live, member):
    with member(**EXPLICIT) as consumer:
        a, b, _ = take(consumer, 3)
        live.close("ShareAcknowledge", times=1)
        consumer.accept(a)
        with pytest.raises(CommitFailed, match="delivered again"):
            consumer.commit()
        with pytest.raises(CommitFailed):
            consumer.renew(b)
        assert seen(take(consumer, 3)) == [(b"a", 2), (b"b", 2), (b"c", 2)]
        consumer.commit()


def test_a_member_that_does_not_poll_leaves_and_returns(live_admin, own, member):
    with member(max_poll_interval_ms=200) as consumer:
        next(consumer)
        until(lambda: not live_admin.describe_group(own).members)
        assert next(consumer).value == b"b"


@pytest.mark.parametrize(
    "bad", [{}, {"group_id": "g", "share_acquire_mode": "x"}, {"group_id": "g", "max_poll_records": 0}]
)
def test_bad_settings_are_refused(live, bad):
    with pytest.raises(ConfigError):
        ShareConsumer(live.bootstrap, **bad)


@given(st.dictionaries(st.integers(0, 20), st.sampled_from(AcknowledgeKind), min_size=1))
def test_ranges_ascend_and_cover_exactly_the_acknowledged_offsets(kinds):
    (topic,) = acknowledged_topics(QueuedAcknowledgement((b"t", 0), n, n, kind) for n, kind in kinds.items())
    batches = topic.partitions[0].acknowledgement_batches
    covered = [
        (n, *one.acknowledge_types) for one in batches for n in range(one.first_offset, one.last_offset + 1)
    ]
    assert covered == sorted(kinds.items())


def test_members_that_take_one_record_use_up_no_delivery_of_another():
    with testing.cluster(nodes=2, topics={"t": 2}, settings=QUICK_GROUPS) as cluster:
        assert cluster.leader("t", 0) is not cluster.leader("t", 1)
        with Admin(cluster.bootstrap) as admin:
            admin.alter_configs("g", {"share.auto.offset.reset": "earliest"}, GROUP)
        for index in range(2):
            cluster.produce("t", "a", "b", partition=index)
        counts = []
        for _ in range(4):
            with ShareConsumer(cluster.bootstrap, "t", group_id="g", fetch_max_wait_ms=10_000) as consumer:
                counts.append(next(consumer).delivery_count)
    assert counts == [1] * 4
