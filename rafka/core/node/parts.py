"""The parts of a node, and how they are connected with each other. `node.py` runs them.

`routes.py` names the handler of each request, and `services.py` the optional parts. The node's state is only in
memory: a restart reads everything from the logs again.
"""

from collections import Counter
from typing import TYPE_CHECKING

from rafka.core import scheduler
from rafka.core.api_rules import FORWARDED, RULES
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.settings import Settings
from rafka.core.coordinator.group.partitioner import partition_for
from rafka.core.effects import Reply
from rafka.core.events import (
    Requested,
)
from rafka.core.history.store import HistoryStore
from rafka.core.log.journal.journal import Journal
from rafka.core.machine import Entropy, Outbox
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
from rafka.core.node.startup import Startup
from rafka.core.node.supervisor import ServiceSupervisor
from rafka.core.node.transactions.routes import TransactionRoutes
from rafka.core.record.compression import Codecs
from rafka.core.replication.fetch_session import FetchSessions
from rafka.core.shape import value
from rafka.core.time_units import MS
from rafka.core.types import ConnId, NodeId, Now, Uuid
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership


@value
class NodeIdentity:
    """What a node learns about itself from its data directory before it starts."""

    node_id: int
    cluster_id: str
    directory_id: Uuid
    data_dir: str
    """The path that DescribeLogDirs shows."""
    allows_journal: bool = False
    """Whether the node may write a journal. If so, the directory is marked so that older releases refuse it."""
    is_upgrading: bool = False
    """Whether a release without a journal may have used the directory last, or may use it again."""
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
class NodeParts:
    """The base class of `Node`, which builds and holds the parts of a broker or controller.

    Each part is built after those that its constructor needs. A part that must call a later one gets one of the
    callbacks at the end of this class. If `quorum_config` is None, the metadata quorum is derived from the settings.
    """

    def __init__(
        self,
        settings: Settings,
        identity: NodeIdentity,
        entropy: Entropy,
        codecs: Codecs,
        quorum_config: QuorumConfig | None,
    ) -> None:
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

        # Request handlers. Before its handler, a request passes the stages, such as quotas and authorization.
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

    def _build_partitions(self, clients: dict[ConnId, ClientIdentity]) -> Partitions:
        """Build the set of logs, with the write-ahead journal that they share if it is enabled."""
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
            is_upgrading=identity.is_upgrading,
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
