"""Checks the invariants of authorization in every turn (step of the event loop) of every simulated broker.

    AC1  a broker returns or appends records only by a right that its own metadata grants
    AC2  a broker denies no right that its own metadata grants
    AC3  two broker session timeouts after the active controller has a change of the ACLs, each unfenced
         broker has applied it

Metadata changes within a turn, so the state at either end of the turn may justify a decision. This checker reads
the ACL records themselves, and shares no code with the authorizer.
"""

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.client_identity import ANONYMOUS
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.machine import Entropy
from rafka.core.node.node import Node
from rafka.core.security.acl.model import AclOperation, AclPermission, PatternType
from rafka.core.stored.access_control_entry_record import AccessControlEntryRecord
from rafka.core.time_units import MS
from rafka.core.types import Now
from rafka.sim.oracles.ledger import Violation
from rafka.sim.world.broker import CheckedBroker
from rafka.sim.world.process import Boot

PREFIX: Final = "guarded-"
"""The prefix of the guarded topics. Each is written only by the user who has the topic's name."""


class AclOracle:
    """Watches the brokers of a run. `count` is called with an invariant's code each time that it is checked."""

    def __init__(self, count: Callable[[str], None]) -> None:
        self.count = count
        self.applied: dict[int, int] = {}
        """The highest metadata offset that each node has applied."""

    def watching(self, boot: Boot) -> Boot:
        """Return a boot function whose brokers are watched."""

        def watched(entropy: Entropy, now: Now) -> CheckedBroker:
            broker = boot(entropy, now)
            assert isinstance(broker, CheckedBroker)
            broker.on_turn = _BrokerWatch(self, broker.core).turned
            return broker

        return watched


class _BrokerWatch:
    """Checks one broker, from one start to its end."""

    def __init__(self, oracle: AclOracle, node: Node) -> None:
        self._oracle = oracle
        self._node = node
        self._before: list[AccessControlEntryRecord] = []
        """The ACLs before the latest turn. `_after` has those after it."""
        self._after = self._before
        self._ends: dict[str, tuple[int, int]] = {}
        """The leader epoch and the log end of the topics that this broker led after its last turn."""
        self._changes: deque[tuple[int, int]] = deque()
        """While this node is the active controller: the deadline and the offset of each change."""

    def turned(self, replies: list[Reply]) -> None:
        image = self._node.image
        applied = self._oracle.applied
        applied[image.node_id] = max(applied.get(image.node_id, -1), image.offset)
        self._before = self._after
        self._after = [
            record for record in image.carried.values() if isinstance(record, AccessControlEntryRecord)
        ]
        for reply in replies:
            client = self._node.router.clients.get(reply.conn)
            if client is not None and client.principal != ANONYMOUS:
                self._check_reply(client.principal, reply.body)
        self._check_appends()
        self._check_propagation()

    def _check_reply(self, principal: str, body: Any) -> None:
        if isinstance(body, FetchResponse):
            rows: list[Any] = [
                (topic_response.topic, topic_response.topic_id, partition_response)
                for topic_response in body.responses
                for partition_response in topic_response.partitions
            ]
        elif isinstance(body, ProduceResponse):
            rows = [
                (topic_response.name, topic_response.topic_id, partition_response)
                for topic_response in body.responses
                for partition_response in topic_response.partition_responses
            ]
        else:
            return
        operation = AclOperation.READ if isinstance(body, FetchResponse) else AclOperation.WRITE
        for name, topic_id, result in rows:
            is_served = operation is AclOperation.READ and not result.error_code
            if is_served or result.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                topic = name or self._node.image.topics_by_id[topic_id].name
                self._check(principal, operation, topic, is_served=is_served)

    def _check_appends(self) -> None:
        """Check that each guarded log that has grown under this leader may be written by its user."""
        ends = self._ends
        self._ends = {}
        for name in self._node.image.topics:
            partition = self._node.partitions.find(name, 0) if name.startswith(PREFIX) else None
            # Only a leader that serves is checked. The router holds requests back while the node cannot serve yet.
            if (
                partition is not None
                and partition.following is None
                and not self._node.router.is_holding
                and self._node.startup.has_open_logs
            ):
                epoch = partition.leader_epoch
                end = partition.log.log_end_offset
                self._ends[name] = epoch, end
                previous_epoch, previous_end = ends.get(name, (epoch, end))
                if previous_epoch == epoch and previous_end < end:
                    self._check(f"User:{name}", AclOperation.WRITE, name, is_served=True)

    def _check(self, principal: str, operation: AclOperation, topic: str, *, is_served: bool) -> None:
        """Check that the ACLs before the turn or those after it justify serving, or denying, an operation."""
        invariant, verb = ("AC1", "allows") if is_served else ("AC2", "denies")
        self._oracle.count(invariant)
        if all(
            _grants(acls, principal, operation, topic) != is_served for acls in (self._before, self._after)
        ):
            broker = self._node.image.node_id
            raise Violation(
                invariant,
                f"against its ACLs, broker {broker} {verb} {principal} to {operation.label} {topic}",
            )

    def _check_propagation(self) -> None:
        """On the active controller, check that each unfenced broker has applied the ACL changes that are due (AC3)."""
        node = self._node
        changes = self._changes
        if not (node.quorum.has_peers and node.quorum.is_active):
            changes.clear()
            return
        now = node.router.stages.now.mono
        if self._before != self._after:
            changes.append(
                (now + 2 * node.settings.broker_session_timeout_ms * MS, node.image.acls.changed_at)
            )
        if not node.control.is_settled or (node.control.controller.deadline() or now) <= now:
            return  # the controller has yet to commit a decision, which may be a fence
        while changes and changes[0][0] < now:
            _, offset = changes.popleft()
            self._oracle.count("AC3")
            for broker in node.image.brokers.values():
                if not broker.fenced and self._oracle.applied[broker.node_id] < offset:
                    raise Violation(
                        "AC3", f"broker {broker.node_id} is unfenced without the ACLs of offset {offset}"
                    )


def _grants(
    acls: list[AccessControlEntryRecord], principal: str, operation: AclOperation, topic: str
) -> bool:
    """Return whether some matching ACL allows the operation, and none denies it."""
    permissions = {
        acl.permission_type
        for acl in acls
        if acl.principal in (principal, "User:*")
        and acl.operation in (operation, AclOperation.ALL)
        and (
            topic.startswith(acl.resource_name)
            if acl.pattern_type == PatternType.PREFIXED
            else acl.resource_name in (topic, "*")
        )
    }
    return permissions == {AclPermission.ALLOW}
