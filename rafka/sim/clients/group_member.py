"""Scripted members of classic consumer groups: they join, sync, fetch, commit, and rejoin on a rebalance.

A script is a generator that yields protocol requests and receives the responses (`scripted_client.py`). A member
keeps reading until it learns of a rebalance, and commits with the generation that it last saw. The ledger, which
records what all clients were told, checks its assignments and the committed offsets that it fetches.

An instant is a value of the ledger's logical clock. `shared.note` adds to a Jepsen-style history, in which "info" is
an unknown result. A trigger point is a moment at which the simulator may inject a fault.
"""

from collections.abc import Generator
from typing import Any

from rafka.client.group.protocol import (
    PROTOCOL_TYPE,
    RANGE,
    assign_by_range,
    assignment_of,
    read_assignment,
    read_subscription,
    subscription_of,
)
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from rafka.core.api.join_group_response import JoinGroupResponse
from rafka.core.api.leave_group_request import LeaveGroupRequest, MemberIdentity
from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.offset_commit_response import OffsetCommitResponse
from rafka.core.api.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.api.sync_group_request import SyncGroupRequest, SyncGroupRequestAssignment
from rafka.core.api.sync_group_response import SyncGroupResponse
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.sim.clients.consumer import ReadPartition, ScriptedConsumer
from rafka.sim.clients.scripted_client import (
    ScriptDisconnected,
    Wait,
    WorkloadScript,
    WorkloadStep,
    WorkloadSubscript,
)
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.oracles.ledger import CommitAttempt, Violation
from rafka.sim.random_streams import RandomStream

ROUNDS_AFTER = 12
"""The number of polls after the run is over, which gives the group time to settle."""


