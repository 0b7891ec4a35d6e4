"""Partition counts of internal topics, copartitioning, and invalid topologies."""

import pytest

from rafka.core.coordinator.group.streams.topology import StreamsStatus, configure, wrong_with_topology
from rafka.core.stored.streams_group_topology_value import (
    CopartitionGroup,
    StreamsGroupTopologyValue,
    Subtopology,
    TopicInfo,
)


def part(sources="", reads="", writes="", partitions=0, **fields):
    """A subtopology whose topics are named by single letters."""
    read = [TopicInfo(name=name, partitions=partitions) for name in reads]
    return Subtopology(
        source_topics=[*sources], repartition_source_topics=read, repartition_sink_topics=[*writes], **fields
    )


def topology(*parts):
    for number, one in enumerate(parts):
        one.subtopology_id = str(number)
    return StreamsGroupTopologyValue(subtopologies=list(parts))


JOIN = [CopartitionGroup(source_topics=[0], repartition_source_topics=[0])]


def test_a_joined_repartition_topic_follows_the_source_and_the_changelog_follows_the_tasks():
    joining = part("b", "r", copartition_groups=JOIN, state_changelog_topics=[TopicInfo(name="c")])
    whole, existing = topology(part("a", writes="rs"), joining, part(reads="s")), {"a": 5, "b": 3}
    missing = {one.name: one.num_partitions for one in configure(whole, existing).missing}
    assert missing == {"r": 3, "c": 3, "s": 5}
    assert configure(whole, existing | missing).task_counts == {"0": 5, "1": 3, "2": 5}
    assert (
        configure(whole, missing | {"a": 6, "b": 3}).obstacle[0]
        == StreamsStatus.INCORRECTLY_PARTITIONED_TOPICS
    )


def test_joined_topics_with_fixed_counts_must_agree():
    whole = topology(part("a", "r", partitions=2, copartition_groups=JOIN))
    assert "a has 3, r has 2" in configure(whole, {"a": 3}).obstacle[1]


def test_a_long_chain_in_reverse_order_is_resolved():
    chain = [part(reads=[f"r{n + 1}"], writes=[f"r{n}"]) for n in range(3000)]
    missing = configure(topology(*chain, part("a", writes=["r3000"])), {"a": 4}).missing
    assert [one.num_partitions for one in missing] == [4] * 3000


@pytest.mark.parametrize(
    ("parts", "why"),
    [
        ([part()], "needs a source"),
        ([part("/")], "name is invalid"),
        ([part(["__consumer_offsets"])], "internal topic"),
        ([part("a"), part("a")], "only one subtopology"),
        ([part(reads="r", writes="s"), part(reads="s", writes="r")], "No source topic leads to r, s"),
        ([part(reads="r", partitions=-1)], "negative"),
        ([part("a", copartition_groups=JOIN)], "copartition group"),
        ([part("a", state_changelog_topics=[TopicInfo(name="c", partitions=1)])], "undefined"),
    ],
)
def test_an_invalid_topology_is_explained(parts, why):
    assert why in wrong_with_topology(topology(*parts))
