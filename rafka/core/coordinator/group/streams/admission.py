"""The checks of a StreamsGroupHeartbeat, which all come before its first record. Each raises GroupError.

Source: `GroupCoordinatorService` and `GroupMetadataManager` of Kafka 4.4.
"""

from typing import Final

from rafka.core.api.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest, Topology
from rafka.core.coordinator.group.modern.group import GroupError, check_size
from rafka.core.coordinator.group.streams.group import StreamsGroup
from rafka.core.coordinator.group.streams.tasks import ACTIVE, TaskRoles
from rafka.core.coordinator.group.streams.topology import ConfiguredTopology, wrong_with_topology
from rafka.core.errors import ErrorCode
from rafka.core.message import decode, encode
from rafka.core.stored.streams_group_topology_value import StreamsGroupTopologyValue

JOIN_EPOCH: Final = 0
STATIC_LEAVE_EPOCH: Final = -2
TOPOLOGY_BYTES_MAX: Final = 1_000_000
"""A topology must fit into a batch of the offsets topic."""


def check_form(request: StreamsGroupHeartbeatRequest) -> None:
    """Check the fields of a heartbeat that do not depend on the group."""
    ids = request.group_id, request.member_id, request.instance_id, request.rack_id
    lists = [request.active_tasks, request.standby_tasks, request.warmup_tasks]
    epoch = request.member_epoch
    joins = epoch == JOIN_EPOCH
    offsets = request.task_offsets or (), request.task_end_offsets or ()
    repeats = any(
        len({(offset.subtopology_id, offset.partition) for offset in reported}) < len(reported)
        for reported in offsets
    )
    for is_invalid, message in (
        (
            any(identifier is not None and not identifier.strip() for identifier in ids),
            "No group, member, instance or rack id may be empty.",
        ),
        (epoch < STATIC_LEAVE_EPOCH, "The member epoch must be at least -2."),
        (
            epoch == STATIC_LEAVE_EPOCH and request.instance_id is None,
            "Only a static member can leave with epoch -2.",
        ),
        (joins and request.rebalance_timeout_ms < 0, "A joining member must give its rebalance timeout."),
        (joins and lists != [[], [], []], "A joining member must report empty lists of tasks."),
        (joins != (request.topology is not None), "The topology must be sent when joining, and only then."),
        (0 < lists.count(None) < len(lists), "Active, standby and warm-up tasks must be reported together."),
        (repeats, "The offset of a task is reported twice."),
    ):
        if is_invalid:
            raise GroupError(ErrorCode.INVALID_REQUEST, message)
    check_size("client tags", [tag.key + tag.value for tag in request.client_tags or ()])


def checked_topology(sent: Topology) -> StreamsGroupTopologyValue:
    """Return the stored form of a valid topology."""
    data = encode(sent, 0)
    if len(data) > TOPOLOGY_BYTES_MAX:
        raise GroupError(
            ErrorCode.STREAMS_INVALID_TOPOLOGY, f"The topology exceeds {TOPOLOGY_BYTES_MAX} bytes."
        )
    if any(subtopology.source_topic_regex for subtopology in sent.subtopologies):
        raise GroupError(ErrorCode.INVALID_REQUEST, "Patterns of source topics need group.protocol=classic.")
    topology = decode(StreamsGroupTopologyValue, 0, data)  # the two messages have the same layout
    if (problem := wrong_with_topology(topology)) is not None:
        raise GroupError(ErrorCode.STREAMS_INVALID_TOPOLOGY, problem)
    return topology


def check_join(
    group: StreamsGroup,
    request: StreamsGroupHeartbeatRequest,
    topology: StreamsGroupTopologyValue,
    size_max: int,
) -> None:
    """Check that an existing group can take a member. A static member may repeat its own join."""
    # The holder is the member that has this instance id now, or else the joining member itself.
    holder_id = group.static_members.get(request.instance_id or "", request.member_id)
    if holder_id not in group.members and len(group.members) >= size_max:
        raise GroupError(
            ErrorCode.GROUP_MAX_SIZE_REACHED, f"group.streams.max.size allows {size_max} members."
        )
    if holder_id != request.member_id and group.tasks_of(holder_id).epoch != STATIC_LEAVE_EPOCH:
        raise GroupError(ErrorCode.UNRELEASED_INSTANCE_ID, f"Member {holder_id} still has this instance id.")
    ours, theirs = (
        (version.epoch, {subtopology.subtopology_id: subtopology for subtopology in version.subtopologies})
        for version in (group.topology, topology)
    )
    # An epoch of -1 means that the group has no topology yet. A member with an older topology may join.
    if 0 <= group.topology.epoch <= topology.epoch and ours != theirs:
        message = (
            "The topology differs from the group's. Use a new application.id, or delete the group first."
        )
        raise GroupError(ErrorCode.INVALID_REQUEST, message)


def check_member(group: StreamsGroup, member_id: str, instance_id: str | None) -> None:
    """Check that the sender of a request is a member."""
    holder_id = member_id if instance_id is None else group.static_members.get(instance_id)
    if holder_id not in group.members:
        raise GroupError(
            ErrorCode.UNKNOWN_MEMBER_ID, f"{member_id} is not a member of group {group.group_id}."
        )
    if holder_id != member_id:
        raise GroupError(ErrorCode.FENCED_INSTANCE_ID, f"Member {holder_id} now has this instance id.")


def check_epoch(group: StreamsGroup, request: StreamsGroupHeartbeatRequest, owned: TaskRoles | None) -> None:
    """Check a member's epoch. The previous one passes if the member has only missed a response."""
    tasks = group.tasks_of(request.member_id)
    if request.member_epoch == tasks.epoch:
        return
    runs_only_assigned_tasks = owned is not None and all(
        tasks.assigned.get(task) in (role, ACTIVE) for task, role in owned.items()
    )
    if not (runs_only_assigned_tasks and request.member_epoch == tasks.previous_epoch < tasks.epoch):
        message = f"The member's epoch is {tasks.epoch}, not {request.member_epoch}. It must drop its tasks and rejoin."
        raise GroupError(ErrorCode.FENCED_MEMBER_EPOCH, message)


def check_owned(group: StreamsGroup, configured: ConfiguredTopology, owned: TaskRoles) -> None:
    """Check that the reported tasks exist, or did until their topics were replaced."""
    if configured.obstacle is not None:  # topics are missing or wrongly partitioned, so the tasks are unknown
        return
    for task in owned:
        if not configured.has(task) and task not in group.holders:
            raise GroupError(ErrorCode.INVALID_REQUEST, f"The topology has no task {task[0]}_{task[1]}.")
