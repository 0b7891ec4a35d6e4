"""Checks that acknowledged offset commits survive a change or restart of their coordinator (invariant GR3).

The check sends no requests. It watches those of the library's clients, and reads the coordinators' memory.
"""

from collections.abc import Callable, Iterable

from rafka.client.consumer.position_lookup import Positions
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.offsets import TopicPartition
from rafka.client.script import Steps
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC, partition_for
from rafka.core.node.node import Node
from rafka.sim.oracles.allowances import DEPOSED_COORDINATOR
from rafka.sim.oracles.ledger import Ledger


def watch_offsets(client: CoordinatorClient, ledger: Ledger, may_be_stale: Callable[[str], bool]) -> None:
    """Report to the ledger each attempt of a client to commit or fetch offsets.

    Single attempts matter, because an unanswered one may take effect later. `may_be_stale` says whether a deposed
    coordinator still serves a group.
    """
    group, commit, fetch = client.group_id, client._commit_once, client._committed_once  # noqa: SLF001

    def watched_commit(left: Positions, member_id: str, generation: int) -> Steps[None]:
        attempts = ledger.commits(
            group, {str(partition): position.offset for partition, position in left.items()}, generation
        )
        yield from commit(left, member_id, generation)
        if not ledger.may_lose_commits(group):
            ledger.committed(attempts)

    def watched_fetch(partitions: list[TopicPartition]) -> Steps[Positions]:
        since, was_stale = ledger.instant(), may_be_stale(group)
        positions = yield from fetch(partitions)
        if not ledger.allows(DEPOSED_COORDINATOR, when=was_stale or may_be_stale(group)):
            for partition in partitions:
                ledger.fetched(
                    group,
                    str(partition),
                    positions[partition].offset if partition in positions else -1,
                    since,
                )
        return positions

    # Attributes of the instance hide the methods, so other clients stay unwatched.
    vars(client).update(_commit_once=watched_commit, _committed_once=watched_fetch)


def check_coordinators(nodes: Iterable[Node], ledger: Ledger) -> None:
    """Check the offsets that the coordinators of a cluster at rest have loaded. Raises: Violation."""
    for node in nodes:
        offsets_topic = node.image.topic(OFFSETS_TOPIC)
        if offsets_topic is None:
            continue
        for group, key in ledger.commit_keys:
            if (
                shard := node.groups.shards.get(partition_for(group, len(offsets_topic.partitions)))
            ) is not None:
                topic, _, index = key.rpartition("-")
                committed = shard.offsets.find(group, (topic, int(index)))
                ledger.fetched(group, key, -1 if committed is None else committed.offset, ledger.instant())
