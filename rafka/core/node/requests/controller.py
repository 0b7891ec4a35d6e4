"""Runs the controller on the metadata quorum: proposes its records, and replies once they are committed.

The controller decides from committed metadata only, so one decision with records is in flight at a time. A request that
needs another is queued, and decided again once the first is applied. Decisions without records are answered at once. A
node that loses the leadership answers NOT_CONTROLLER; the next leader may still commit the records. A sole voter is
always the controller, and queues writes until it has elected itself.

The parts that this module coordinates are in `core/node/controller`.

If the metadata was restored from a backup, the original cluster may since have handed out epochs and producer ids. The
*restore gate* replaces the decisions that are unsafe until those have been skipped.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.api_rules import API_KEYS
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Decision, Outbox
from rafka.core.message import Message
from rafka.core.metadata.controller import Controller
from rafka.core.metadata.features import RELEASE
from rafka.core.metadata.image import Image
from rafka.core.node.controller.boot_records import BootRecords, BootStage
from rafka.core.node.controller.proposer import DecisionProposer, ProposedDecision
from rafka.core.node.controller.restore_gate import RestoreGate
from rafka.core.node.controller.timers import BrokerTimer, TokenExpiryTimer
from rafka.core.node.hooks import Hooks
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.quorum.restored_copy import RestoredCopy
from rafka.core.node.requests.metadata_notes import MetadataNotes
from rafka.core.node.requests.topic_listings import TopicListings
from rafka.core.note_limit import LimitedNote
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, Now

if TYPE_CHECKING:
    from rafka.core.node.security.authorization.stage import AuthorizationStage
    from rafka.core.quota.limit import MutationAllowance

LONG_QUEUE = 3
"""Behind so many queued requests, a costly write is queued without being decided first."""
_REPEATED_APIS = (API_KEYS["BrokerRegistration"], API_KEYS["BrokerHeartbeat"])
"""The requests that a broker sends again on a new connection if it gets no response."""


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
    restored: RestoredCopy = field(init=False)
    """Tracks whether the data directory was restored from a copy."""
    proposer: DecisionProposer = field(init=False)
    broker_timer: BrokerTimer = field(init=False)
    _token_timer: TokenExpiryTimer = field(init=False)
    _restore_gate: RestoreGate = field(init=False)
    _listings: TopicListings = field(init=False)
    _boot_records: BootRecords = field(factory=BootRecords)
    _queue: deque[tuple[Requested, ClientIdentity]] = field(factory=deque)
    """The requests that wait until the decision in flight is committed or lost."""
    _may_need_migration: bool = False
    """Whether the level of `rafka.release` may be below the previous release."""

    def __attrs_post_init__(self) -> None:
        self.restored = RestoredCopy(self.out, self.quorum)
        self.proposer = DecisionProposer(self.out, self.quorum)
        self.broker_timer = BrokerTimer(self)
        self._token_timer = TokenExpiryTimer(self)
        self._restore_gate = RestoreGate(self.out, self.controller, self.restored)
        self._listings = TopicListings(self.out, self.controller)
        if not self._is_sole_voter:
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
        return (
            not self.proposer.is_busy
            and not self._queue
            and self._boot_records.stage is not BootStage.WAITING
        )

    @property
    def boot_error(self) -> ErrorCode | None:
        """The error with which the start-up records failed, if they did."""
        return self._boot_records.error

    @property
    def _is_sole_voter(self) -> bool:
        """Whether this node is the only voter, or has no peers and has not opened its quorum yet."""
        return self.quorum.is_alone or (not self.quorum.is_open and not self.quorum.has_peers)

    @property
    def is_active(self) -> bool:
        """Whether this node is the active controller."""
        return self.quorum.is_active and self.controller.is_active

    @property
    def can_decide(self) -> bool:
        """Whether this node is the active controller, and no decision is in flight."""
        return self.is_active and not self.proposer.is_busy

    def boot(self, now: Now, extra_records: Sequence[Message] = ()) -> None:
        """Append the start-up records: those of a new cluster, or the changes since the last start.

        In a cluster nothing is appended: the first leader sets the feature levels, and brokers register by request.
        Raises RafkaError if the log was written by an unsupported version.
        """
        boot = self.controller.boot(now)
        if self.quorum.has_peers:
            return
        self._boot_records.begin([*boot.records, *extra_records])
        # The level is among the `carried` records. A new broker has none, and starts faster without the migrations.
        self._may_need_migration = bool(self.image.carried) or self.controller.created_by < RELEASE
        if self._boot_records.stage is BootStage.WAITING:
            self._decide_queued(now)

    def quorum_changed(self, now: Now) -> None:
        """Activate or resign the controller as the quorum's leader changes; called after each tick of the quorum."""
        quorum = self.quorum
        controller = self.controller
        if quorum.is_active:
            if not controller.is_active or controller.leader_id != controller.node_id:
                self._activate(now)
        elif self._is_sole_voter:
            controller.is_active = True
        elif controller.is_active or controller.leader_id != quorum.leader_id:
            controller.resign(quorum.leader_id)
        if not self.proposer.is_busy and not self._awaits_own_election():
            self._decide_queued(now)

    def _activate(self, now: Now) -> None:
        """Become the active controller; in a new cluster, first commit its metadata.version."""
        is_new_cluster = self.quorum.has_peers and not self.image.features
        if is_new_cluster:
            if not self.proposer.is_busy:
                self.submit(self.controller.found(), now)
            return
        self.controller.activate(now)
        self.restored.measure_age(now)
        self._may_need_migration |= self.quorum.has_peers
        if self.quorum.has_peers and not self.proposer.is_busy:
            self.submit(self.controller.upgrade(is_sole=self.quorum.is_alone), now)
        self._token_timer.start(now)

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Decide a request, or queue it if its records cannot be proposed yet."""
        if isinstance(event.body, MetadataRequest) and self._listings.take(event, client):
            return
        is_overloaded = self.proposer.is_busy and len(self._queue) >= LONG_QUEUE
        if is_overloaded and self.controller.postpone_if_costly(event, now):
            self._queue.append((event, client))
            return
        self.controller.voters = self.quorum.voter_ids if self.quorum.has_peers else ()
        allowance = self._mutation_allowance(event, client, now)
        # `wanted` lists the requests that this broker will send to the active controller on its clients' behalf.
        wanted_before = len(self.controller.wanted)
        decision = self.controller.handle(event, client, now, allowance)
        for wanted in self.controller.wanted[wanted_before:]:
            self._log_automatic_topics(wanted, client, now)
        if decision.records:
            if self.proposer.is_busy or self._awaits_own_election():
                self._queue.append((event, client))
                return
            decision = self._restore_gate.check(decision, event.body, now)
        if allowance is not None:
            _charge_quota(allowance, decision.replies[0].body)
        self.submit(decision, now, (event, client))

    def _mutation_allowance(
        self, event: Requested, client: ClientIdentity, now: Now
    ) -> "MutationAllowance | None":
        """Return what the client's controller mutation quota still permits (KIP-599), or None without a quota."""
        allowance: MutationAllowance | None = None
        for hook in self.hooks.on_decision:
            allowance = hook(event, client, now) or allowance
        return allowance

    def disconnected(self, conn: ConnId) -> None:
        """Drop the listings, queued registrations and heartbeats of a closed connection.

        A broker whose request has timed out closes its connection and asks again. If many brokers start at once, the
        queue would otherwise grow faster than it is served.
        """
        self._listings.disconnected(conn)
        if any(event.conn == conn for event, _ in self._queue):
            self._queue = deque(
                (event, client)
                for event, client in self._queue
                if event.conn != conn or event.api_key not in _REPEATED_APIS
            )

    def _log_automatic_topics(self, request: Message, client: ClientIdentity, now: Now) -> None:
        """Log for which client this broker asks for a topic. The active controller sees only the broker."""
        if isinstance(request, CreateTopicsRequest):
            for topic in request.topics:
                fields = {"topic": topic.name, "automatic": True, **client.log_fields()}
                self.out.note_limited(LimitedNote("topic requested", client.log_source, fields), now)

    def propose(self, records: list[Message], now: Now) -> None:
        """Append records that no request has asked for. The controller is active and settled."""
        self.submit(Decision(records, []), now)

    def submit(
        self, decision: Decision[Message], now: Now, request: tuple[Requested, ClientIdentity] | None = None
    ) -> None:
        """Propose a decision's records. A decision without records is answered at once.

        `request` is the decided request with its sender, whom the log lines name.
        """
        if decision.records:
            notes = MetadataNotes(self.image, decision.records, request).build()
            self.proposer.propose(ProposedDecision(self, decision), notes, now)
        else:
            self.out.effects += decision.replies

    def committed(self, decision: Decision[Message], now: Now) -> None:
        """Send the replies of a decision that the image now contains, and decide the queued requests."""
        self.proposer.finish(now, is_committed=True)
        self._boot_records.finish(decision, error=None)
        self._restore_gate.committed(decision)
        self.reply(decision.replies)
        self._decide_queued(now)

    def lost(self, decision: Decision[Message], code: ErrorCode, now: Now) -> None:
        """Answer a decision whose records did not reach the disk, or may be undone, with the error."""
        self.proposer.finish(now, is_committed=False)
        self._boot_records.finish(decision, error=code)
        self.out.effects += self.controller.refused(decision, code)
        self._decide_queued(now)

    def _awaits_own_election(self) -> bool:
        """Whether this sole voter has yet to persist its own election."""
        return (
            self._is_sole_voter
            and not self.quorum.is_active
            and self.quorum.refusal is ErrorCode.NOT_CONTROLLER
        )

    def _decide_queued(self, now: Now) -> None:
        """Propose the start-up records if they wait, and otherwise decide the queued requests again."""
        if self._boot_records.stage is BootStage.WAITING:
            if not self._awaits_own_election():
                self.submit(self._boot_records.take(), now)
            return
        if self._may_need_migration and self.can_decide and self.quorum.refusal is None:
            self._migrate(now)
        queued = self._queue
        self._queue = deque()
        # Once a decision is in flight, the other requests stay queued: their records would only be dropped again.
        while queued and not self.proposer.is_busy:
            event, client = queued.popleft()
            # The ACLs may have changed while the request was queued.
            admitted = event if self.authorization is None else self.authorization.readmit(event, client, now)
            if admitted is not None:
                self.handle(admitted, client, now)
        self._queue += queued
        self.broker_timer.schedule(now)

    def _migrate(self, now: Now) -> None:
        """Raise a level of `rafka.release` that is below the previous release, as soon as that is safe."""
        from rafka.core.metadata.nodes.releases import is_below_previous

        self._may_need_migration = is_below_previous(self.image)
        if self._may_need_migration:
            from rafka.core.migrations import raised_level_records

            self.submit(Decision(raised_level_records(self.image, self.controller.settings), []), now)


def _charge_quota(allowance: "MutationAllowance", response: Any) -> None:
    """Charge a decision's mutations to the client's quota, and put the throttle time into the response."""
    throttle_ms = allowance.settle()
    if not isinstance(response, MetadataResponse):  # a producer would hold back its other topics too
        response.throttle_time_ms = throttle_ms
