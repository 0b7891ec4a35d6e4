"""The `Node`: the state machine of one broker or controller, without sockets, files or clocks.

It builds the node's parts, and runs them in a fixed order. A driver calls it in turns of the event loop. The driver
passes in events, and carries out the effects that come back, such as disk writes and responses:

    handle   requests go to the router; disk results and peers' responses go to the parts that wait for them
    tick     commits and finished scripts (generators that do disk I/O) reach the parts that wait for them
             metadata changes are published, and timeouts and alarms fire
             the work that waits at the scheduler gets the rest of the turn's budget
             woken fetches are retried once; every log with new batches is flushed with one write
    drain    returns the effects

Most turns have only produces, fetches and the disk results of logs, and no deadline has passed. Such a turn is *short*:
it delivers commits, retries fetches and flushes logs, and leaves the rest of the node alone.

The outbox (`out`) collects the effects. Its `moved` lists the logs whose state has changed, and the finished scripts.
An alarm is a timer. A `PlainProduce` is the compact form of the usual Produce request.

`routes.py` names the handler of each request, and `services.py` the optional parts. The node's state is only in
memory: a restart reads everything from the logs again.
"""

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, cast, get_args

from rafka.core import scheduler
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api_rules import FORWARDED, RULES
from rafka.core.client_identity import ClientIdentity, identify
from rafka.core.config.settings import Settings
from rafka.core.coordinator.group.partitioner import partition_for
from rafka.core.effects import Effect, Reply
from rafka.core.events import (
    Answered,
    Connected,
    Disconnected,
    DiskEvent,
    Event,
    Failed,
    KerberosEvaluated,
    KeysFetched,
    Listening,
    LoopSampled,
    Requested,
    Terminated,
    TokenFetched,
    Unanswered,
)
from rafka.core.history.store import HistoryStore
from rafka.core.log.journal.journal import Journal
from rafka.core.log.log import Log
from rafka.core.log.write_behind import WriteBehind
from rafka.core.machine import NEVER, Alarm, Entropy, Outbox
from rafka.core.metadata.api_versions import served_versions
from rafka.core.metadata.configs.encryption import keyring_of
from rafka.core.metadata.controller import Controller
from rafka.core.metadata.features import RELEASE
from rafka.core.metadata.image import Image
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.clock_guard import ClockGuard
from rafka.core.node.config.dynamic import DynamicConfig
from rafka.core.node.context import NodeContext, PolicyContext
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.datapath.delayed_produce import DelayedProduce
from rafka.core.node.datapath.early_batches import EarlyBatches
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.node.datapath.produce import ProduceHandler
from rafka.core.node.disk_watchdog import DiskWatchdog
from rafka.core.node.hooks import Hooks
from rafka.core.node.log_events import LogEvents
from rafka.core.node.log_manager import LogManager
from rafka.core.node.metadata_publisher import MetadataPublisher
from rafka.core.node.optional_parts import (
    authorization_stage,
    cluster_membership,
    connection_classifier,
    initial_quorum,
    replica_selector,
)
from rafka.core.node.partition_events import PartitionEvents
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.replicas.manager import replicas_of
from rafka.core.node.replicas.reopener import LogReopener
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.requests.groups import GroupCoordinatorService
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.node.requests.partition_queries import PartitionQueries
from rafka.core.node.routes import add_routes
from rafka.core.node.routing.router import Router
from rafka.core.node.routing.stages import RequestStages
from rafka.core.node.services import PolicyChooser, ServiceBuilder
from rafka.core.node.shutdown import Shutdown
from rafka.core.node.startup import Stage, Startup
from rafka.core.node.supervisor import ServiceSupervisor
from rafka.core.node.transactions.routes import TransactionRoutes
from rafka.core.plain_produce import PRODUCE, PlainProduce
from rafka.core.record.compression import Codecs
from rafka.core.replication.fetch_session import FetchSessions
from rafka.core.script import StartedScript
from rafka.core.shape import value
from rafka.core.time_units import MS
from rafka.core.types import SLICE_FAILED, ConnId, MonoNs, NodeId, Now, Uuid
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership

