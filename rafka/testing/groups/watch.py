"""Follows the requests of consumers at one node, to know what its coordinator does not: who reads what.

A member learns its partitions, then looks up where to start, and only then fetches. A record that is written between
its assignment and that lookup is skipped by a consumer that starts at the latest offset.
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
    """The fetches of one connection. session: what it asks for now; fetched_at: when it last asked for each."""

    client_id: str
    share_group: str | None
    session: set[TopicAndIndex] = attrs.Factory(set)
    fetched_at: dict[TopicAndIndex, MonoNs] = attrs.Factory(dict)


@attrs.define
class ConsumerWatch:
    """Only its node's thread uses it.

    attending: the groups whose members a connection serves. assigned_at: when a member last got an assignment.
    to_revoke: the cooperative groups that get no partitions until every member has given its own up.
    owned: what each member of the consumer protocol has last acknowledged, by group and member id.
    """

    fetches: dict[ConnId, ConnectionFetches] = attrs.Factory(dict)
    attending: dict[ConnId, set[str]] = attrs.Factory(dict)
    assigned_at: dict[str, MonoNs] = attrs.Factory(dict)
    to_revoke: set[str] = attrs.Factory(set)
    owned: dict[tuple[str, str], set[TopicIdPartition]] = attrs.Factory(dict)

    def requested(self, event: Requested, image: Image, now: MonoNs) -> None:
        """Take note of a client's request."""
        match body := event.body:
            case FetchRequest():
                own = self._fetches_of(event, None)
                added = [(one, each.partition) for one in body.topics for each in one.partitions]
                _update(
                    own.session, added, body.forgotten_topics_data, image, is_full=body.session_epoch <= 0
                )
                own.fetched_at |= dict.fromkeys(own.session, now)
            case ShareFetchRequest():
                own = self._fetches_of(event, body.group_id)
                # The broker chooses where a share group starts, while it serves the fetch before this one.
                own.fetched_at |= dict.fromkeys(own.session if body.share_session_epoch > 0 else (), now)
                shared = [(one, each.partition_index) for one in body.topics for each in one.partitions]
                is_full = body.share_session_epoch == 0
                _update(own.session, shared, body.forgotten_topics_data, image, is_full=is_full)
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
        """Return the partitions of a topic that a connection's last fetch was for, also by its session."""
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
    def name_of(entry: Any) -> str:
        known = image.topic_by_id(entry.topic_id)
        return getattr(entry, "topic", "") if known is None else known.name

    if is_full:
        session.clear()
    session.difference_update((name_of(entry), index) for entry in forgotten for index in entry.partitions)
    session.update((name_of(entry), index) for entry, index in added)
