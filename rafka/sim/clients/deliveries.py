"""Tracks the records that a consumer group has received, to check that it gets each acknowledged one (GR5)."""

import attrs

from rafka.sim.clients.shared_state import SharedState
from rafka.sim.oracles.allowances import DELETED_RECORDS


@attrs.define(eq=False)
class GroupDeliveries:
    """The offsets delivered to all past and present members of one group, by partition."""

    group: str
    given: dict[str, set[int]] = attrs.field(factory=dict)
    """The delivered offsets, by partition key (`topic-index`)."""

    def missing(self, shared: SharedState, key: str, before: int) -> list[int]:
        """Return the acknowledged offsets below `before` that no member received, unless their loss is permitted."""
        ledger = shared.ledger
        is_deleting = ledger.deletes or ledger.book(key).may_delete > 0
        if ledger.may_lose(key) or ledger.allows(DELETED_RECORDS, when=is_deleting):
            return []
        delivered = self.given.get(key, set())
        return [offset for offset in ledger.book(key).acked if offset < before and offset not in delivered]

    def is_through(self, shared: SharedState) -> bool:
        """Return whether the group has received all required records."""
        keys = [topic.key(index) for topic in shared.topics.values() for index in range(topic.partitions)]
        return all(
            not self.missing(shared, key, 1 << 62) or shared.ledger.may_be_unreadable(key) for key in keys
        )
