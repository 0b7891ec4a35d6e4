"""Every partition gets one subscriber; `uniform` is balanced, rack-aware and sticky, and `range` co-partitions."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.coordinator.group.consumer.assignors import (
    ASSIGNORS,
    MemberSubscription,
    assign_range,
    assign_uniform,
)

TOPICS = (b"a", b"b", b"c", b"d")
RACK_PAIRS = ("xy", "xz", "yx", "yz", "zx", "zy")


@st.composite
def groups(draw):
    """Members with any subscriptions, racks and earlier targets, some of them for partitions that are gone."""
    random = draw(st.randoms(use_true_random=False))
    topics = {one: [list(random.choice(RACK_PAIRS)) for _ in range(random.randint(1, 9))] for one in TOPICS}
    members = {
        f"m{number}": MemberSubscription(
            tuple(one for one in TOPICS if random.random() < 0.6), [], None, random.choice([None, *"xyz"])
        )
        for number in range(random.randint(1, 7))
    }
    for topic in TOPICS:
        for index in range(random.randint(0, 10)):
            random.choice(list(members.values())).previous.append((topic, index))
    return members, topics


def after(members, target):
    return {name: attrs.evolve(member, previous=target.get(name, [])) for name, member in members.items()}


def alike(count):
    return {f"m{number}": MemberSubscription(TOPICS) for number in range(count)}


@pytest.mark.parametrize("name", ASSIGNORS)
@given(groups())
def test_every_subscribed_partition_goes_to_one_subscriber(name, group):
    members, topics = group
    target = ASSIGNORS[name](members, topics)
    subscribed = sorted({topic for member in members.values() for topic in member.topic_ids})
    assert sorted(one for some in target.values() for one in some) == [
        (topic, index) for topic in subscribed for index in range(len(topics[topic]))
    ]
    assert all(topic in members[owner].topic_ids for owner, some in target.items() for topic, _ in some)


@given(groups())
def test_no_move_would_improve_the_balance(group):
    members, topics = group
    target = assign_uniform(members, topics)
    for owned in target.values():
        for other, member in members.items():
            if any(topic in member.topic_ids for topic, _ in owned):
                assert len(owned) <= len(target[other]) + 1


@given(groups())
def test_nothing_moves_without_a_change(group):
    members, topics = group
    first = assign_uniform(members, topics)
    second = assign_uniform(after(members, first), topics)
    assert [sorted(one) for one in second.values()] == [sorted(one) for one in first.values()]


@given(st.integers(2, 30), st.integers(1, 20), st.integers(0, 29))
def test_only_the_partitions_of_a_leaver_or_for_a_joiner_move(count, partitions, which):
    topics, members = dict.fromkeys(TOPICS, [()] * partitions), alike(count)
    whole = assign_uniform(members, topics)
    rest = {name: one for name, one in members.items() if name != f"m{which % count}"}
    fewer = assign_uniform(after(rest, whole), topics)
    again = assign_uniform(after(members, fewer), topics)
    assert all(set(whole[name]) <= set(fewer[name]) >= set(again[name]) for name in rest)


def test_members_that_join_one_by_one_end_with_the_partitions_of_their_racks():
    topics = {b"a": [[rack] for rack in "xxyzzyxyz"]}
    members, target = {}, {}
    for rack in "zxy":
        members[rack] = MemberSubscription((b"a",), rack=rack)
        target = assign_uniform(after(members, target), topics)
    assert {rack: sorted(index for _, index in some) for rack, some in target.items()} == {
        "x": [0, 1, 6],
        "y": [2, 5, 7],
        "z": [3, 4, 8],
    }


def test_ranges_are_co_partitioned_and_follow_instance_ids():
    both = (b"a", b"b")
    members = {
        "1": MemberSubscription(both),
        "2": MemberSubscription(both, (), "z"),
        "3": MemberSubscription(both, (), "y"),
    }
    ranges = {"3": [0, 1, 2], "2": [3, 4], "1": [5, 6]}
    assert assign_range(members, dict.fromkeys(both, [()] * 7)) == {
        name: [(topic, index) for topic in both for index in indexes] for name, indexes in ranges.items()
    }
