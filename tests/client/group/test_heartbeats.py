"""Consumers with group_protocol="consumer" against a real broker."""

import pytest

from rafka.client import Assigned, BrokerError, Consumer, Lost, Revoked
from rafka.core.errors import ConfigError
from tests.client.interfaces import take, until

OPTIONS = {
    "group_protocol": "consumer",
    "auto_offset_reset": "earliest",
    "fetch_max_wait_ms": 20,
    "backoff_ms": 5,
}


@pytest.fixture
def member(live, own):
    live.produce(own, "a", "b")
    return lambda **more: Consumer(live.bootstrap, own, group_id=own, **OPTIONS, **more)


def test_a_member_reads_commits_and_leaves(interface, live, live_admin, own):
    live.produce(own, "a", partition=1)

    async def steps():
        async with interface.Consumer(live.bootstrap, own, group_id=own, **OPTIONS) as consumer:
            assert [one.value for one in await consumer.poll(30)] == [b"a"]
            found = live_admin.describe_group(own)
            assert (found.type, found.members[0].partitions) == ("consumer", [(own, 0), (own, 1)])

    interface.run(steps)
    lag = live_admin.group_lag(own)
    assert (lag.group.state, lag.partitions[own, 1].committed) == ("Empty", 1)


@pytest.mark.parametrize("is_automatic", [True, False])
def test_only_the_moved_partition_is_revoked_and_its_offset_goes_with_it(member, is_automatic):
    told = []

    def on_revoke(consumer, places):
        told.append(places)
        if not is_automatic:
            consumer.commit()

    with member(on_revoke=on_revoke, enable_auto_commit=is_automatic) as first:
        take(first, 2)
        with member() as second:
            until(lambda: first.poll(0) or second.assignment())
            (moved,), (kept,) = second.assignment(), first.assignment()
            assert (told, second.position(moved), first.position(kept)) == ([[moved]], 1, 1)
            assert [one for one in first.notices() if not isinstance(one, Assigned)] == [Revoked([moved])]
        until(lambda: first.poll(0) or len(first.assignment()) == 2)
        first.poll(0)
    assert sorted(told[1]) == sorted([kept, moved])


def test_a_new_subscription_keeps_the_old_partitions(live, own, member):
    with member() as consumer:
        take(consumer, 2)
        consumer.subscribe([own, f"{own}-later"])
        live.produce(f"{own}-later", "c")
        assert take(consumer, 1)[0].value == b"c"
        assert all(isinstance(one, Assigned) for one in consumer.notices())


def test_a_fenced_member_loses_its_partitions_and_joins_again(live, member):
    with member(enable_auto_commit=False) as consumer:
        take(consumer, 2)
        live.fail("ConsumerGroupHeartbeat", "FENCED_MEMBER_EPOCH", times=1)
        assert sorted(one.value for one in take(consumer, 2)) == [b"a", b"b"]
        assert Lost in map(type, consumer.notices())


def test_a_commit_survives_a_new_epoch(live, own, member):
    with member(enable_auto_commit=False) as consumer:
        take(consumer, 2)
        live.fail("OffsetCommit", "STALE_MEMBER_EPOCH", times=1)
        consumer.commit()
    assert live.committed(own) == {(own, 0): 1, (own, 1): 1}


def test_a_static_member_has_one_process_at_a_time(live_admin, own, member):
    with member(group_instance_id="one") as first:
        take(first, 2)
        with member(group_instance_id="one") as twin, pytest.raises(BrokerError) as raised:
            take(twin, 1)
        assert raised.value.code.name == "UNRELEASED_INSTANCE_ID"
    assert [one.instance_id for one in live_admin.describe_group(own).members] == ["one"]
    with member(group_instance_id="one") as again:
        until(lambda: len(again.assignment()) == 2)


def test_bad_settings_are_refused(member):
    with pytest.raises(ConfigError, match="rafka group config"):
        member(session_timeout_ms=9000)
    with member(group_remote_assignor="none") as consumer, pytest.raises(BrokerError) as raised:
        take(consumer, 1)
    assert raised.value.code.name == "UNSUPPORTED_ASSIGNOR"
