"""Removes the groups and transactional ids of deleted tenants from the shards that this broker serves.

No client of a tenant can reach them any more, so there is no hurry: a group goes once its members have timed out. The
search repeats because a shard may have been offline, or elsewhere, when its tenant was deleted.
"""

from itertools import islice
from typing import Final

from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.events import PeerEvent
from rafka.core.metadata.topics.names import TRANSACTION_STATE
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.tenants.meter import group_ids
from rafka.core.shape import mutable
from rafka.core.types import Now

SEARCH_INTERVAL_NS: Final = 10_000_000_000
GROUPS_MAX: Final = 500
"""The groups that one tick deletes."""


@mutable(repr=False)
class OrphanCleaner:
    """Periodically searches this broker's coordinators for the groups and transactional ids of deleted tenants."""

    coordinators: Coordinators
    due_ns: int = 0
    """The time of the next search."""
    _is_deleting: bool = False

    def tick(self, now: Now) -> None:
        """Search when it is due, and at every tick while there are orphans."""
        coordinators = self.coordinators
        tenants = self.coordinators.image.tenants
        # Ids count up from 1, so if there are as many tenants as the last id, none has ever been deleted.
        if now.mono < self.due_ns or self._is_deleting or len(tenants.by_name) == tenants.last_id:
            return
        self.due_ns = now.mono + SEARCH_INTERVAL_NS
        if groups := list(islice(filter(tenants.is_orphan, group_ids(coordinators)), GROUPS_MAX)):
            self.due_ns = 0
            self._is_deleting = True
            coordinators.brokers.send(
                self, coordinators.image.node_id, DeleteGroupsRequest(groups_names=groups)
            )
        transactions = coordinators.find(TRANSACTION_STATE)
        if transactions is not None:
            for index, shard in list(transactions.shards.items()):
                if keys := list(filter(tenants.is_orphan, shard.states)):
                    self.due_ns = 0
                    shard.pick_overdue(keys, now)
                    transactions.tick(index, now)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Ignore the result of a deletion: the next search finds the groups that are left."""
        del event, now
        self._is_deleting = False
