"""Runs the controller on the metadata quorum: proposes its records, and replies once they are committed.

The controller decides from committed metadata only, so one decision with records is in flight at a time. A request that
needs another is queued, and decided again once the first is applied. Decisions without records are answered at once. A
node that loses the leadership answers NOT_CONTROLLER; the next leader may still commit the records. A sole voter is
always the controller, and queues writes until it has elected itself.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.api_rules import API_KEYS
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.security.sasl import SIGNING_KEY, SWEEP_INTERVAL
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Decision, Outbox
from rafka.core.message import Message
from rafka.core.metadata.controller import Controller
from rafka.core.metadata.image import Image
from rafka.core.node.hooks import Hooks
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.quorum.restored_copy import RestoredCopy
from rafka.core.node.requests.metadata_notes import MetadataNotes
from rafka.core.node.requests.topic_listings import TopicListings
from rafka.core.note_limit import LimitedNote
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, MonoNs, Now

if TYPE_CHECKING:
    from rafka.core.node.security.authorization.stage import AuthorizationStage
    from rafka.core.quota.limit import MutationAllowance

PAUSE_NS = 100_000_000
"""The short delay before periodic work is tried again, for example while the disk is full."""
RECORDS_AT_ONCE = 500
"""A decision with more records is encoded in a later turn than the one that made it, to keep both turns short."""
LONG_LINE = 3
"""Behind so many queued requests, a costly write joins the line without being decided first."""
REPLACED = "it has been away for broker.replacement.delay.ms; its replicas are copied to others"
"""The reason in the log line about a replaced broker."""
_REPEATED_APIS = (API_KEYS["BrokerRegistration"], API_KEYS["BrokerHeartbeat"])
"""The requests that a broker sends again on a new connection if it gets no response."""


class _ProposedDecision:
    """A decision of the controller whose records are not yet committed."""

    __slots__ = ("_control", "decision")

    def __init__(self, control: "ControllerRuntime", decision: Decision[Message]) -> None:
        self._control = control
        self.decision = decision

    def committed(self, now: Now) -> None:
        """Send the replies."""
        self._control.committed(self.decision, now)

    def lost(self, code: ErrorCode, now: Now) -> None:
        """Answer with the error."""
        self._control.lost(self.decision, code, now)


@mutable(repr=False)
class ControllerRuntime:
    """Connects one node's controller to the Raft quorum, which commits the records of the controller's decisions.

    A decision consists of metadata records, and of the replies to send once those are committed.
    """

    out: Outbox
    controller: Controller
    quorum: RaftManager
    hooks: Hooks
    authorization: "AuthorizationStage | None"
    reply: Callable[[list[Reply]], None]
    """Sends the replies of a committed decision, once the node has applied it."""
    boot_error: ErrorCode | None = None
    """The error with which the start-up records failed."""
    restored: RestoredCopy = field(init=False)
    """Tracks whether the data directory was restored from a copy, whose metadata must be adjusted before it is
    used.
    """
    _restore: Decision[Message] | None = None
    """The last proposal of a restored cluster's first records."""
    _is_deciding: bool = False
    """Whether the records of a decision are in flight."""
    _deferred: _ProposedDecision | None = None
    """A large decision that waits for the next turn."""
    _line: deque[tuple[Requested, ClientIdentity]] = field(factory=deque)
    """The requests that wait until the decision in flight is committed or lost."""
    _boot: Decision[Message] | None = None
    """The start-up records, until they are committed or lost."""
    _is_booting: bool = False
    """Whether the start-up records have yet to be proposed."""
    _replaced: tuple[int, ...] = ()
    """The brokers whose replacement has been logged."""
    _request: tuple[Requested, ClientIdentity] | None = None
    """The request that is being decided, with its sender. None while the controller decides on its own."""
    _notes: list[LimitedNote] = field(factory=list)
    """The lines to log once the decision in flight is committed."""
    _listings: TopicListings = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._listings = TopicListings(self.out, self.controller)
        self.restored = RestoredCopy(self.out, self.quorum)
        if not self._is_sole:
            self.controller.resign(self.quorum.leader_id)

    @property
    def image(self) -> Image:
        """The cluster as it is committed."""
        return self.quorum.image

    @property
    def partition(self) -> Partition:
        """The metadata log."""
        return self.quorum.partition

    @property
    def is_settled(self) -> bool:
        """Whether no decision is in flight or queued."""
        return not self._is_deciding and not self._line and not self._is_booting

    @property
    def _is_sole(self) -> bool:
        """Whether this node is the only voter, or has no peers and has not opened its quorum yet."""
        return self.quorum.is_alone or (not self.quorum.is_open and not self.quorum.has_peers)

    @property
    def _is_active(self) -> bool:
        return self.quorum.is_active and self.controller.is_active

    def boot(self, now: Now, more: Sequence[Message] = ()) -> None:
        """Append the start-up records: those of a new cluster, or the changes since the last start.

        In a cluster nothing is appended: the first leader sets the feature levels, and brokers register by request.
        Raises RafkaError if the log was written by an unsupported version.
        """
        boot = self.controller.boot(now)
        if self.quorum.has_peers:
            return
        self._boot, self.boot_error = Decision([*boot.records, *more], []), None
        self._is_booting = True
        self._decide_queued(now)

    def quorum_changed(self, now: Now) -> None:
        """Activate or resign the controller as the quorum's leader changes; called after each tick of the quorum."""
        quorum, controller = self.quorum, self.controller
        if quorum.is_active:
            if not controller.is_active or controller.leader_id != controller.node_id:
                self._activate(now)
        elif self._is_sole:
            controller.is_active = True
        elif controller.is_active or controller.leader_id != quorum.leader_id:
            controller.resign(quorum.leader_id)
        if not self._is_deciding and not self._awaits_own_election():
            self._decide_queued(now)

    def _activate(self, now: Now) -> None:
        """Become the active controller; in a new cluster, first commit its metadata.version."""
        if self.image.features or not self.quorum.has_peers:
            self.controller.activate(now)
            self.restored.measure_age(now)
            if self.quorum.has_peers and not self._is_deciding:
                self._decide(self.controller.upgrade(is_sole=self.quorum.is_alone), now)
            if SIGNING_KEY in self.controller.settings.given:
                self.out.alarms.set(self._sweep_tokens, MonoNs(now.mono + PAUSE_NS))
        elif not self._is_deciding:
            self._decide(self.controller.found(), now)

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Decide a request."""
        if isinstance(event.body, MetadataRequest) and self._listings.take(event, client):
            return
        is_busy = self._is_deciding and len(self._line) >= LONG_LINE
        if is_busy and self.controller.postpone_if_costly(event, now):
            self._line.append((event, client))
            return
        self.controller.voters = self.quorum.voter_ids if self.quorum.has_peers else ()
        # The allowance is what the client's controller mutation quota still permits (KIP-599).
        allowance: MutationAllowance | None = None
        for hook in self.hooks.on_decision:
            allowance = hook(event, client, now) or allowance
        wanted_count = len(self.controller.wanted)
        decision = self.controller.handle(event, client, now, allowance)
        if len(self.controller.wanted) > wanted_count:
            self._log_wanted_topics(self.controller.wanted[wanted_count:], client, now)
        if decision.records and (self._is_deciding or self._awaits_own_election()):
            self._line.append((event, client))
            return
        if decision.records:
            decision = self._after_restore(decision, event.body, now)
        if allowance is not None:
            response: Any = decision.replies[0].body
            throttle_ms = allowance.settle()
            if not isinstance(response, MetadataResponse):  # a producer would hold back its other topics too
                response.throttle_time_ms = throttle_ms
        self._request = event, client
        self._decide(decision, now)
        self._request = None

    def disconnected(self, conn: ConnId) -> None:
        """Drop the listings, queued registrations and heartbeats of a closed connection.

        A broker whose request has timed out closes its connection and asks again. If many brokers start at once, the
        line would otherwise grow faster than it is served.
        """
        self._listings.disconnected(conn)
        if any(event.conn == conn for event, _ in self._line):
            self._line = deque(
                (event, client)
                for event, client in self._line
                if event.conn != conn or event.api_key not in _REPEATED_APIS
            )

    def _log_wanted_topics(self, requests: Sequence[Message], client: ClientIdentity, now: Now) -> None:
        """Log for which client this broker asks for a topic. The active controller sees only the broker."""
        for request in requests:
            for topic in request.topics if isinstance(request, CreateTopicsRequest) else ():
                fields = {"topic": topic.name, "automatic": True, **client.log_fields()}
                self.out.note_limited(LimitedNote("topic requested", client.log_source, fields), now)

    def _after_restore(self, decision: Decision[Message], request: object, now: Now) -> Decision[Message]:
        """Return a decision, or the one that must replace it because the metadata was restored from a backup.

        The original cluster may have handed out epochs and producer ids after the backup was taken, so the first
        records after a restore skip those. In a cluster they are proposed in place of the first decision, whose
        client is told to retry. A single broker writes them at its start. They are pending here only if its disk is
        full: it then issues no producer ids, but must still be able to delete topics.
        """
        controller = self.controller
        if not self.restored.is_pending:
            if controller.image.restored_offset > 0 and not self.restored.admits(request):
                return Decision([], controller.refused(decision, ErrorCode.STALE_BROKER_EPOCH))
            return decision
        if controller.settings.membership.is_clustered:
            retries = controller.refused(decision, ErrorCode.NOT_CONTROLLER)
            self._restore = Decision(self.restored.records(now), retries)
            return self._restore
        if isinstance(request, InitProducerIdRequest):
            return Decision([], controller.refused(decision, ErrorCode.KAFKA_STORAGE_ERROR))
        return decision

    def tick(self, now: Now) -> None:
        """Run the controller's timers, which fence silent brokers and elect leaders."""
        if self._is_active and not self._is_deciding:
            decision = self.controller.tick(now)
            self._log_replacements()
            if decision is not None:
                self._decide(decision, now)
        self._arm(now)

    def _sweep_tokens(self, now: Now) -> None:
        """Remove expired delegation tokens, for as long as this controller is active."""
        from rafka.core.metadata.credentials.delegation_tokens import SWEEP_MAX, expired_token_removals

        if not self._is_active:
            return
        pause_ns = PAUSE_NS
        if self.is_settled:
            removals = expired_token_removals(self.image, now.wall)
            self._decide(Decision(removals, []), now)
            if len(removals) < SWEEP_MAX:
                pause_ns = self.controller.settings.number(SWEEP_INTERVAL) * 1_000_000
        self.out.alarms.set(self._sweep_tokens, MonoNs(now.mono + pause_ns))

    def propose(self, records: list[Message], now: Now) -> None:
        """Append records that no request has asked for. The controller is active and settled."""
        self._decide(Decision(records, []), now)

    def _log_replacements(self) -> None:
        before, self._replaced = self._replaced, self.controller.replaced
        for node_id in self._replaced:
            if node_id not in before:
                self.out.note("warning", "broker replaced", node=node_id, reason=REPLACED)

    def committed(self, decision: Decision[Message], now: Now) -> None:
        """Send the replies of a decision that the image now contains, and decide the queued requests."""
        self._is_deciding = False
        notes, self._notes = self._notes, []
        for note in notes:
            self.out.note_limited(note, now)
        if decision is self._boot:
            self._boot = None
        elif decision is self._restore:
            self._restore = None
            self.restored.finish()
            self.out.note("info", "metadata restored", reason="leader epochs and producer ids are skipped")
        self.reply(decision.replies)
        self._decide_queued(now)

    def lost(self, decision: Decision[Message], code: ErrorCode, now: Now) -> None:
        """Answer a decision whose records did not reach the disk, or may be undone, with the error."""
        self._is_deciding = False
        if decision is self._boot:
            self._boot, self.boot_error = None, code
        self.out.effects += self.controller.refused(decision, code)
        self._decide_queued(now)

    def _awaits_own_election(self) -> bool:
        """Whether this sole voter has yet to persist its own election."""
        return self._is_sole and not self.quorum.is_active and self.quorum.refusal is ErrorCode.NOT_CONTROLLER

    def _decide_queued(self, now: Now) -> None:
        if self._is_booting and self._boot is not None:
            if self._boot.records and self._awaits_own_election():
                return
            self._is_booting = False
            self._decide(self._boot, now)
            return
        queued, self._line = self._line, deque()
        # Once a decision is in flight, the other requests stay in line: their records would only be dropped again.
        while queued and not self._is_deciding:
            event, client = queued.popleft()
            admitted = event if self.authorization is None else self.authorization.readmit(event, client, now)
            if admitted is not None:
                self.handle(admitted, client, now)
        self._line += queued
        self._arm(now)

    def _decide(self, decision: Decision[Message], now: Now) -> None:
        """Propose a decision's records. A decision without records is answered at once."""
        if not decision.records:
            self.out.effects += decision.replies
            return
        self._is_deciding = True
        self._notes = MetadataNotes(self.image, decision.records, self._request).build()
        proposed = _ProposedDecision(self, decision)
        if len(decision.records) > RECORDS_AT_ONCE:
            self._deferred = proposed
            self.out.alarms.set(self._give_way, MonoNs(0))
        else:
            self.quorum.propose(decision.records, proposed, now)

    def _give_way(self, _now: Now) -> None:
        """Schedule the large decision's proposal with a second alarm.

        This first alarm may fire in the very turn of the decision. An alarm that is set now cannot.
        """
        self.out.alarms.set(self.propose_deferred, MonoNs(0))

    def propose_deferred(self, now: Now) -> None:
        """Encode and append the records of a large decision, if one waits."""
        proposed, self._deferred = self._deferred, None
        if proposed is not None:
            self.quorum.propose(proposed.decision.records, proposed, now)

    def _arm(self, now: Now) -> None:
        """Set the controller's alarm, if there are other brokers to watch. A full disk delays it by PAUSE_NS."""
        deadline = None
        has_others = any(node_id != self.image.node_id for node_id in self.image.brokers)
        if self._is_active and not self._is_deciding and has_others:
            deadline = self.controller.deadline()
        if deadline is not None and self.quorum.refusal is not None:
            deadline = MonoNs(max(deadline, now.mono + PAUSE_NS))
        if deadline is None:
            self.out.alarms.clear(self.tick)
        else:
            self.out.alarms.set(self.tick, deadline)
