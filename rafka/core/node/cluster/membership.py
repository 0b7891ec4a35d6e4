"""Assembles and drives the parts of a node that exist only in a cluster.

    broker        registers, sends heartbeats, and shuts down in a controlled way    broker_lifecycle.py
                  reports replicas that its disk cannot write                        replicas/offline_replicas.py
                  reports replicas on a replaced disk                                replicas/directory_assignments.py
                  reports its logs of partitions without a leader                    replicas/log_ends.py
                  disconnects its clients if it is cut off from the cluster          network_isolation.py
                  reports a disk that hangs, so that it is fenced                    disk_watchdog.py
    controller    registers its listeners and feature levels                         controller_registration.py
                  while active, probes brokers that appear to be dead                broker_liveness.py
    any node      corrects its clock by the majority                                 clock_skew.py
                  forwards requests to the active controller                         forwarder.py
                  notices nodes that are too old to work with                        old_nodes.py

A node forwards even if it is the active controller itself, so that a request is retried after a leader change. A
single node does not import this module.
"""

from rafka.core.client_identity import ClientIdentity
from rafka.core.config.quorum import BROKER, CONTROLLER
from rafka.core.config.settings import Listener, Settings
from rafka.core.errors import ErrorCode
from rafka.core.machine import Alarm, Outbox
from rafka.core.metadata.configs.encryption import registered_features
from rafka.core.metadata.controller import Controller
from rafka.core.metadata.features import CORDONED_LEVEL, METADATA_FEATURE
from rafka.core.metadata.nodes.clock_majority import agreed, reading_of
from rafka.core.metadata.nodes.heartbeats import DiskState
from rafka.core.node.cluster.barrier import Barrier
from rafka.core.node.cluster.broker_lifecycle import (
    FATAL_ERRORS,
    BrokerLifecycle,
    LifecycleState,
    registration_of,
    timeouts_of,
)
from rafka.core.node.cluster.broker_liveness import BrokerLiveness
from rafka.core.node.cluster.clock_skew import ClusterClock
from rafka.core.node.cluster.controller_registration import ControllerRegistration, controller_registration_of
from rafka.core.node.cluster.forwarder import Forwarder
from rafka.core.node.cluster.network_isolation import IsolationDetector
from rafka.core.node.cluster.old_nodes import OldNodes
from rafka.core.node.partitions import Partitions
from rafka.core.node.quorum.raft_manager import SUPERSEDED, RaftManager
from rafka.core.node.replicas.directory_assignments import DirectoryAssignments
from rafka.core.node.replicas.log_ends import ReportedLogs
from rafka.core.node.replicas.offline_replicas import OfflineReplicas
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now, Uuid
from rafka.speedups import hot