class ScriptedMember:
    """One member of a group, with its own ScriptedConsumer."""

    def __init__(self, name: str, group: str, shared: SharedState, chance: RandomStream) -> None:
        self.name = name
        self.group = group
        self.shared = shared
        self.chance = chance
        self.reader = ScriptedConsumer(name, shared, chance)
        self.member_id = ""
        self.generation = -1
        # A restarted client has another number after the dot, and must keep its instance id.
        entity = name.rpartition(".")[0]
        is_static = shared.chance.fork(f"static {entity}").happens(shared.knobs.static_share)
        self.instance_id = entity if is_static else None
        self.since = 0
        """The ledger's instant from which this client has been a member without a break, or 0 if it is no member."""
        self._expired_keys: list[str] = []
        """The partitions whose commits expired while this client believed that it was a member."""
        self._rounds_after = 0
        self._has_settled = False
        self._has_coordinator = False
        """Whether FindCoordinator has succeeded since the last error that called for it."""

    def script(self) -> WorkloadScript:
        """Stay in the group until the run is over and the group has settled, then leave."""
        while not (self.shared.is_over and self._has_settled):
            self._has_settled = False
            if not self._has_coordinator:
                answer = yield from self._call(FindCoordinatorRequest(coordinator_keys=[self.group]))
                self._has_coordinator = answer is not None and not answer.coordinators[0].error_code
            assignment = yield from self._join()
            if assignment is None:
                yield Wait(10 + self.chance.draw() * 40)
                continue
            if self.reader.positions and self.chance.happens(0.2):
                yield from self._commit(self.generation - 1)  # a delayed commit from before the join
            if (yield from self._begin(assignment)):
                yield from self._read_on()
        yield from self._leave()

    # ---- membership ----------------------------------------------------------------------------------

    def _call(self, request: Message) -> Generator[WorkloadStep, list[Message], Any]:
        """Send one request, and return its response; None if the connection is lost."""
        answer = yield from self.shared.ask(request)
        if answer is None:
            yield Wait(5 + self.chance.draw() * 30)
        return answer

    def _join(self) -> Generator[WorkloadStep, list[Message], list[ReadPartition] | None]:
        """Join and sync, and return the assigned partitions. Return None if the join must be repeated."""
        knobs = self.shared.knobs
        names = sorted(name for name in self.shared.topics if name.startswith("t"))
        request = JoinGroupRequest(
            group_id=self.group,
            session_timeout_ms=knobs.session_ms,
            rebalance_timeout_ms=knobs.session_ms,
            member_id=self.member_id,
            protocol_type=PROTOCOL_TYPE,
            protocols=[JoinGroupRequestProtocol(name=RANGE, metadata=subscription_of(names))],
            group_instance_id=self.instance_id,
        )
        ledger = self.shared.ledger
        ledger.released(self.name)
        if self.instance_id is not None:
            ledger.joins(self.group, self.instance_id)
        self.shared.on_trigger_point("rebalance")
        joined = yield from self._call(request)
        if not isinstance(joined, JoinGroupResponse):
            return None
        if self.instance_id is not None:
            ledger.joined(self.group, self.instance_id)
        if joined.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = joined.member_id
            return None
        if joined.error_code:
            self._handle_error(joined.error_code)
            return None
        if not self.since:
            self.since = ledger.instant()
        self.member_id, self.generation = joined.member_id, joined.generation_id
        if self.chance.happens(0.1):
            yield from self._sync_late(joined)
        synced = yield from self._call(self._sync(joined))
        if not isinstance(synced, SyncGroupResponse):
            return None
        if synced.error_code:
            self._handle_error(synced.error_code)
            return None
        assignment = read_assignment(synced.assignment)
        partitions = [(topic, index) for topic in sorted(assignment) for index in assignment[topic]]
        keys = [f"{topic}-{index}" for topic, index in partitions]
        ledger.assigned(self.group, self.generation, self.name, keys)
        if self.instance_id is not None:
            ledger.joined(self.group, self.instance_id, self.member_id)
        return partitions

    def _sync(self, joined: JoinGroupResponse) -> SyncGroupRequest:
        assignments: list[SyncGroupRequestAssignment] = []
        if joined.leader == joined.member_id and not joined.skip_assignment:
            subscriptions = {
                member.member_id: read_subscription(member.metadata) for member in joined.members
            }
            partitions = {topic.name: topic.partitions for topic in self.shared.topics.values()}
            shares = assign_by_range(subscriptions, partitions)
            assignments = [
                SyncGroupRequestAssignment(member_id=member, assignment=assignment_of(share))
                for member, share in shares.items()
            ]
        return SyncGroupRequest(
            group_id=self.group,
            generation_id=joined.generation_id,
            member_id=joined.member_id,
            group_instance_id=self.instance_id,
            protocol_type=PROTOCOL_TYPE,
            protocol_name=RANGE,
            assignments=assignments,
        )

    def _sync_late(self, joined: JoinGroupResponse) -> WorkloadSubscript:
        """Send SyncGroup for the previous generation, which the coordinator must reject."""
        request = self._sync(joined)
        request.generation_id -= 1
        request.assignments = []
        answer = yield from self._call(request)
        if answer is not None and not answer.error_code:
            description = (
                f"{self.group} generation {request.generation_id} is over, and its assignment was given"
            )
            raise Violation("GR1", description)

    def _handle_error(self, code: int) -> None:
        """Handle an error from the coordinator."""
        self.shared.ledger.count(f"group refused: {ErrorCode(code).name}")
        if code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID):
            self._forget_self()
        if code in (ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NOT_COORDINATOR):
            self._has_coordinator = False

    def _forget_self(self) -> None:
        self.member_id = ""
        self.since = 0
        self._expired_keys.clear()

    def _check_none_expired(self) -> None:
        """Check that no commit has expired, now that the coordinator has confirmed the continuous membership."""
        if self._expired_keys:
            raise Violation(
                "GR4", f"{self.group}: {self._expired_keys[0]} expired while {self.name} was a member"
            )

    # ---- reading -------------------------------------------------------------------------------------

    def _begin(self, assignment: list[ReadPartition]) -> Generator[WorkloadStep, list[Message], bool]:
        """Seek to the group's committed offsets. Return False if they cannot be fetched."""
        offsets = yield from self._committed(assignment)
        if offsets is None:
            return False
        self.reader.positions = {}
        self.reader.assign(assignment)
        for partition, offset in offsets.items():
            self.reader.seek(partition, max(offset, 0))
        return True

    def _fetch_of(self, partitions: list[ReadPartition]) -> OffsetFetchRequest:
        topics: dict[str, list[int]] = {}
        for topic, index in partitions:
            topics.setdefault(topic, []).append(index)
        request_topics = [
            OffsetFetchRequestTopics(
                name=name, topic_id=self.shared.topics[name].topic_id, partition_indexes=indexes
            )
            for name, indexes in topics.items()
        ]
        return OffsetFetchRequest(
            groups=[OffsetFetchRequestGroup(group_id=self.group, topics=request_topics)]
        )

    def _committed(
        self, assignment: list[ReadPartition]
    ) -> Generator[WorkloadStep, list[Message], dict[ReadPartition, int] | None]:
        """Fetch the group's committed offsets and have the ledger check them. Return None if the fetch fails."""
        since = self.shared.ledger.instant()
        self.shared.note(self.reader.process, "invoke", "committed", {"group": self.group})
        answer = yield from self._call(self._fetch_of(assignment))
        if not isinstance(answer, OffsetFetchResponse) or answer.groups[0].error_code:
            self.shared.note(self.reader.process, "info", "committed")
            return None
        committed: dict[ReadPartition, int] = {}
        for response_topic in answer.groups[0].topics:
            known_topic = self.shared.named(response_topic.topic_id)
            name = response_topic.name or (known_topic.name if known_topic is not None else "")
            for partition in response_topic.partitions:
                if partition.error_code:
                    self.shared.note(self.reader.process, "info", "committed")
                    if partition.error_code == ErrorCode.UNKNOWN_TOPIC_ID and self.shared.ledger.damaged:
                        yield Wait(500)  # a damaged metadata log has lost the topic for good
                    return None
                committed[name, partition.partition_index] = partition.committed_offset
        committed_by_key = {f"{topic}-{index}": offset for (topic, index), offset in committed.items()}
        offsets = {key: None if offset < 0 else offset for key, offset in committed_by_key.items()}
        self.shared.note(self.reader.process, "ok", "committed", {"group": self.group, "offsets": offsets})
        for key, offset in committed_by_key.items():
            # The ledger returns the instant of a commit that has expired. If this client was already a member then,
            # the expiry is a violation, unless the coordinator has removed the client since.
            expired_commit_at = self.shared.ledger.fetched(self.group, key, offset, since)
            if 0 < self.since < expired_commit_at:
                self._expired_keys.append(key)
        return committed

    def _read_on(self) -> WorkloadSubscript:
        """Read and commit until the group rebalances or the member is done."""
        knobs, chance = self.shared.knobs, self.chance
        beat_ns = self.shared.clock.time_ns
        while True:
            if self.shared.is_over:
                self._rounds_after += 1
                if self._rounds_after > ROUNDS_AFTER:
                    self._has_settled = True
                    return
            if self.reader.positions:
                yield from self.reader.poll()
            yield Wait(chance.draw() * knobs.think_ms)
            if chance.happens(0.3) and self.reader.positions:
                code = yield from self._commit()
                if code:
                    return
            # `session_ms * 300_000` is 30% of the session timeout, in nanoseconds.
            if self.shared.clock.time_ns - beat_ns > knobs.session_ms * 300_000 or chance.happens(0.05):
                beat_ns = self.shared.clock.time_ns
                request = HeartbeatRequest(
                    group_id=self.group,
                    generation_id=self.generation,
                    member_id=self.member_id,
                    group_instance_id=self.instance_id,
                )
                answer = yield from self._call(request)
                if answer is not None and answer.error_code:
                    self._handle_error(answer.error_code)
                    return
                if answer is not None:
                    self._check_none_expired()
            if self.instance_id is not None and chance.happens(0.02) and not self.shared.is_over:
                self._forget_self()  # a restart, which keeps only the instance id
                return
            if chance.happens(0.004) and not self.shared.is_over:
                yield from self._leave()
                return

    def _leave(self) -> WorkloadSubscript:
        self.shared.ledger.released(self.name)
        identity = MemberIdentity(member_id=self.member_id, group_instance_id=self.instance_id)
        yield from self._call(LeaveGroupRequest(group_id=self.group, members=[identity]))
        self._forget_self()

    def _commit(self, generation: int = -1) -> Generator[WorkloadStep, list[Message], int]:
        """Commit all positions. Return the first error code; 0 on success or if the result is unknown.

        generation: an older generation, or -1 for the current one.
        """
        generation = self.generation if generation < 0 else generation
        topics: dict[str, OffsetCommitRequestTopic] = {}
        offsets: dict[str, int] = {}
        for (name, index), offset in self.reader.positions.items():
            topic = topics.get(name)
            if topic is None:
                topic_id = self.shared.topics[name].topic_id
                topic = topics[name] = OffsetCommitRequestTopic(name=name, topic_id=topic_id)
            topic.partitions.append(
                OffsetCommitRequestPartition(partition_index=index, committed_offset=offset)
            )
            offsets[f"{name}-{index}"] = offset
        attempts = self.shared.ledger.commits(self.group, offsets, generation)
        content = {"group": self.group, "offsets": offsets}
        self.shared.note(self.reader.process, "invoke", "commit", content)
        request = OffsetCommitRequest(
            group_id=self.group,
            generation_id_or_member_epoch=generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
            topics=list(topics.values()),
        )
        requests: list[Message] = [request]
        if self.chance.happens(0.2):  # a fetch right behind the commit, on the same connection, must see it
            requests.append(self._fetch_of(list(self.reader.positions)))
        try:
            answers = yield requests
        except ScriptDisconnected:
            self.shared.ledger.count("connections lost")
            self.shared.note(self.reader.process, "info", "commit")
            yield Wait(5 + self.chance.draw() * 30)
            return 0
        answer = answers[0]
        assert isinstance(answer, OffsetCommitResponse)
        codes = [partition.error_code for topic in answer.topics for partition in topic.partitions]
        self._settle(dict(zip(offsets, zip(attempts, codes, strict=True), strict=True)))
        first_error = next((code for code in codes if code), 0)
        if first_error:
            self.shared.note(self.reader.process, "info", "commit")
            self._handle_error(first_error)
        else:
            self.shared.note(self.reader.process, "ok", "commit", content)
            self._check_none_expired()
            if len(answers) > 1:
                self._check_behind(answers[1])
        return first_error

    def _check_behind(self, answer: Message) -> None:
        """Check an OffsetFetch response that was pipelined behind a commit."""
        assert isinstance(answer, OffsetFetchResponse)
        since = self.shared.ledger.instant()
        for response_topic in answer.groups[0].topics:
            known_topic = self.shared.named(response_topic.topic_id)
            name = response_topic.name or (known_topic.name if known_topic is not None else "")
            for partition in response_topic.partitions:
                if not partition.error_code:
                    key = f"{name}-{partition.partition_index}"
                    self.shared.ledger.fetched(self.group, key, partition.committed_offset, since)

    def _settle(self, results: dict[str, tuple[CommitAttempt, int]]) -> None:
        """Tell the ledger which commits succeeded and which were certainly refused. The others stay undecided."""
        done = []
        for key, (attempt, code) in results.items():
            if code == 0:
                done.append(attempt)
            elif code in REFUSALS:
                self.shared.ledger.uncommitted(self.group, key, attempt)
        self.shared.ledger.committed(done)


REFUSALS = frozenset(
    (
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.REBALANCE_IN_PROGRESS,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    )
)
"""Errors that guarantee that nothing was committed.

NOT_COORDINATOR is not one: a failed log also returns it, and can recover with the commit.
"""
