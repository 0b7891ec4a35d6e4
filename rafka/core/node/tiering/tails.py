"""Lets a new fork wait until its parent's newest records are in the object store.

A fork is a topic that begins with the tiered records of another topic, its parent. The parent's tail, the records
that are only on its disks, must be uploaded before the fork copies the parent's list of objects.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.config.remote.tiering import is_tiered
from rafka.core.config.setting import INT64_MAX
from rafka.core.coordinator.extents.shard import ExtentOperation
from rafka.core.events import Answered, PeerEvent
from rafka.core.metadata.topics.fork_origins import fork_origin
from rafka.core.metadata.topics.tiering_ends import has_parent_ended
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.tiering.client import send_update
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable
from rafka.core.types import MonoNs, Now

PAUSE_NS: Final = 10_000_000
PAUSE_MAX_NS: Final = 2_000_000_000
"""A request is repeated after a quarter of the time waited so far, within these two limits."""


@mutable(repr=False)
class TailWait:
    """Polls the parent's leader until it has uploaded all records that were stable at its first answer."""

    brokers: BrokerClient
    fork: Partition
    began_at: int
    on_done: Callable[[Now], None] | None
    """Called when the wait is over. Setting it to None gives the wait up."""
    parent_name: str = ""
    _offset: int = INT64_MAX
    """The offset up to which the parent must upload. The first answer sets it."""

    def ask(self, now: Now) -> None:
        """Send the next request. Its leader epoch keeps a leader that was deposed before the fork from answering."""
        image, index = self.brokers.image, self.fork.index
        if self.on_done is None or image.topic_by_id(self.fork.topic_id) is None:
            return
        origin = fork_origin(image, self.fork.topic)
        parent = None if origin is None else image.topic_by_id(origin.topic_id)
        if (
            parent is None
            or not is_tiered(image.own_config(parent.name))
            or has_parent_ended(image, self.fork.topic)
        ):
            reason = "its parent was deleted or made local before its newest records were uploaded"
            self.brokers.out.note(
                "warning", "fork may lack records", log=self.fork.log.directory, reason=reason
            )
            self.on_done(now)
            return
        state = parent.partitions[index]
        self.parent_name = parent.name
        request = UpdateExtentsRequest(
            operation=ExtentOperation.UPLOAD,
            topic_id=parent.topic_id,
            partition_index=index,
            leader_epoch=state.leader_epoch,
            offset=self._offset,
        )
        send_update(self.brokers, self, state.leader, request)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take the parent's answer."""
        body = event.body if isinstance(event, Answered) else None
        if self.on_done is None:
            return
        if isinstance(body, UpdateExtentsResponse) and not body.error_code:
            self._offset = body.wanted_offset
            if body.end_offset >= body.wanted_offset:
                self.on_done(now)
                return
        pause_ns = min(max((now.mono - self.began_at) // 4, PAUSE_NS), PAUSE_MAX_NS)
        self.brokers.out.alarms.set(self.ask, MonoNs(now.mono + pause_ns))
