"""The engine's membership of its streams group (KIP-1071): heartbeats, and the tasks that the broker assigns.

The member reports a task from the moment it is assigned until the engine has committed and closed it, so the broker
never reassigns a task that is still running here. The member id is kept in the state directory. A process that
restarts therefore replaces its former self, and nobody waits for a session to expire.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from rafka.client.admin_requests import describe_streams_group_request
from rafka.client.errors import BrokerError, ClientError, Closed, check, is_retriable
from rafka.client.group.coordinator import GROUP_LANE, CoordinatorClient
from rafka.client.group.heartbeats import JOIN, LEAVE, REMOVED
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import GENERAL, Sleep, Steps, call
from rafka.core.api.streams_group_describe_response import KeyValue as DescribedTag
from rafka.core.api.streams_group_describe_response import StreamsGroupDescribeResponse
from rafka.core.api.streams_group_heartbeat_request import (
    Endpoint,
    KeyValue,
    StreamsGroupHeartbeatRequest,
    TaskIds,
    TaskOffset,
)
from rafka.core.api.streams_group_heartbeat_response import StreamsGroupHeartbeatResponse
from rafka.core.backoff import Backoff
from rafka.core.coordinator.group.streams.tasks import ACTIVE, TaskId, roles_of, task_lists
from rafka.core.coordinator.group.streams.topology import REFUSED_BY_POLICY, StreamsStatus
from rafka.core.errors import ErrorCode
from rafka.core.record.crc32c import crc32c
from rafka.core.types import Now
from rafka.streams.plan import TopologyPlan
from rafka.streams.runtime.engine.group_topology import group_topology

REBALANCE_TIMEOUT_MS: Final = 300_000
OUTPUTS_TAG: Final = "rafka.outputs"
OUTPUTS_MAX: Final = 16
"""The most output topics that a member lists, as checksums, in its `OUTPUTS_TAG` client tag."""
FIRST_INTERVAL_MS: Final = 20
LONGEST_INTERVAL_MS: Final = 1_000
"""After a change, the heartbeat interval doubles up to this, unless the broker asks for a shorter one."""


class StreamsMembership:
    """One member of a streams group, which sends heartbeats and keeps the latest assignment.

    It takes these callbacks from the engine:

    - `is_empty` says whether a task has nothing to do, which holds for all but one of an undivided subtopology.
    - `running` returns the active tasks that are still open.
    - `stored` returns how much of each task's changelogs is on this disk. The assignor prefers a member that has
      the state.
    - `on_removal` is called with the reason when the group has removed the member, which so loses all its tasks.
    - `note` is called with each message for the log.
    """

    def __init__(
        self,
        cluster: NetworkClient,
        scripts: ScriptRunner,
        template: StreamsGroupHeartbeatRequest,
        *,
        is_empty: Callable[[TaskId], bool],
        running: Callable[[], list[TaskId]],
        stored: Callable[[], Mapping[TaskId, int]],
        on_removal: Callable[[str], None],
        note: Callable[[str], None],
    ) -> None:
        self.group = CoordinatorClient(cluster, template.group_id)
        self.member_id = template.member_id
        self.epoch = JOIN
        self.target: dict[TaskId, int] = {}
        """The assigned tasks, each with its role: active, standby or warm-up."""
        self._empty_tasks: dict[TaskId, int] = {}
        """The assigned tasks that `target` leaves out."""
        self._is_empty = is_empty
        self.epochs: dict[TaskId, int] = {}
        """For each active task, the last member epoch in which it was assigned. A commit names no later one."""
        self.statuses: dict[int, str] = {}
        """The coordinator's latest texts on the group's condition, by `StreamsStatus`."""
        self.endpoints: dict[TopicPartition, tuple[str, int]] = {}
        """The address of the member that consumes each input partition, if it has one."""
        self.failure = ""
        """Why the last heartbeat has failed."""
        self._scripts = scripts
        self._template = template
        self._running = running
        self._stored = stored
        self._on_removal = on_removal
        self._endpoints_epoch = -1
        self._interval_ms = FIRST_INTERVAL_MS
        self._beating: Pending[None] | None = None
        """The script that sends the heartbeats. While this is None, the next `tick` starts one."""
        self._is_resting = self._has_met_others = False
        """Whether that script sleeps between two heartbeats, and whether `_compare_with_others` has run."""
        self._note = note

    @property
    def error(self) -> ClientError | None:
        """The refusal that no retry would change."""
        return None if self._beating is None else self._beating.error

    @property
    def obstacle(self) -> str:
        """Why the group cannot assign tasks, as the coordinator reports it. Empty if nothing is in the way."""
        texts = [text for code, text in self.statuses.items() if code != StreamsStatus.ASSIGNMENT_DELAYED]
        if StreamsStatus.INCORRECTLY_PARTITIONED_TOPICS in self.statuses:
            texts.append("`rafka streams upgrade` shows how the state can be kept.")
        return " ".join(texts)

    def tick(self, now: Now) -> None:
        """Start the heartbeats."""
        if self._beating is None:
            self._beating = self._scripts.run(self._beat_forever(), now, "the heartbeats")

    def report_soon(self) -> None:
        """Cut the pause before the next heartbeat short, because a task was released."""
        self._interval_ms = FIRST_INTERVAL_MS
        if self._is_resting:
            self._stop()  # the next `tick` starts the script again, with a heartbeat

    def leave(self) -> Steps[None]:
        """Stop the heartbeats and leave, so that the others take over at once."""
        self._stop()
        request = StreamsGroupHeartbeatRequest(
            group_id=self.group.group_id, member_id=self.member_id, member_epoch=LEAVE
        )
        yield from self.group.persist(lambda: self._send(request, GENERAL))

    def _stop(self) -> None:
        if self._beating is not None:
            self._scripts.stop(self._beating, Closed("the heartbeats have ended"))
        self._beating = None
        self._is_resting = False

    def _beat_forever(self) -> Steps[None]:
        failures = 0
        while True:
            try:
                answer = yield from self.group.once(lambda: self._send(self._request(), GROUP_LANE))
            except ClientError as error:
                if isinstance(error, BrokerError) and error.code in REMOVED and self.epoch != JOIN:
                    self.epoch = JOIN
                    self.target = {}
                    self._empty_tasks = {}
                    self.epochs = {}
                    self.endpoints = {}
                    self._endpoints_epoch = -1
                    self._on_removal(f"the group has removed this member ({error.code.name})")
                elif not is_retriable(error):
                    raise
                failures += 1
                self.failure = str(error)
                yield Sleep(None, failures, error)
                continue
            failures = 0
            self.failure = ""
            if not self._has_met_others:
                yield from self._compare_with_others()
            self._take(answer)
            if REFUSED_BY_POLICY in self.obstacle:
                raise BrokerError(ErrorCode.POLICY_VIOLATION, f"group {self.group.group_id}", self.obstacle)
            pause_ms = max(min(self._interval_ms, answer.heartbeat_interval_ms), 1)
            self._interval_ms = Backoff(FIRST_INTERVAL_MS, LONGEST_INTERVAL_MS).after(self._interval_ms)
            self._is_resting = True
            yield Sleep(pause_ms)
            self._is_resting = False

    def _compare_with_others(self) -> Steps[None]:
        """Raise if another member writes entirely different topics, and warn if they differ in part.

        Such a member is probably another program under the same application name, and each would get only a part of
        the input. The broker cannot notice, because it does not compare output topics.
        """
        self._has_met_others, name = True, self.group.group_id
        try:
            node = yield from self.group.coordinator()
            request = describe_streams_group_request(name)
            answer = yield from call(request, StreamsGroupDescribeResponse, node=node, lane=GROUP_LANE)
        except ClientError:
            return
        our_outputs = _outputs_in(self._template.client_tags)
        for member in (member for group in answer.groups for member in group.members):
            their_outputs = _outputs_in(member.client_tags)
            if our_outputs and their_outputs and our_outputs != their_outputs:
                other = f"an instance of {name} at {member.client_host}"
                if our_outputs.isdisjoint(their_outputs):
                    raise ClientError(
                        f"{other} writes none of this one's topics, and each would get only a part of the input: "
                        "give this application another name with --name, or stop that one first"
                    )
                self._note(f"{other} writes other topics than this one, and has a part of the input")

    def _send(self, request: StreamsGroupHeartbeatRequest, lane: str) -> Steps[StreamsGroupHeartbeatResponse]:
        node = yield from self.group.coordinator()
        answer = yield from call(request, StreamsGroupHeartbeatResponse, node=node, lane=lane)
        check(answer.error_code, f"group {request.group_id}", answer.error_message, request.group_id)
        return answer

    def _request(self) -> StreamsGroupHeartbeatRequest:
        template = self._template
        request = StreamsGroupHeartbeatRequest(
            group_id=template.group_id,
            member_id=self.member_id,
            member_epoch=self.epoch,
            endpoint_information_epoch=self._endpoints_epoch,
            task_offsets=[
                TaskOffset(subtopology_id=name, partition=index, offset=offset)
                for (name, index), offset in self._stored().items()
            ],
        )
        held = (
            {}
            if self.epoch == JOIN
            else self._empty_tasks | self.target | dict.fromkeys(self._running(), ACTIVE)
        )
        request.active_tasks, request.standby_tasks, request.warmup_tasks = task_lists(held, TaskIds)
        if self.epoch == JOIN:
            request.topology, request.user_endpoint = template.topology, template.user_endpoint
            request.client_tags = template.client_tags
            request.process_id = self.member_id
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS
        return request

    def _take(self, answer: StreamsGroupHeartbeatResponse) -> None:
        if answer.member_epoch != self.epoch:
            self.epoch = answer.member_epoch
            self._interval_ms = FIRST_INTERVAL_MS
            self.group.member_id, self.group.generation = self.member_id, self.epoch
        if answer.active_tasks is not None:
            roles = roles_of(answer.active_tasks, answer.standby_tasks or (), answer.warmup_tasks or ())
            self._empty_tasks = {task: role for task, role in roles.items() if self._is_empty(task)}
            self.target = {task: role for task, role in roles.items() if task not in self._empty_tasks}
        self.epochs |= {task: self.epoch for task, role in self.target.items() if role == ACTIVE}
        if answer.status is not None:
            self.statuses = {status.status_code: status.status_detail for status in answer.status}
        if answer.partitions_by_user_endpoint is not None:
            self._endpoints_epoch = answer.endpoint_information_epoch
            self.endpoints = {
                TopicPartition(topic.topic, index): (member.user_endpoint.host, member.user_endpoint.port)
                for member in answer.partitions_by_user_endpoint
                for topic in member.active_partitions
                for index in topic.partitions
            }


def _outputs_in(tags: Iterable[KeyValue | DescribedTag] | None) -> set[str]:
    return {checksum for tag in tags or () if tag.key == OUTPUTS_TAG for checksum in tag.value.split()}


def join_request(
    plan: TopologyPlan, member_id: str, endpoint: tuple[str, int] | None, replication_factor: int
) -> StreamsGroupHeartbeatRequest:
    """Return what a member says about itself when it joins. `endpoint` is where it answers interactive queries."""
    outputs = {
        operation.topic or ""
        for subtopology in plan.subtopologies
        for operation in subtopology.operations
        if operation.kind == "to"
    }
    checksums = sorted(f"{crc32c(topic.encode()):08x}" for topic in outputs)[:OUTPUTS_MAX]
    return StreamsGroupHeartbeatRequest(
        group_id=plan.application,
        member_id=member_id,
        topology=group_topology(plan, replication_factor),
        client_tags=[KeyValue(key=OUTPUTS_TAG, value=" ".join(checksums))],
        user_endpoint=None if endpoint is None else Endpoint(host=endpoint[0], port=endpoint[1]),
    )
