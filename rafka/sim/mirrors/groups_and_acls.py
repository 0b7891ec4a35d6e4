"""Groups of every type, group settings and ACLs, in runs with the knob `mirror_groups`.

Whenever a cluster begins to take the writes, an administrator changes all of these there. After a failover, that
happens before the mirror is reversed, so the former source learns of the changes only later.

A `site` is one of the simulated clusters, and BUSY the partition that the groups read. `_insist` repeats a command
until it succeeds. The invariant MR11 says that group offsets follow the source, and MR12 that ACLs and settings do.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar, cast

from rafka.admin.mirrors.inventory import group_progress
from rafka.client.errors import check
from rafka.client.group.requests import find_coordinator
from rafka.client.network.topology import Topology
from rafka.client.script import Steps, call
from rafka.client.share.offsets import alter_start_offsets
from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from rafka.core.api.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest, Subtopology
from rafka.core.api.streams_group_heartbeat_request import Topology as StreamsTopology
from rafka.core.api.streams_group_heartbeat_response import StreamsGroupHeartbeatResponse
from rafka.core.config.resource_types import GROUP
from rafka.core.security.acl.model import Acl, AclOperation, ResourceType
from rafka.sim.mirrors.clients import BUSY
from rafka.sim.mirrors.site import OperatedCluster
from rafka.sim.mirrors.steps import MirrorOperator
from rafka.sim.oracles.ledger import Ledger, Violation

T = TypeVar("T")
AUTHORIZER: Final = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
CONSUMERS, STREAMS, WORKERS = GROUPS = "consumers", "streams", "workers"
"""A consumer group, a streams group and a share group. The readers of `clients.py` are a classic group."""
SETTING: Final = "share.record.lock.duration.ms"
FIRST_ACLS: Final = 8
"""Only the ACLs of the start are revoked, because a delayed retry of a later grant could undo a revocation."""
_LEAVE_EPOCH: Final = -1


def _reading(number: int) -> Acl:
    return Acl(f"User:user-{number}", AclOperation.READ, ResourceType.TOPIC, BUSY.topic)


class GroupsAndAcls:
    """Makes the changes, and checks that the mirrors follow them."""

    def __init__(self, operator: MirrorOperator, ledger: Ledger) -> None:
        self._operator, self._ledger = operator, ledger
        self._changes = 0
        self._revoked: set[Acl] = set()
        """The revoked ACLs, without those whose revocation a failover has lost."""

    def _insist(self, command: Callable[[], T]) -> T:
        return cast("T", self._operator.insist("groups and ACLs", command))

    def _acls(self, site: OperatedCluster) -> set[Acl]:
        return set(self._insist(partial(site.admin, "describe_acls", None)))

    def _offsets(self, site: OperatedCluster) -> dict[str, int]:
        groups = self._insist(partial(site.script, group_progress, GROUPS))
        return {group_id: group.offsets[BUSY] for group_id, group in groups.items() if BUSY in group.offsets}

    def begin(self, site: OperatedCluster) -> None:
        """Create the first ACLs and the groups."""
        self._insist(partial(site.admin, "create_acls", list(map(_reading, range(FIRST_ACLS)))))
        self._insist(partial(site.script, _join_and_leave))
        self.change(site)

    def change(self, site: OperatedCluster) -> None:
        """Revoke an ACL and grant another, change a group setting, and move the groups to the end of their topic."""
        self._changes += 1
        self._revoked -= self._acls(site)
        revoked = _reading(self._changes % FIRST_ACLS)
        self._insist(partial(site.admin, "delete_acls", [revoked]))
        self._revoked.add(revoked)
        self._insist(partial(site.admin, "create_acls", [_reading(FIRST_ACLS + self._changes)]))
        self._insist(
            partial(site.admin, "alter_configs", WORKERS, {SETTING: str(30_000 + self._changes)}, kind=GROUP)
        )
        end = self._operator.history(site, BUSY).end
        for group_id in (CONSUMERS, STREAMS):
            self._insist(partial(site.admin, "alter_group_offsets", group_id, {BUSY: end}))
        self._insist(partial(site.script, _start_workers_at, end))

    def check_promotion(self, source: OperatedCluster, promoted: OperatedCluster) -> None:
        """Check that no group of a promoted cluster repeats work."""
        self._ledger.count("MR11")
        before, after = self._offsets(source), self._offsets(promoted)
        if any(after.get(group_id, offset) < offset for group_id, offset in before.items()):
            raise Violation("MR11", f"the groups were at {before}, and are at {after} after the promotion")

    def difference(self) -> str:
        """Describe the first thing that a mirror has not followed, or return "" if it has followed everything."""
        self._ledger.count("MR12")
        for site, source in self._operator.sources.items():
            acls, source_acls = self._acls(site), self._acls(source)
            if returned := self._revoked & (acls | source_acls):
                return f"MR12: the revoked ACL {min(returned)} is in the {site.name} or at its source"
            if missing := source_acls - acls:
                return f"MR12: the {site.name} lacks the ACL {min(missing)}"
            settings = [side.nodes()[0].image.group_configs.get(WORKERS) for side in (site, source)]
            if settings[0] != settings[1]:
                return f"MR12: the {site.name} has the group settings {settings[0]}, and its source {settings[1]}"
            offsets, source_offsets = self._offsets(site), self._offsets(source)
            end = self._operator.history(site, BUSY).end
            # Each group must have reached its offset at the source, as far as the mirror has the records.
            if any(
                not min(source_offsets.get(name, end), end) <= offsets.get(name, -1) <= end for name in GROUPS
            ):
                return f"MR11: the groups are at {offsets} in the {site.name}, and at {source_offsets} at its source"
        return ""


def _start_workers_at(topology: Topology, offset: int) -> Steps[None]:
    yield from alter_start_offsets(
        (yield from find_coordinator(topology, WORKERS)), WORKERS, [(BUSY, offset)]
    )


def _join_and_leave(topology: Topology) -> Steps[None]:
    """Give the consumer group and the streams group their types, which only a member can do."""
    consumer = ConsumerGroupHeartbeatRequest(
        group_id=CONSUMERS,
        member_id="member",
        rebalance_timeout_ms=1000,
        subscribed_topic_names=[BUSY.topic],
        topic_partitions=[],
    )
    thread = StreamsGroupHeartbeatRequest(
        group_id=STREAMS,
        member_id="member",
        rebalance_timeout_ms=1000,
        process_id="process",
        topology=StreamsTopology(subtopologies=[Subtopology(subtopology_id="0", source_topics=[BUSY.topic])]),
        active_tasks=[],
        standby_tasks=[],
        warmup_tasks=[],
    )
    node = yield from find_coordinator(topology, CONSUMERS)
    for heartbeat in (
        consumer,
        ConsumerGroupHeartbeatRequest(group_id=CONSUMERS, member_id="member", member_epoch=_LEAVE_EPOCH),
    ):
        check((yield from call(heartbeat, ConsumerGroupHeartbeatResponse, node=node)).error_code, CONSUMERS)
    node = yield from find_coordinator(topology, STREAMS)
    for request in (
        thread,
        StreamsGroupHeartbeatRequest(group_id=STREAMS, member_id="member", member_epoch=_LEAVE_EPOCH),
    ):
        check((yield from call(request, StreamsGroupHeartbeatResponse, node=node)).error_code, STREAMS)