@hot
@mutable(repr=False)
class ClusterMembership:
    """The parts of one running node that only a member of a cluster needs."""

    out: Outbox
    settings: Settings
    quorum: RaftManager
    controller: Controller
    """Exists on a pure broker too, where it has the node's id, its cluster id and its directory id."""
    controller_alarm: Alarm
    partitions: Partitions
    clients: dict[ConnId, ClientIdentity]
    incarnation: Uuid
    """Identifies this run of the node; random for each start."""
    barrier: Barrier = field(init=False)
    """Waits until this node's own metadata has caught up with the controller's (`barrier.py`)."""
    forwarder: Forwarder = field(init=False)
    liveness: BrokerLiveness = field(init=False)
    assignments: DirectoryAssignments = field(init=False)
    offline_replicas: OfflineReplicas = field(init=False)
    log_ends: ReportedLogs = field(init=False)
    clock: ClusterClock = field(init=False)
    old_nodes: OldNodes = field(init=False)
    lifecycle: BrokerLifecycle | None = None
    """None until the node listens, and without the broker role."""
    isolation: IsolationDetector | None = None
    """None whenever `lifecycle` is."""
    registration: ControllerRegistration | None = None
    """None until the node listens, and without the controller role."""
    earlier_incarnations: list[Uuid] = field(factory=list)
    """The earlier incarnations that the data directory lists. They move into the broker's registration request."""
    _judges_at: MonoNs = MonoNs(0)
    """When `compare_controller_clock` may next compare clocks."""

    def __attrs_post_init__(self) -> None:
        self.barrier = Barrier(self.out, self.quorum)
        self.forwarder = Forwarder(self.out, self.quorum, self.controller.served, self.barrier)
        self.liveness = BrokerLiveness(
            self.out, self.controller, self.settings.membership.inter_broker, self.controller_alarm
        )
        self.assignments = DirectoryAssignments(
            self.out, self.quorum.image, self.quorum, self.controller.directory
        )
        self.offline_replicas = OfflineReplicas(
            self.out, self.quorum.image, self.partitions, self.quorum, self.controller.directory
        )
        self.log_ends = ReportedLogs(self.quorum.image, self.partitions)
        self.clock = ClusterClock(self.out)
        inter_broker = self.settings.membership.inter_broker if self.is_broker else None
        self.old_nodes = OldNodes(self.out, self.quorum, inter_broker)

    @property
    def is_controller(self) -> bool:
        """Whether this node has the controller role."""
        return CONTROLLER in self.settings.membership.roles

    @property
    def is_broker(self) -> bool:
        """Whether this node has the broker role."""
        return BROKER in self.settings.membership.roles

    # ---- start and shutdown --------------------------------------------------------------------------

    def _applied(self) -> int:
        """Return the offset of the last metadata record in the image."""
        return self.quorum.image.offset

    def begin(self, ports: list[int], last_epoch: int, now: Now) -> None:
        """Register, now that the listeners are bound.

        `ports` has the bound port of each listener. `last_epoch` is the last broker epoch after a clean shutdown,
        and -1 otherwise.
        """
        controller = self.controller
        listeners = reachable(self.settings, ports)
        if self.is_controller:
            names = self.settings.membership.controller_names
            controller_listeners = [listener for listener in listeners if listener.name in names]
            self.registration = ControllerRegistration(
                self.out,
                self.quorum,
                controller_registration_of(
                    controller.node_id,
                    self.incarnation,
                    controller_listeners,
                    registered_features(self.settings),
                ),
                # A broker's heartbeats compare its clock, so only a pure controller checks it when it registers.
                None if self.is_broker else self.clock,
            )
            self.registration.register(now)
        if self.is_broker:
            registration = registration_of(
                self.settings,
                controller.cluster_id,
                controller.node_id,
                controller.directory,
                listeners,
                self.incarnation,
                last_epoch,
            )
            registration.earlier_incarnations, self.earlier_incarnations = self.earlier_incarnations, []
            image = self.quorum.image
            self.lifecycle = BrokerLifecycle(
                self.out,
                registration,
                self.quorum,
                self._applied,
                self.clock,
                timeouts_of(self.settings),
                self.report_cordon,  # the active controller or the feature level may have changed
                log_ends=self.log_ends.reports,
            )
            self.lifecycle.begin(now)
            self.isolation = IsolationDetector(
                self.out,
                image,
                self.partitions,
                self.lifecycle,
                self.clients,
                self.settings.membership.inter_broker,
                self.settings.broker_session_timeout_ms * MS,
            )

    @property
    def broker_epoch(self) -> int:
        """The broker epoch of this incarnation; -1 until it is registered."""
        return -1 if self.lifecycle is None else self.lifecycle.broker_epoch

    @property
    def is_registered(self) -> bool:
        """Whether the image has this incarnation's registration, and thus all earlier metadata."""
        if not self.is_broker:
            return True
        broker = self.quorum.image.brokers.get(self.controller.node_id)
        return broker is not None and broker.epoch == self.broker_epoch

    @property
    def is_unfenced(self) -> bool:
        """Whether both a heartbeat response and the image show the broker unfenced, so that Metadata lists it."""
        if not self.is_broker:
            return True
        broker = self.quorum.image.brokers.get(self.controller.node_id)
        has_heard = self.lifecycle is not None and self.lifecycle.state >= LifecycleState.RUNNING
        return has_heard and broker is not None and not broker.fenced

    @property
    def fatal_error(self) -> str | None:
        """Return why the node must stop, in one sentence; None: it need not."""
        if self.quorum.transport.mismatch.is_confirmed:
            return FATAL_ERRORS[ErrorCode.INCONSISTENT_CLUSTER_ID].format(cluster=self.controller.cluster_id)
        if self.quorum.broken == SUPERSEDED:
            return SUPERSEDED
        if self.quorum.broken is not None:
            return f"{self.quorum.broken}: repair the disk, then start it again"
        return self.old_nodes.fatal_error or (None if self.lifecycle is None else self.lifecycle.failed)

    def needs_followers_from(self) -> int:
        """Return the time from which only frequent fetches of its followers show that this broker still leads."""
        return 0 if self.isolation is None else self.isolation.needs_followers_from()

    def compare_clocks(self) -> None:
        """Check the host's clock against the timestamp of the record that has just unfenced the broker."""
        if self.is_broker:
            self.clock.dated(self.quorum.loader.last_timestamp_ms)

    def compare_controller_clock(self, now: Now) -> None:
        """Compare the active controller's clock with the brokers' clocks, once per heartbeat interval.

        A "reading" is the difference between a wall clock and this node's monotonic clock, so readings from
        different moments can be compared. `clock.tell()` is the host's own wall time, and `now.wall` is that time
        after any correction by the majority.
        """
        if now.mono < self._judges_at:
            return
        self._judges_at = MonoNs(now.mono + self.settings.broker_heartbeat_interval_ms * MS)
        heartbeats, corrected_reading = self.controller.heartbeats, reading_of(now.wall, now)
        host_reading = reading_of(self.clock.tell(), now)
        # The controller's host takes part in the vote like a broker. It has no broker epoch, hence the -1.
        heartbeats.read_clock((self.controller.node_id, -1), host_reading, corrected_reading)
        majority_reading = agreed(heartbeats.clocks(corrected_reading).values())
        if majority_reading is not None:
            # Tell the clock how far the host is ahead. `agree` says that a majority of the nodes stands behind
            # that.
            self.clock.compared(host_reading - majority_reading, agree=True)

    def logs_opened(self, now: Now) -> None:
        """Ask to be unfenced and start reporting, now that the logs are open."""
        if self.lifecycle is not None:
            assert self.isolation is not None
            self.report_cordon(now)
            self.lifecycle.request_unfence(now)
            self.isolation.tick(now)
            self.assignments.tick(now)
            self.offline_replicas.begin()
            self.log_ends.begin()

    def partition_changed(self, topic_id: Uuid, index: int, now: Now) -> None:
        """Report what a change of a partition's leader or replicas calls for."""
        self.offline_replicas.learned(topic_id, index)
        if self.log_ends.learned(topic_id, index) and self.lifecycle is not None:
            self.lifecycle.heartbeat_now(now)

    def report_cordon(self, now: Now) -> None:
        """Make the broker's heartbeats say whether its data directory is cordoned."""
        if self.lifecycle is None or not self.is_registered:
            return
        image = self.quorum.image
        cordoned = [self.controller.directory] if image.is_cordoned(image.node_id) else []
        # Controllers before Kafka 4.3 only speak heartbeat versions without the field.
        active = image.controllers.get(self.quorum.leader_id)
        # A controller's features are pairs of the lowest and the highest level that it supports.
        is_old = active is not None and active.features.get(METADATA_FEATURE, (0, 0))[1] < CORDONED_LEVEL
        sends_field = image.features.get(METADATA_FEATURE, 0) >= CORDONED_LEVEL or (cordoned and not is_old)
        self.lifecycle.cordon(cordoned if sends_field else None, now)

    def disk_checked(self, state: DiskState, now: Now) -> None:
        """Pass on the state of the disk. While it hangs, give the node's work to nodes that can do it."""
        if state is DiskState.HANGING and self.quorum.is_overtaken:
            self.quorum.resign(now)
        if self.lifecycle is not None:
            assert self.isolation is not None
            self.lifecycle.report_disk(state, now)
            if self.lifecycle.is_fenced_for_disk and not self.isolation.is_cut_off:
                self.isolation.tick(now)

    def leave(self, now: Now) -> None:
        """Begin a controlled shutdown; a second call stops waiting for the controller."""
        if self.lifecycle is not None:
            self.lifecycle.leave(now)

    @property
    def may_stop(self) -> bool:
        """Whether the controlled shutdown is over, or not needed."""
        return self.lifecycle is None or self.lifecycle.may_stop

    # ---- the turn ------------------------------------------------------------------------------------

    @property
    @hot
    def has_work(self) -> bool:
        """Whether `tick` has something to do even after a turn in which only records have moved."""
        return bool(
            self.forwarder.granted or self.controller.wanted or self.barrier.held or self.clock.has_leapt
        )

    def tick(self, now: Now) -> None:
        """Pass on the broker's own controller requests and their responses, and tick the parts in a full turn."""
        forwarder, controller = self.forwarder, self.controller
        # `wanted` are requests for topics and producer ids that this node needs, and `granted` are their responses.
        if forwarder.granted:
            granted, forwarder.granted = forwarder.granted, []
            for answer in granted:
                controller.granted(answer)
        if controller.wanted:
            wanted, controller.wanted = controller.wanted, []
            forwarder.send_own(wanted, now)
        if self.barrier.held:
            self.barrier.tick(now)
        self.liveness.tick()
        self.old_nodes.tick(now)
        self.offline_replicas.broker_epoch = self.broker_epoch
        if self.registration is not None:
            self.registration.tick(now)
        if self.clock.has_leapt and self.lifecycle is not None:
            self.lifecycle.heartbeat_now(now)

    def disconnected(self, conn: ConnId) -> None:
        """Handle a closed incoming connection."""
        self.forwarder.disconnected(conn)
        self.liveness.disconnected(conn)


def reachable(settings: Settings, ports: list[int]) -> list[Listener]:
    """Return a node's listeners as advertised. `ports` has the bound port of each listener."""
    advertised = {listener.name: listener for listener in settings.advertised_listeners}
    listeners = []
    for listener, port in zip(settings.listeners, ports, strict=True):
        public = advertised.get(listener.name, listener)
        listeners.append(Listener(listener.name, public.host, public.port or port, listener.protocol))
    return listeners
