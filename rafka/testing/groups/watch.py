"""Observes consumers' requests at one node, to learn what the coordinator does not know: who fetches what.

A member learns its partitions, then looks up where to start, and only then fetches. A consumer that starts at the
latest offset skips a record that is written before that lookup. So a test has to wait for the fetch, not just for
the assignment.
"""

from collections.abc import Iterable
from typing import Any

import attrs

from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.share_fetch_request import ShareFetchRequest
from rafka.core.api.sync_group_request import SyncGroupRequest
from rafka.core.coordinator.group.consumer.reconciliation import flattened
from rafka.core.effects import Reply
from rafka.core.events import Requested
from rafka.core.metadata.image import Image
from rafka.core.types import ConnId, MonoNs, TopicIdPartition

TopicAndIndex = tuple[str, int]
COOPERATIVE = "cooperative-sticky"
"""The assignor whose members keep their partitions in a rebalance, and join again if they had to give any up."""


@attrs.define
class ConnectionFetches:
    """The partitions that one connection fetches."""

    client_id: str
    share_group: str | None
    """The share group that it fetches for, or None for ordinary fetches."""
    session: set[TopicAndIndex] = attrs.Factory(set)
    """The partitions in its fetch session."""
    fetched_at: dict[TopicAndIndex, MonoNs] = attrs.Factory(dict)
    """When it last fetched each partition."""


@attrs.define
class ConsumerWatch:
    """What one node has observed of consumers. Only that node's thread uses it."""

    fetches: dict[ConnId, ConnectionFetches] = attrs.Factory(dict)
    attending: dict[ConnId, set[str]] = attrs.Factory(dict)
    """For each connection, the groups for which it has sent a heartbeat or SyncGroup."""
    assigned_at: dict[str, MonoNs] = attrs.Factory(dict)
    """For each group, when a member last got an assignment."""
    to_revoke: set[str] = attrs.Factory(set)
    """The cooperative groups that get no partitions until every member has given up its own."""
    owned: dict[tuple[str, str], set[TopicIdPartition]] = attrs.Factory(dict)
    """The partitions that each member of a KIP-848 group last acknowledged, by group and member id."""

    def requested(self, event: Requested, image: Image, now: MonoNs) -> None:
        """Take note of a client's request."""
        match body := event.body:
            case FetchRequest():
                connection = self._fetches_of(event, None)
                added = [(topic, entry.partition) for topic in body.topics for entry in topic.partitions]
                _update(
                    connection.session,
                    added,
                    body.forgotten_topics_data,
                    image,
                    is_full=body.session_epoch <= 0,
                )
                connection.fetched_at |= dict.fromkeys(connection.session, now)
            case ShareFetchRequest():
                connection = self._fetches_of(event, body.group_id)
                # The broker chooses where a share group starts, while it serves the fetch before this one.
                connection.fetched_at |= dict.fromkeys(
                    connection.session if body.share_session_epoch > 0 else (), now
                )
                shared = [
                    (topic, entry.partition_index) for topic in body.topics for entry in topic.partitions
                ]
                is_full = body.share_session_epoch == 0
                _update(connection.session, shared, body.forgotten_topics_data, image, is_full=is_full)
            case SyncGroupRequest() | HeartbeatRequest() | ConsumerGroupHeartbeatRequest():
                self.attending.setdefault(event.conn, set()).add(body.group_id)
                if isinstance(body, SyncGroupRequest):
                    self.assigned_at[body.group_id] = now
                elif isinstance(body, ConsumerGroupHeartbeatRequest) and body.topic_partitions is not None:
                    self.owned[body.group_id, body.member_id] = set(flattened(body.topic_partitions))
            case _:
                pass

    def answered(self, reply: Reply, now: MonoNs) -> None:
        """Take note of a response."""
        if isinstance(reply.body, ConsumerGroupHeartbeatResponse) and reply.body.assignment is not None:
            self.assigned_at |= dict.fromkeys(self.attending.get(reply.conn, ()), now)

    def disconnected(self, conn: ConnId) -> None:
        """Forget a connection."""
        self.fetches.pop(conn, None)
        self.attending.pop(conn, None)

    def partitions_fetched(self, conn: ConnId, topic: str) -> list[int]:
        """Return the partitions of a topic that a connection fetches, including those only implied by its session."""
        return sorted(index for name, index in self.fetches[conn].session if name == topic)

    def _fetches_of(self, event: Requested, share_group: str | None) -> ConnectionFetches:
        if event.conn not in self.fetches:
            self.fetches[event.conn] = ConnectionFetches(event.client_id or "", share_group)
        return self.fetches[event.conn]


def _update(
    session: set[TopicAndIndex],
    added: Iterable[tuple[Any, int]],
    forgotten: Iterable[Any],
    image: Image,
    *,
    is_full: bool,
) -> None:
    """Apply a fetch request to the partitions of its fetch session. A full request replaces them all."""

    def name_of(entry: Any) -> str:
        topic = image.topic_by_id(entry.topic_id)
        return getattr(entry, "topic", "") if topic is None else topic.name

    if is_full:
        session.clear()
    session.difference_update((name_of(entry), index) for entry in forgotten for index in entry.partitions)
    session.update((name_of(entry), index) for entry, index in added)