_DISK_EVENTS = frozenset(get_args(DiskEvent))
_FETCH = 1
"""The API key of Fetch."""
ALARMS_A_TURN = 100
"""The most alarms that fire in one turn. The others wait for the next turn: a thousand logs may be due at once."""


@value
class NodeIdentity:
    """What a node learns about itself from its data directory before it starts."""

    node_id: int
    cluster_id: str
    directory_id: Uuid
    data_dir: str
    """The path that DescribeLogDirs shows."""
    allows_journal: bool = False
    """Whether the node may write a journal. If so, the directory is marked so that Apache Kafka refuses it."""
    created_by: int = RELEASE
    """The release that created the data directory, as noted in its file `.finalized`.

    A single broker needs it to notice an upgrade, because its registration names no release.
    """
    saved_clock: bytes | None = None
    """The content of the file in which `ClockGuard` keeps the time; empty if there is no such file.

    None makes the node follow every leap of its clock. Test brokers and the simulator move their clocks on purpose.
    """
    ignores_case: bool = False
    """Whether the disk takes names that differ only in case for the same file."""


@hot
class Node:
    """The state machine of a broker or controller.

    Each part is built after those that its constructor needs. A part that must call a later one gets one of the
    callbacks at the end of this class. If `quorum_config` is None, the metadata quorum is derived from the settings.

    A node goes through these phases. A signal or a fatal error may also come during the start-up.

        starting    from the first turn, while `_is_starting`; `_tick_startup` starts the parts one by one
        serving
        leaving     a `_signal` has come, and a broker in a cluster hands over its partitions (controlled shutdown)
        stopping    from `_end` on, when `shutdown.has_begun`; requests are dropped, and the logs are closed
    """

    def __init__(
        self,
        settings: Settings,
        identity: NodeIdentity,
        entropy: Entropy,
        codecs: Codecs,
        quorum_config: QuorumConfig | None = None,
    ) -> None:
        self._is_starting = True
        """Whether the start-up still has work to do."""
        self._needs_full_turn = True
        """Whether something other than records has moved since the last full turn began."""
        self._signal = ""
        """The signal that asked the node to stop; empty if none has."""
        self.settings = settings
        self.identity = identity
        self.entropy = entropy
        """The source of random numbers, which the driver supplies."""
        self.out = out = Outbox(scheduler=scheduler.Scheduler(scheduler.TURN_BUDGET_NS))
        """Collects the effects of all parts. It also has their alarms (timers), and the scheduler of long work."""
        self.disk_watchdog = DiskWatchdog(self.out, settings.log_dir_hang_timeout_ms * MS)
        """Notices disk operations that hang."""
        self.clock_guard: ClockGuard | None = None
        """Notices leaps of the wall clock; None if the node is to follow them."""
        if identity.saved_clock is not None:
            self.clock_guard = ClockGuard(out, settings.number("clock.leap.grace.ms"), identity.saved_clock)
        self.hooks = Hooks()
        """The callbacks through which optional parts learn of the node's events."""
        self.purgatory = Purgatory()
        """The requests that wait, with their timeouts."""

        # Logs and metadata.
        clients: dict[ConnId, ClientIdentity] = {}  # the router fills it, and other parts read it
        self.partitions: Partitions = self._build_partitions(clients)
        """The local logs."""
        self.image = Image(NodeId(identity.node_id), settings.given, identity.data_dir)
        """The cluster's metadata as this node knows it."""
        self.brokers = BrokerClient(out, self.image, settings.membership.inter_broker, self._serve_local)
        """Sends requests to brokers, this one included."""
        self.coordinators = Coordinators(out, self.partitions, self.image, codecs, self.brokers)
        """All coordinators that keep their state in an internal topic. `groups` is the group coordinator."""
        self.groups = self.coordinators.add(GroupCoordinatorService(settings, self.image, entropy, out))
        self.served: dict[int, tuple[int, int]] = {}
        """The lowest and the highest version that ApiVersions reports, by API key."""
        if quorum_config is None:
            quorum_config = initial_quorum(
                settings, identity.cluster_id, identity.node_id, identity.directory_id
            )
        self.quorum = RaftManager(out, self.image, quorum_config, entropy)
        """This node's replica of the metadata log."""

        # Request handlers. Before its handler, a request passes the stages, such as throttling and authorization.
        stages, hints = RequestStages(out), LeaderHints(self.image, self.partitions)
        produce_errors: Counter[int] = Counter()
        self.authorization = authorization_stage(settings, stages, clients, self.quorum, produce_errors)
        """The stage that checks ACLs; None without an authorizer."""
        self.transactions = TransactionRoutes(self.coordinators, settings)
        self.produces: ProduceHandler = self._build_produce_handler(codecs, hints, clients, produce_errors)
        self.fetches: FetchHandler = self._build_fetch_handler(hints)
        self.queries: PartitionQueries = self._build_queries(codecs, hints)
        """Handles the other requests about partitions, such as ListOffsets."""
        self.control = ControllerRuntime(
            out, self._build_controller(), self.quorum, self.hooks, self.authorization, self._reply_decided
        )
        """Runs the controller, which writes to the metadata log."""
        self.router: Router = self._build_router(stages, clients)
        """Passes each request to its handler."""

        # Replication and optional services.
        self.member = cluster_membership(settings, self.control, self.partitions, self.router, entropy)
        """The registration with the controller, and the clock that the cluster corrects; None on a single node."""
        self.events = PartitionEvents(self.fetches, self.queries, self.coordinators, self.hooks)
        """Tells waiting requests and coordinators that a partition has a new leader or is deleted."""
        self.replicas = replicas_of(
            settings, out, self.partitions, self.image, self.events.leadership_changed
        )
        """Makes each local log a leader or a follower."""
        policies = PolicyChooser(PolicyContext(self.image, self.partitions, self.replicas.apply_role))
        self.partitions.choose_policy = policies.choose
        self.context = self._build_context(codecs)
        """The parts that services may use."""
        self.services = ServiceBuilder(self.context)
        """Builds the optional services, such as tiering, when they are needed."""
        add_routes(self)
        self.served.update(served_versions(self.router.routes))

        # The parts that run without requests.
        self.startup = Startup(out, self.control, self.partitions, self.coordinators, settings, self.member)
        self.log_manager: LogManager = self._build_log_manager(codecs)
        """Runs retention and compaction."""
        self.shutdown: Shutdown = self._build_shutdown()
        self.publisher: MetadataPublisher = self._build_publisher()
        """Passes the changes of `image` to the other parts."""
        self.log_events: LogEvents = self._build_log_events()
        """Passes a log's progress or failure to the parts that wait for it."""
        if self.member is None:
            self.log_events.reopener = LogReopener(out, self.control, self.replicas)
        else:
            self._connect_membership(self.member)

    # ---- events ------------------------------------------------------------------------------------

    @hot
    def handle(self, event: Event, now: Now) -> None:
        """Pass one event to the part that handles it. Requests are dropped once the shutdown has begun."""
        now = now if self.member is None else self.member.clock.take(now)
        # The most frequent event comes first: a Produce for partitions of one topic.
        if isinstance(event, PlainProduce):
            if not self.shutdown.has_begun:
                self.router.route_plain(event, now)
        elif isinstance(event, Requested):
            self._needs_full_turn = self._needs_full_turn or event.api_key not in (PRODUCE, _FETCH)
            if not self.shutdown.has_begun:
                self.router.route(event, now)
        elif type(event) in _DISK_EVENTS:
            self._handle_disk(cast("DiskEvent", event), now)
        elif isinstance(event, Answered) and isinstance(event.body, FetchResponse):
            self.out.answer(event, now)
        else:
            self._needs_full_turn = True
            self._handle_other(event, now)

    @hot
    def _handle_disk(self, event: DiskEvent, now: Now) -> None:
        """Pass the result of a disk operation to the part that began it, which its token identifies."""
        token = event.token
        self.disk_watchdog.pending.pop(token, None)
        owner = self.out.owners.get(token)
        if not isinstance(owner, Journal | WriteBehind | Log):
            self._needs_full_turn = True
        if not self.out.route(event, now) and isinstance(event, Failed):
            self.out.note("error", "operation failed", op=event.op, file=event.file, text=event.text)

    def _handle_other(self, event: Event, now: Now) -> None:
        """Handle the events that are not on the path of a produce or a fetch."""
        match event:
            case Answered() | Unanswered():
                self.out.answer(event, now)
            case Connected():
                client = identify(event, self.settings)
                self.router.connected(event.conn, client)
                self.services.connected(event.conn, client, now)
            case Disconnected():
                self._disconnected(event.conn, event.reason, now)
            case Listening():
                self.out.owners.pop(event.token, None)
                self.startup.listening(event, now)
            case KeysFetched() | TokenFetched() | KerberosEvaluated():
                for hook in self.hooks.on_fetched:
                    hook(event, now)
            case LoopSampled():
                self.context.utilization = event
            case Terminated():
                self._terminated(event, now)
            case _:
                raise AssertionError(f"not an event of a node: {event!r}")

    def _disconnected(self, conn: ConnId, reason: str, now: Now) -> None:
        """Drop a connection's waiting requests and sessions."""
        for closing_hook in self.hooks.on_closing:
            closing_hook(conn)
        self.router.disconnected(conn)
        if self.router.bulk is not None:
            self.router.bulk.disconnected(conn, now)
        self.produces.disconnected(conn)
        self.fetches.disconnected(conn, reason)
        if reason.startswith(SLICE_FAILED):
            for send_hook in self.hooks.on_send_failed:
                send_hook(conn)
        for hook in self.hooks.on_disconnected:
            hook(conn, now)
        self.quorum.disconnected(conn)
        self.control.disconnected(conn)
        if self.member is not None:
            self.member.disconnected(conn)
        self.router.classifier.disconnected(conn)

    # ---- the end of a turn ---------------------------------------------------------------------------

    @hot
    def tick(self, now: Now) -> None:
        """Deliver results, fire timeouts and alarms, and flush the logs.

        A new part should set an alarm or wait for a commit, instead of being called from here.
        """
        now = now if self.member is None else self.member.clock.take(now)
        self.router.stages.now = now
        self._settle(now)
        if not self._is_turn_short(now):
            self._tick_parts(now)
        self.fetches.tick(now)
        self.replicas.tick(now)
        self.partitions.flush(now)
        self.produces.end_turn()

    @hot
    def _is_turn_short(self, now: Now) -> bool:
        """Return whether only produces, fetches and the logs have work in this turn."""
        if self._needs_full_turn or self._is_starting or self.shutdown.has_begun or self.brokers.is_busy:
            return False
        # The scheduler is "crowded" while work that exceeded a turn's budget waits there.
        if self.out.moved or self.out.scheduler.is_crowded:
            return False
        if now.mono >= min(self.purgatory.deadline(), self.out.alarms.not_before):
            return False
        return self.member is None or not (self._signal or self.member.has_work)

    @hot
    def _tick_parts(self, now: Now) -> None:
        """Do the work that a short turn leaves out."""
        self._needs_full_turn = False
        out = self.out
        self.purgatory.tick(now)
        if now.mono >= out.alarms.not_before:
            self._call_each(out.alarms.pop_due(now.mono, ALARMS_A_TURN), now)
        if out.scheduler.is_crowded:
            self._settle(now)
            self._call_each(out.scheduler.due_steps(has_results=bool(out.effects)), now)
        if self.member is not None:
            self._tick_membership(self.member, now)
        if self._is_starting:
            self._tick_startup(now)
        if self.shutdown.has_begun:
            self.shutdown.tick(now)
        self._settle(now)
        # Serve the requests that this broker has sent to itself. Their handlers may send further ones.
        while self.brokers.is_busy and self.brokers.step(now):
            self._needs_full_turn = True
            self._settle(now)
        if self.shutdown.has_begun:
            self.shutdown.tick(now)  # logs with nothing to write have closed without an event

    @hot
    def _settle(self, now: Now) -> None:
        """Deliver commits, log failures and script results until none is left; then publish metadata changes."""
        out = self.out
        quorum = self.quorum
        while out.moved or quorum.is_due:
            if quorum.is_due:
                self._needs_full_turn = True
                quorum.tick(now)
                for hook in self.hooks.on_quorum:
                    hook(now)
                self.control.quorum_changed(now)
            moved, out.moved = out.moved, []
            # A log may be in the list several times, and is handled once.
            for log_or_script in moved if len(moved) == 1 else dict.fromkeys(moved):
                if isinstance(log_or_script, Log):
                    self.log_events.moved(log_or_script, now)
                else:
                    assert isinstance(log_or_script, StartedScript)
                    self._needs_full_turn = True
                    log_or_script.deliver(now)
        changes = self.image.changes
        if changes.is_unseen and self.startup.has_open_logs:  # until then start-up reads the whole image
            changes.is_unseen = False
            self._needs_full_turn = True
            self.publisher.publish(now)

    def _call_each(self, methods: Iterable[Alarm], now: Now) -> None:
        """Call the alarms or the scheduled steps that are due."""
        for method in methods:
            try:
                method(now)
            except Exception as error:
                # The failure of an optional service is contained, and does not stop the node.
                if not self.out.contains(error):
                    raise

    @hot
    def drain(self) -> list[Effect]:
        """Return the turn's effects."""
        if self.brokers.is_busy:
            self.brokers.end_turn()
        effects, stages = self.out.drain(), self.router.stages
        # An amendment is a change that a request stage makes to a response.
        if stages.amendments:
            effects = stages.amended(effects)
        if self.member is not None:
            effects = self.member.forwarder.wrapped(effects)
            if stages.amendments:  # the responses to Envelopes exist only now
                effects = stages.amended(effects)
        if self.partitions.journal is not None:
            # Disk operations must not overtake the appended batches that are still in write buffers.
            effects = self.partitions.journal.queue.behind.in_order(effects, stages.now)
        if effects:
            self.disk_watchdog.issued(effects, stages.now)
        self.out.scheduler.turn_ns = 0
        return effects

    @hot
    def deadline(self) -> MonoNs | None:
        """Return the time of the next turn."""
        if self.out.moved or self.out.scheduler.is_crowded:
            return MonoNs(0)
        request_timeout, next_alarm = self.purgatory.deadline(), self.out.alarms.next()
        if request_timeout == NEVER or (next_alarm is not None and next_alarm < request_timeout):
            return next_alarm
        return request_timeout

    # ---- start-up and shutdown -----------------------------------------------------------------------

    def _tick_startup(self, now: Now) -> None:
        """Continue the start-up, and start the parts that its stage allows."""
        self.startup.tick(now)
        if not self.replicas.has_begun and self.startup.has_open_logs:
            self.publisher.begin(now)
        if self.startup.stage is Stage.SERVING:
            # A single node may still have to write its raised leader epochs, and is ticked until it has.
            self._is_starting = self.startup.epochs.is_pending
            self.log_manager.begin(now)
            self.router.open(now)
            self.services.begin(now)

    def _tick_membership(self, member: "ClusterMembership", now: Now) -> None:
        """Follow the broker's registration; stop after a fatal error or a completed controlled shutdown."""
        member.tick(now)
        # A data directory that was restored from a copy stops counting as one once the node has registered.
        if self.control.restored.is_pending and _has_registered(member):
            self.control.restored.finish()
        if member.broker_epoch != self.replicas.alter_partition.broker_epoch:
            self.events.leadership_changed(self.replicas.registered(member.broker_epoch, now), now)
        if self.shutdown.has_begun or self.startup.has_failed():
            return
        if member.fatal_error is not None:
            self.startup.give_up(member.fatal_error)
        elif self._signal and member.may_stop:
            self._end(now)

    def _terminated(self, event: Terminated, now: Now) -> None:
        """Shut down. A broker in a cluster first hands over its partitions, unless this is the second signal."""
        is_second_signal, self._signal = bool(self._signal), event.signal
        if self.member is not None and not is_second_signal and not self.shutdown.has_begun:
            self.out.note("info", "leaving", signal=event.signal)
            self.member.leave(now)
            if not self.member.may_stop:
                return
        self._end(now)

    def _end(self, now: Now) -> None:
        """Stop the work of all parts, and begin the shutdown."""
        self.produces.end(now)
        if self.router.bulk is not None:
            self.router.bulk.is_stopping = True
        self.control.proposer.propose_deferred(now)
        self.publisher.end(now)
        self.services.end(now)
        self.log_manager.end()
        if self.clock_guard is not None:
            self.clock_guard.end()
        self.out.report_suppressed(now)
        self.replicas.end()
        # The record of a clean shutdown names the broker epoch, which a single node does not have.
        member, epoch = self.member, -1
        if member is not None:
            # An unregistered broker has acknowledged nothing, so the previous clean shutdown still holds.
            epoch = member.broker_epoch if member.broker_epoch >= 0 else self.startup.last_epoch
        self.shutdown.begin(self._signal, epoch, now)

    # ---- building the parts ------------------------------------------------------------------------

    def _build_partitions(self, clients: dict[ConnId, ClientIdentity]) -> Partitions:
        """Build the set of logs, with their common write-ahead journal if it is enabled."""
        settings, out = self.settings, self.out
        history = HistoryStore(settings.record_history_bytes, clients)
        has_journal = self.identity.allows_journal and settings.has_journal
        busy_rate = settings.log_write_behind_min_rate
        journal = Journal(out, self.entropy, settings.log_journal_bytes, busy_rate) if has_journal else None
        partitions = Partitions(out, keyring_of(settings), history=history, journal=journal)
        if journal is not None and settings.log_write_behind:
            # Batches may wait in memory for their segments only while the disk has plenty of space.
            partitions.space.behind_journal = journal.queue
        return partitions

    def _build_produce_handler(
        self, codecs: Codecs, hints: LeaderHints, clients: dict[ConnId, ClientIdentity], errors: Counter[int]
    ) -> ProduceHandler:
        produces = ProduceHandler(
            self.out,
            self.partitions,
            self.purgatory,
            codecs,
            hints,
            EarlyBatches(self.image, clients),
            self.brokers,
            self.transactions.produce,
            self.transactions.is_verified,
            self._open_logs,
            errors,
            self.authorization,
        )
        if self.authorization is not None:
            # A produce with acks=0 may still be queued after its connection has closed, and must be authorized.
            self.authorization.records.backlogged = produces.backlog.queues
        return produces

    def _build_fetch_handler(self, hints: LeaderHints) -> FetchHandler:
        settings, out, partitions, purgatory = self.settings, self.out, self.partitions, self.purgatory
        sessions = FetchSessions(self.entropy, settings.max_incremental_fetch_session_cache_slots)
        selector = replica_selector(settings, self.image)
        access = None if self.authorization is None else self.authorization.records
        fetches = FetchHandler(
            out, partitions, purgatory, sessions, settings.fetch_max_bytes, hints, selector, access
        )
        fetches.idle_followers.configure(settings)
        return fetches

    def _build_queries(self, codecs: Codecs, hints: LeaderHints) -> PartitionQueries:
        return PartitionQueries(
            self.out,
            self.partitions,
            codecs,
            self.image,
            self.purgatory,
            hints,
            self.coordinators,
            self.quorum,
            self.disk_watchdog,
        )

    def _build_controller(self) -> Controller:
        identity = self.identity
        return Controller(
            self.image,
            self.settings,
            self.entropy,
            NodeId(identity.node_id),
            identity.cluster_id,
            self.served,
            partition_for,
            identity.directory_id,
            created_by=identity.created_by,
            ignores_case=identity.ignores_case,
        )

    def _build_router(self, stages: RequestStages, clients: dict[ConnId, ClientIdentity]) -> Router:
        classifier = connection_classifier(self.settings, self.out.scheduler, self.authorization)
        router = Router(
            self.produces.handle_plain,
            stages,
            clients,
            self.settings,
            classifier,
            is_holding=self.quorum.has_peers,
        )
        self.produces.waiters.on_plain_failed = router.translate_errors
        return router

    def _build_context(self, codecs: Codecs) -> NodeContext:
        return NodeContext(
            self.settings,
            self.entropy,
            codecs,
            self.out,
            self.image,
            self.partitions,
            self.replicas.is_opening,
            self.purgatory,
            self.router,
            self.served,
            self.produces,
            self.fetches,
            self.coordinators,
            self.control,
            self.brokers,
            self.authorization,
            self.hooks,
            ServiceSupervisor(self.out, self.router.stages),
        )

    def _build_log_manager(self, codecs: Codecs) -> LogManager:
        settings = self.settings
        return LogManager(
            self.out,
            self.partitions,
            codecs,
            settings.log_retention_check_interval_ms,
            settings.log_cleaner_backoff_ms,
            settings.log_cleaner_dedupe_buffer_size,
            settings.producer_id_expiration_ms,
            self.image,
        )

    def _build_shutdown(self) -> Shutdown:
        epochs, ends, has_failed = self.startup.epochs, self.startup.ends, self.startup.has_failed
        return Shutdown(
            self.out, self.partitions, self.control, self.fetches, epochs, ends, self.hooks, has_failed
        )

    def _build_publisher(self) -> MetadataPublisher:
        out, partitions, replicas, member = self.out, self.partitions, self.replicas, self.member
        dynamic = DynamicConfig(self.settings, self.startup, self.log_manager, replicas, self.fetches, member)
        coordinators, events = self.coordinators, self.events
        return MetadataPublisher(
            out, self.image, partitions, replicas, coordinators, events, dynamic, self.services, member
        )

    def _build_log_events(self) -> LogEvents:
        return LogEvents(
            self.partitions,
            self.quorum,
            self.replicas,
            self.produces,
            self.fetches,
            self.queries,
            self.hooks,
            self.startup.ends,
            self.member,
        )

    def _connect_membership(self, member: "ClusterMembership") -> None:
        """Connect the parts that work differently in a cluster."""
        self.disk_watchdog.on_check = member.disk_checked
        # Without an answer from a controller, only frequent fetches show that this broker still leads.
        self.fetches.idle_followers.allowed_until = member.needs_followers_from
        self.replicas.join(self.quorum, self.settings.membership.inter_broker)
        # A broker that refuses producers for lack of disk space lets other replicas lead.
        self.partitions.space.hand_over = member.offline_replicas.hand_over

    # ---- callbacks from earlier parts to later ones --------------------------------------------------

    def _reply_decided(self, replies: list[Reply]) -> None:
        """Send the controller's replies once the local logs reflect its decision."""
        self.publisher.reply(replies)

    def _open_logs(self, produce: DelayedProduce, now: Now) -> None:
        """Open the logs of new partitions at once, if a produce needs one of them."""
        self.publisher.open_for(produce, now)

    def _serve_local(self, request: Requested, client: ClientIdentity, now: Now) -> bool:
        """Pass this broker's own request to its handler, unless the node is starting or stopping."""
        # A router "holds" requests back until the start-up has ended.
        if self.router.is_holding or self.shutdown.has_begun or request.api_key not in self.router.routes:
            return False
        if self.member is not None and RULES[request.api_key].has(FORWARDED):
            self.member.forwarder.forward(request, client if self.authorization is None else None, now)
        else:
            self.router.handle(request, client, now)
        return True


def _has_registered(member: "ClusterMembership") -> bool:
    """Whether the image has a registration of this incarnation, in any of its roles."""
    if member.is_broker:
        return member.is_registered
    return member.registration is not None and not member.registration.is_pending()
