"""Decides an admitted StreamsGroupHeartbeat of a member that joins or stays.

    1  store what the member says about itself
    2  raise the group epoch if members, topics or settings have changed
    3  compute a target assignment for that epoch, unless a delay is running
    4  move the member one step towards its target

`write` stores the group's records, and applies them at once. `_configured` has the tasks that follow from the
topology and the existing topics. Its `obstacle` says why there can be no tasks yet, such as a missing topic.

Source: `GroupMetadataManager.streamsGroupHeartbeat` of Kafka 4.4.
"""

from collections.abc import Iterator
from copy import copy
from functools import partial
from typing import Final

from rafka.core.api.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest
from rafka.core.api.streams_group_heartbeat_response import Status, StreamsGroupHeartbeatResponse, TaskIds
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.group import GroupConfig
from rafka.core.coordinator.group.history import ID_REUSED, JOINED, REPLACED, TOPICS_CHANGED, Cause, caused_by
from rafka.core.coordinator.group.modern.fan_out import MESSAGE_MAX
from rafka.core.coordinator.group.streams.admission import JOIN_EPOCH, STATIC_LEAVE_EPOCH
from rafka.core.coordinator.group.streams.assignor import TaskCandidate, assign_tasks
from rafka.core.coordinator.group.streams.endpoints import endpoints_of
from rafka.core.coordinator.group.streams.reconciliation import UNRELEASED_TASKS, MemberTasks, reconciled
from rafka.core.coordinator.group.streams.records import SESSION, StreamsWriter
from rafka.core.coordinator.group.streams.tasks import TaskRoles, task_lists
from rafka.core.coordinator.group.streams.topics import configured_topology, create_missing
from rafka.core.coordinator.group.streams.topology import REFUSED_BY_POLICY, StreamsStatus
from rafka.core.stored.streams_group_member_metadata_value import (
    Endpoint,
    KeyValue,
    StreamsGroupMemberMetadataValue,
)
from rafka.core.stored.streams_group_metadata_value import LastAssignmentConfig

_INITIAL_DELAY: Final = ("initial delay",)
_DESCRIPTION_BACKOFF: Final = ("description",)
_DESCRIPTION_BACKOFF_MS: Final = 30_000


