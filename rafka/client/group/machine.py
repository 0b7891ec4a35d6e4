"""The state machine of a classic group's member that fetches no records itself.

It is for a program that reads its assigned partitions in its own way, such as `rafka consume --group`. Joining,
heartbeats and offsets are those of the consumer (`ConsumerMembership`).
"""

from collections.abc import Iterable, Mapping, Sequence

from rafka.client.errors import Closed, CommitFailed
from rafka.client.group.member import ConsumerMembership
from rafka.client.machine import ClientMachine
from rafka.client.network.topology import Topology
from rafka.client.offsets import Position, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import Steps
from rafka.client.settings import ClientSettings, ConsumerSettings, check_consumer
from rafka.core.machine import Entropy
from rafka.core.types import MonoNs, Now


class GroupMemberMachine(ClientMachine):
    """A member of a classic consumer group, without I/O. Its owner joins again when `membership.must_rejoin` is set."""

    def __init__(self, settings: ClientSettings, consuming: ConsumerSettings, entropy: Entropy) -> None:
        check_consumer(consuming)
        super().__init__(settings, entropy)
        self.membership = ConsumerMembership(self.cluster, consuming, self.scripts)

    def join(self, topics: Sequence[str], now: Now) -> Pending[list[TopicPartition]]:
        """Join, or join again, and return the assigned partitions. The wait for other members has no time limit."""
        self._must_be_open()
        return self.scripts.run(self._join(topics), now, "joining the group")

    def _join(self, topics: Sequence[str]) -> Steps[list[TopicPartition]]:
        assignment = yield from self.membership.join(topics)
        return [TopicPartition(topic, index) for topic, indexes in assignment.items() for index in indexes]

    def committed(
        self, partitions: Iterable[TopicPartition], topology: Topology, now: Now
    ) -> Pending[dict[TopicPartition, Position]]:
        """Return the group's committed positions, once no open transaction can change them.

        `topology` is the metadata by which the owner reads, and must not change. Its topic ids also apply to the
        commits that follow, so that no position reaches another topic of the same name.
        """
        self.membership.pinned_topics = topology
        return self.run(self.membership.committed(partitions), now, "fetching the committed offsets")

    def commit(self, positions: Mapping[TopicPartition, Position], now: Now) -> Pending[None]:
        """Commit positions. Fails with CommitFailed if the member's generation has ended."""
        return self.run(self._commit(positions), now, "a commit")

    def _commit(self, positions: Mapping[TopicPartition, Position]) -> Steps[None]:
        membership = self.membership
        if membership.generation < 0:  # an empty group would accept this commit from anyone
            raise CommitFailed(f"group {membership.group_id} has removed this member")
        try:
            yield from membership.commit(positions)
        except CommitFailed:
            membership.must_rejoin = True
            raise

    def leave(self, now: Now) -> Pending[None]:
        """Stop all operations and leave the group, so that it rebalances without waiting for the session timeout."""
        self.scripts.stop_all(Closed("the member is leaving"))
        return self.run(self.membership.leave(), now, "leaving the group")

    def _tick(self, now: Now) -> None:
        self.membership.tick(now)

    def _due(self) -> MonoNs | None:
        return self.membership.deadline()