class StreamsHeartbeat:
    """One heartbeat while it is decided."""

    def __init__(
        self, write: StreamsWriter, request: StreamsGroupHeartbeatRequest, config: GroupConfig
    ) -> None:
        self._write = write
        self._store = write.store
        self._group = write.group
        self._update = write.update
        self._request = request
        self._member_id = request.member_id
        self._joins = request.member_epoch == JOIN_EPOCH
        self._config = config
        self._configured = configured_topology(write.group, write.store)

    def decide(
        self, client: ClientIdentity, owned: TaskRoles | None, version: int
    ) -> StreamsGroupHeartbeatResponse:
        """Write the records and return the response. `owned` is the tasks that the member reports, if it reports
        them.
        """
        store = self._store
        group = self._group
        config = self._config
        if group.is_empty and config.streams_initial_rebalance_delay_ms:
            store.set_timer(group, _INITIAL_DELAY, config.streams_initial_rebalance_delay_ms, self._update)
        self._replace_static()
        self._update_epoch(self._update_member(client))
        self._take_offsets()
        delay = self._update_target()
        before = group.tasks_of(self._member_id)
        after = self._reconcile(owned)
        store.set_timer(group, (SESSION, self._member_id), config.streams_session_timeout_ms, self._update)
        if self._joins and group.creation_error.startswith(REFUSED_BY_POLICY):
            # A limit has refused the internal topics. That status would stop the new member, and may be outdated.
            group.creation_error = ""
        create_missing(group, store, client, self._update)
        if self._request.shutdown_application:
            group.request_shutdown(self._member_id)
        endpoints_epoch, endpoints = endpoints_of(group, store.image)
        response = StreamsGroupHeartbeatResponse(
            member_id=self._member_id,
            member_epoch=after.epoch,
            heartbeat_interval_ms=config.streams_heartbeat_interval_ms,
            task_offset_interval_ms=config.streams_task_offset_interval_ms,
            acceptable_recovery_lag=config.streams_acceptable_recovery_lag,
            status=[
                Status(status_code=code, status_detail=text[:MESSAGE_MAX])
                for code, text in self._statuses(delay, version)
            ],
            topology_description_required=version >= 1 and self._asks_for_description(),
            endpoint_information_epoch=endpoints_epoch,
        )
        if endpoints_epoch != self._request.endpoint_information_epoch:
            response.partitions_by_user_endpoint = endpoints
        # A member that reports other tasks than it was given may have missed a response.
        if self._joins or before.assigned != after.assigned or owned not in (None, after.assigned):
            response.active_tasks, response.standby_tasks, response.warmup_tasks = task_lists(
                after.assigned, TaskIds
            )
        return response

    def _replace_static(self) -> None:
        """Pass the records of a static member that has left to its successor."""
        group = self._group
        write = self._write
        former = group.static_members.get(self._request.instance_id or "", self._member_id)
        if group.tasks_of(former).epoch == STATIC_LEAVE_EPOCH:
            member = group.members[former]
            target = group.target.get(former, {})
            tasks = group.tasks_of(former)
            if self._member_id != former and self._member_id in group.members:
                write.fence(self._member_id, ID_REUSED)
            write.remove(former, REPLACED)
            write.member(self._member_id, member)
            write.target(self._member_id, target)
            write.current(self._member_id, tasks)

    def _update_member(self, client: ClientIdentity) -> Cause | None:
        """Store the member's metadata. Return the cause for a new assignment, if the change calls for one."""
        before = self._group.members.get(self._member_id)
        after = _updated(before, self._request, client)
        if after == before:
            return None
        self._write.member(self._member_id, after)
        if before is None:
            return caused_by(self._member_id, after, JOINED)
        if after.instance_id is None or _placement(before) != _placement(after):
            return caused_by(
                self._member_id, after, "the member's process, rack, tags or other metadata changed"
            )
        return None

    def _update_epoch(self, member_cause: Cause | None) -> None:
        group = self._group
        settings = {
            "num.standby.replicas": str(self._config.streams_num_standby_replicas),
            "rack.aware.assignment.tags": ",".join(self._config.streams_rack_aware_assignment_tags),
        }
        metadata = copy(group.metadata)
        metadata.metadata_hash = group.topics_hash
        metadata.validated_topology_epoch = group.topology.epoch if self._configured.obstacle is None else -1
        metadata.last_assignment_configs = [
            LastAssignmentConfig(key=key, value=text) for key, text in settings.items() if text
        ]
        if member_cause is not None:
            self._write.next_epoch(metadata, member_cause)
        elif metadata.last_assignment_configs != group.metadata.last_assignment_configs:
            self._write.next_epoch(metadata, Cause("the group's assignment settings changed"))
        elif metadata != group.metadata:
            self._write.next_epoch(metadata, Cause(TOPICS_CHANGED))

    def _take_offsets(self) -> None:
        group = self._group
        request = self._request
        for kept, sent in (
            (group.task_offsets, request.task_offsets),
            (group.task_end_offsets, request.task_end_offsets),
        ):
            if sent is not None:
                offsets = (
                    ((reported.subtopology_id, reported.partition), reported.offset) for reported in sent
                )
                kept[self._member_id] = {
                    task: offset for task, offset in offsets if self._configured.has(task)
                }

    def _update_target(self) -> str | None:
        """Bring the target assignment up to date, or return the name of the setting that delays it."""
        group = self._group
        wall_ms = self._update.now.wall
        if self._store.has_timer(group, _INITIAL_DELAY):
            return "streams.initial.rebalance.delay.ms"
        if group.target_metadata.assignment_epoch >= group.metadata.epoch:
            return None
        target_age_ms = wall_ms - group.target_metadata.assignment_timestamp
        if 0 <= target_age_ms < self._config.streams_assignment_interval_ms:
            return "streams.assignment.interval.ms"
        candidates = {
            member_id: TaskCandidate(
                member.process_id, group.tasks_of(member_id).assigned, group.task_offsets.get(member_id, {})
            )
            for member_id, member in group.members.items()
        }
        stateful = {
            subtopology.subtopology_id
            for subtopology in group.topology.subtopologies
            if subtopology.state_changelog_topics
        }
        target = assign_tasks(
            candidates, self._configured.task_counts, stateful, self._config.streams_num_standby_replicas
        )
        for member_id, tasks in target.items():
            if tasks != group.target.get(member_id):
                self._write.target(member_id, tasks)
        self._write.target_epoch(wall_ms)
        return None

    def _reconcile(self, owned: TaskRoles | None) -> MemberTasks:
        group = self._group
        member_id = self._member_id
        is_blocked = partial(group.is_blocked, member_id)
        tasks = before = group.tasks_of(member_id)
        if self._joins:  # it runs nothing, and may have moved to a process that has some of its tasks
            assigned = {task: role for task, role in tasks.assigned.items() if not is_blocked(task, role)}
            tasks = MemberTasks(JOIN_EPOCH, JOIN_EPOCH, UNRELEASED_TASKS, assigned, {}, tasks.since)
        tasks = reconciled(
            tasks, group.target.get(member_id, {}), group.target_metadata.assignment_epoch, owned, is_blocked
        )
        if tasks is not before and tasks != before:
            self._write.current(member_id, tasks)
        return tasks

    def _statuses(self, delay: str | None, version: int) -> Iterator[tuple[StreamsStatus, str]]:
        group = self._group
        member = group.members[self._member_id]
        if member.topology_epoch < group.topology.epoch:
            yield (
                StreamsStatus.STALE_TOPOLOGY,
                f"The group has the newer topology epoch {group.topology.epoch}.",
            )
        if delay is not None:
            yield StreamsStatus.ASSIGNMENT_DELAYED, f"The assignment waits for {delay}."
        if self._configured.obstacle is not None:
            status, text = self._configured.obstacle
            yield status, f"{text}; Creation failed: {group.creation_error}" if group.creation_error else text
        if group.shutdown_by is not None:
            yield (
                StreamsStatus.SHUTDOWN_APPLICATION,
                f"Member {group.shutdown_by} asked the application to shut down.",
            )
        tags = {tag.key for tag in member.client_tags}
        missing = [
            f"client.tag.{tag}" for tag in self._config.streams_rack_aware_assignment_tags if tag not in tags
        ]
        if missing and version >= 1:
            yield StreamsStatus.MISSING_CLIENT_TAGS, f"The group expects the settings {', '.join(missing)}."

    def _asks_for_description(self) -> bool:
        """Decide whether this member is the one to send the description of the topology."""
        store = self._store
        group = self._group
        is_current = group.members[self._member_id].topology_epoch == group.topology.epoch
        if group.description is not None or not is_current or store.has_timer(group, _DESCRIPTION_BACKOFF):
            return False
        store.set_timer(group, _DESCRIPTION_BACKOFF, _DESCRIPTION_BACKOFF_MS, self._update)
        return True


def _updated(
    before: StreamsGroupMemberMetadataValue | None,
    request: StreamsGroupHeartbeatRequest,
    client: ClientIdentity,
) -> StreamsGroupMemberMetadataValue:
    """Return a member's metadata after a request, which omits what has not changed."""
    member = copy(before) or StreamsGroupMemberMetadataValue(instance_id=None, rack_id=None)
    member.client_id, member.client_host = client.client_id or "", f"/{client.host}"
    member.instance_id = request.instance_id or member.instance_id
    member.rack_id = request.rack_id or member.rack_id
    member.process_id = request.process_id or member.process_id
    if request.rebalance_timeout_ms >= 0:
        member.rebalance_timeout_ms = request.rebalance_timeout_ms
    if request.topology is not None:
        member.topology_epoch = request.topology.epoch
        member.user_endpoint = None
    if request.user_endpoint is not None:
        member.user_endpoint = Endpoint(host=request.user_endpoint.host, port=request.user_endpoint.port)
    if request.client_tags is not None:
        tags = {tag.key: tag.value for tag in request.client_tags}
        member.client_tags = [KeyValue(key=key, value=tags[key]) for key in sorted(tags)]
    return member


def _placement(member: StreamsGroupMemberMetadataValue) -> object:
    """Return the part of a static member's metadata whose change causes a rebalance."""
    return member.topology_epoch, member.process_id, member.rack_id, member.client_tags
