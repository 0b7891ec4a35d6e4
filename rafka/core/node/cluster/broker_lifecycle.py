"""A broker's registration, heartbeats and controlled shutdown.

    INITIAL         no request has been sent
    REGISTERING     BrokerRegistration is retried until a controller accepts it and assigns the broker epoch
    STARTING        heartbeats while fenced: the node replays the metadata up to its registration and opens its logs
    RUNNING         unfenced once; if the broker is fenced later, each heartbeat asks to unfence it
    PENDING_CONTROLLED_SHUTDOWN   heartbeats ask to shut down, until the controller has moved all leaders or a timeout
    SHUTTING_DOWN   no more requests are sent

States only advance in this order. One request is in flight at a time, addressed to the current active controller. A
failed request is retried after an exponential backoff that no event shortens. A registration without a response may
have been accepted: the same incarnation retries, and a controller that knows it returns the same epoch. The broker
also registers again after STALE_BROKER_EPOCH. If its registration is still valid, nothing changes; if it was
unregistered, it gets a new epoch; if another live process has its id, that process keeps it. (Kafka repeats the
heartbeat forever.)

Permanent registration errors stop the broker with an explanation. A duplicate registration may be this broker's
previous incarnation, whose session has not expired, so it is fatal only after `registration_ms`. An unreachable
controller is never fatal, because a node may start before its quorum; the broker logs a warning periodically.
Source: KIP-631; Kafka's `BrokerLifecycleManager`, whose timeout also covers an unreachable controller.
"""

from collections.abc import Callable, Sequence
from copy import copy
from enum import IntEnum
from typing import Final

from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest, LogEnd
from rafka.core.api.broker_heartbeat_response import BrokerHeartbeatResponse
from rafka.core.api.broker_registration_request import BrokerRegistrationRequest, Feature
from rafka.core.api.broker_registration_request import Listener as Endpoint
from rafka.core.api.broker_registration_response import BrokerRegistrationResponse
from rafka.core.backoff import Backoff
from rafka.core.config.settings import Listener, Settings
from rafka.core.errors import ErrorCode, code_of
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Alarm, Outbox
from rafka.core.message import Message
from rafka.core.metadata.configs.encryption import registered_features
from rafka.core.metadata.nodes.heartbeats import DiskState
from rafka.core.node import channels
from rafka.core.node.cluster.clock_skew import ClusterClock
from rafka.core.node.cluster.request_schedule import RequestSchedule
from rafka.core.node.reporter import ControllerLocator
from rafka.core.shape import field, mutable, value
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Token, Uuid

PAUSE_MS_MIN: Final = channels.HEARTBEAT.backoff_ms
"""The first backoff after a failure. It doubles up to the heartbeat interval."""
SOON_MS: Final = 50
"""The poll interval while the broker waits for a controller, for metadata, or for permission to shut down."""
NO_CONTROLLER: Final = (
    "controller.quorum.bootstrap.servers lead to none: are these the controllers, and most of them up?"
)
FATAL_ERRORS: Final = {
    ErrorCode.INCONSISTENT_CLUSTER_ID: "the data directory is of cluster {cluster}, and the controllers are of "
    "another: point controller.quorum.bootstrap.servers at the right ones, or format a new directory for theirs",
    ErrorCode.INVALID_REGISTRATION: "the controller does not take node {node} as it is: another broker has its data "
    "directory's id, so one of the two is a copy; remove the copy, and format a new directory",
    ErrorCode.UNSUPPORTED_VERSION: "the cluster's features are of levels that this version does not know: "
    "run the version that the other nodes run; `rafka feature list` shows the levels. If the cluster has "
    "encrypted topics, this broker needs their keys: set encryption.key.file",
    ErrorCode.BROKER_ID_NOT_REGISTERED: "the controller does not know node {node}, and takes no unknown ones",
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: "node {node} is not allowed to join: let its principal act on the cluster",
}
"""Registration errors that no retry can fix, and their explanations."""
DUPLICATE: Final = (
    "another process runs as this node, perhaps with a copy of this data directory: stop that one"
)
MAYBE_DUPLICATE: Final = "another process runs as this node, or its last one has only just ended"
OUTDATED: Final = (
    "it is an emptied or older copy of the one that this node last ran on, and may lack acknowledged records: "
    "its replicas are copied from the others, and lead only if no other has more"
)
REPLACED: Final = "another process has registered as this node, or somebody has unregistered it"


class LifecycleState(IntEnum):
    """The lifecycle state of a broker."""

    INITIAL = 0
    REGISTERING = 1
    STARTING = 2
    RUNNING = 3
    PENDING_CONTROLLED_SHUTDOWN = 4
    SHUTTING_DOWN = 5


@value
class LifecycleTimeouts:
    """The intervals and timeouts of a broker's lifecycle in ms, with Kafka's defaults."""

    heartbeat_ms: int = 2_000
    request_ms: int = 4_500
    """The request timeout, which is half of broker.session.timeout.ms."""
    registration_ms: int = 60_000
    """initial.broker.registration.timeout.ms."""
    shutdown_ms: int = 300_000
    """The time limit of a controlled shutdown.

    The shutdown also ends after `request_ms` without a response, because leaders cannot move without a controller.
    """
    controlled: bool = True
    """controlled.shutdown.enable: whether a shutdown waits for the controller."""


def timeouts_of(settings: Settings) -> LifecycleTimeouts:
    """Return the lifecycle timeouts from the settings."""
    return LifecycleTimeouts(
        heartbeat_ms=settings.broker_heartbeat_interval_ms,
        request_ms=max(settings.broker_session_timeout_ms // 2, 1),
        registration_ms=settings.initial_broker_registration_timeout_ms,
        controlled=settings.controlled_shutdown_enable,
    )


def registration_of(
    settings: Settings,
    cluster_id: str,
    node_id: int,
    directory: Uuid,
    listeners: Sequence[Listener],
    incarnation: Uuid,
    previous_epoch: int = -1,
) -> BrokerRegistrationRequest:
    """Build a broker's registration request.

    `listeners` are the advertised listeners with their bound ports; controller listeners among them are left out.
    `incarnation` is random for each start. `previous_epoch` is the last broker epoch after a clean shutdown, and -1
    otherwise.
    """
    controller_names = settings.membership.controller_names
    return BrokerRegistrationRequest(
        broker_id=node_id,
        cluster_id=cluster_id,
        incarnation_id=incarnation,
        listeners=[
            Endpoint(
                name=listener.name,
                host=listener.host,
                port=listener.port,
                security_protocol=listener.protocol_id,
            )
            for listener in listeners
            if listener.name not in controller_names
        ],
        features=[
            Feature(name=name, min_supported_version=low, max_supported_version=high)
            for name, (low, high) in registered_features(settings).items()
        ],
        rack=settings.broker_rack,
        log_dirs=[directory],
        previous_broker_epoch=previous_epoch,
    )


@mutable(repr=False)
class BrokerLifecycle:
    """The state machine that registers one incarnation of a broker and sends its heartbeats."""

    out: Outbox
    registration: BrokerRegistrationRequest
    controllers: ControllerLocator
    metadata_offset: Callable[[], int]
    """Returns the offset of the last record in the metadata image."""
    clock: ClusterClock
    times: LifecycleTimeouts = LifecycleTimeouts()
    refresh: Alarm | None = None
    """Called before each timed heartbeat, to update the cordoned directories."""
    state: LifecycleState = LifecycleState.INITIAL
    broker_epoch: int = -1
    """-1 until the broker is registered."""
    is_fenced: bool = True
    """From the last heartbeat response, like `is_caught_up`."""
    is_caught_up: bool = False
    heard_ns: MonoNs = MonoNs(0)
    """When a controller last accepted a registration or heartbeat."""
    failed: str | None = None
    """Why the broker must stop, in one sentence; None if it need not."""
    cordoned: list[Uuid] | None = None
    """Data directories that take no new partitions; None omits the field from heartbeats."""
    disk_state: DiskState = DiskState.WORKING
    """What heartbeats say about the broker's disk."""
    _wants_unfence: bool = False
    """Whether heartbeats ask the controller to unfence the broker."""
    _is_registered: bool = False
    """Whether the epoch is believed to be current. If not, the broker registers instead of sending heartbeats."""
    _in_flight: Token | None = None
    """The token of the request in flight, if any."""
    _schedule: RequestSchedule = field(factory=RequestSchedule)
    _state_deadline: MonoNs = MonoNs(0)
    """The deadline of the registration, or of the controlled shutdown."""
    _response_deadline: MonoNs = MonoNs(0)
    """The deadline for the next successful response during a controlled shutdown."""
    _next_warning_ns: MonoNs = MonoNs(0)
    """When to warn that no controller is known."""
    _last_refusal: ErrorCode = ErrorCode.NONE
    _has_unsent_change: bool = False
    """Whether the broker's state has changed since the request in flight was sent."""
    log_ends: Callable[[], list[LogEnd]] | None = None
    """Returns the ends of the logs whose partitions have no leader."""

    # ---- commands of the node ------------------------------------------------------------------------

    def begin(self, now: Now) -> None:
        """Register."""
        assert self.state is LifecycleState.INITIAL
        self._enter(LifecycleState.REGISTERING)
        self._state_deadline = _after(now, self.times.registration_ms)
        self._next_warning_ns = _after(now, self.times.request_ms)
        self._schedule.send_after(0, now)
        self.tick(now)

    def request_unfence(self, now: Now) -> None:
        """Ask to be unfenced from now on: the node has opened its logs and follows the metadata."""
        self._wants_unfence = True
        self.heartbeat_now(now)

    def cordon(self, directories: list[Uuid] | None, now: Now) -> None:
        """Tell the controller which data directories take no new partitions; None leaves the field out."""
        if directories != self.cordoned:
            self.cordoned = directories
            self.heartbeat_now(now)

    def report_disk(self, state: DiskState, now: Now) -> None:
        """Tell the controller the state of the disk: at once if a hang has begun or ended."""
        is_urgent = state is not self.disk_state and DiskState.HANGING in (state, self.disk_state)
        self.disk_state = state
        if is_urgent:
            self.heartbeat_now(now)

    @property
    def is_fenced_for_disk(self) -> bool:
        """Whether other brokers have taken over, while this broker's disk hangs."""
        return self.is_fenced and self.disk_state is DiskState.HANGING

    def heartbeat_now(self, now: Now) -> None:
        """Send the next heartbeat at once, or as soon as the request in flight completes."""
        self._has_unsent_change = True
        if self.state in (
            LifecycleState.STARTING,
            LifecycleState.RUNNING,
            LifecycleState.PENDING_CONTROLLED_SHUTDOWN,
        ):
            self._schedule.send_soon(now)
        if not self._is_inactive:
            self._arm()

    def leave(self, now: Now) -> None:
        """Begin a controlled shutdown; a second call ends it at once.

        A broker that was never unfenced leads no partition. It waits at most one request timeout for the controller
        to end its session, so that its next incarnation need not wait for the session to expire.
        """
        if self.state in (LifecycleState.STARTING, LifecycleState.RUNNING) and self.times.controlled:
            has_led = self.state is LifecycleState.RUNNING
            self._enter(LifecycleState.PENDING_CONTROLLED_SHUTDOWN)
            self._state_deadline = _after(now, self.times.shutdown_ms if has_led else self.times.request_ms)
            self._response_deadline = _after(now, self.times.request_ms)
            self.heartbeat_now(now)
        elif self.state is not LifecycleState.SHUTTING_DOWN:
            self._end()

    @property
    def may_stop(self) -> bool:
        """Whether the controlled shutdown has completed, timed out, or is not needed."""
        return self.state is LifecycleState.SHUTTING_DOWN

    # ---- requests ------------------------------------------------------------------------------------

    def _on_alarm(self, now: Now) -> None:
        if self.refresh is not None:
            self.refresh(now)
        self.tick(now)

    def tick(self, now: Now) -> None:
        """Send the request that is due, and set the alarm for the next."""
        if self._is_inactive or self._shutdown_timed_out(now):
            return
        if self._in_flight is None and now.mono >= self._schedule.due_ns:
            self._send(now)
        self._arm()

    @property
    def _is_inactive(self) -> bool:
        """Whether the lifecycle has not begun or has ended."""
        return self.state in (LifecycleState.INITIAL, LifecycleState.SHUTTING_DOWN)

    def _shutdown_timed_out(self, now: Now) -> bool:
        """End a controlled shutdown that has timed out. Return whether it did."""
        if self.state is not LifecycleState.PENDING_CONTROLLED_SHUTDOWN:
            return False
        if now.mono < min(self._state_deadline, self._response_deadline):
            return False
        self.out.note("warning", "controlled shutdown given up", node=self.registration.broker_id)
        self._end()
        return True

    def _send(self, now: Now) -> None:
        address = self.controllers.address()
        if address is None:
            self._schedule.hold_for(SOON_MS, now)
            self._warn_no_controller(now)
            return
        self._has_unsent_change = False
        is_leaving = self.state is LifecycleState.PENDING_CONTROLLED_SHUTDOWN
        request = self._heartbeat() if self._is_registered or is_leaving else self.registration
        self._in_flight = channels.HEARTBEAT.send(self.out, self, address, request, self.times.request_ms)

    def _warn_no_controller(self, now: Now) -> None:
        """Warn periodically that no controller is known, which blocks start-up and all metadata changes."""
        if self.state is not LifecycleState.PENDING_CONTROLLED_SHUTDOWN and now.mono >= self._next_warning_ns:
            self._next_warning_ns = _after(now, self.times.registration_ms)
            self.out.note(
                "warning", "no controller found", reason=NO_CONTROLLER, node=self.registration.broker_id
            )

    def _heartbeat(self) -> Message:
        return BrokerHeartbeatRequest(
            broker_id=self.registration.broker_id,
            broker_epoch=self.broker_epoch,
            current_metadata_offset=self.metadata_offset(),
            want_fence=not self._wants_unfence,
            want_shut_down=self.state is LifecycleState.PENDING_CONTROLLED_SHUTDOWN,
            cordoned_log_dirs=None if self.cordoned is None else list(self.cordoned),
            clock_ms=self.clock.tell(),
            log_ends=None if self.log_ends is None else self.log_ends(),
            disk_state=self.disk_state.value,
        )

    def _arm(self) -> None:
        alarm_at = self._schedule.due_ns if self._in_flight is None else None
        if self.state is LifecycleState.PENDING_CONTROLLED_SHUTDOWN:
            shutdown_deadline = min(self._state_deadline, self._response_deadline)
            alarm_at = shutdown_deadline if alarm_at is None else min(alarm_at, shutdown_deadline)
        if alarm_at is None:
            self.out.alarms.clear(self._on_alarm)
        else:
            self.out.alarms.set(self._on_alarm, alarm_at)

    # ---- responses -----------------------------------------------------------------------------------

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Handle the controller's response, or the failure of the request."""
        assert event.token == self._in_flight, "one request is in flight at a time"
        self._in_flight = None
        if self.state is LifecycleState.SHUTTING_DOWN:
            return
        body = event.body if isinstance(event, Answered) else None
        if body is None:
            self._back_off(now)
        elif isinstance(body, BrokerRegistrationResponse):
            self._registered(body, now)
        else:
            assert isinstance(body, BrokerHeartbeatResponse)
            self._heartbeat_answered(body, now)
        self.tick(now)

    def _registered(self, body: BrokerRegistrationResponse, now: Now) -> None:
        code = code_of(body.error_code)
        is_joining = self.state is not LifecycleState.PENDING_CONTROLLED_SHUTDOWN
        if code is ErrorCode.NONE and body.broker_epoch >= max(self.broker_epoch, 0):
            if body.is_directory_outdated:
                self.out.note("error", "data directory is outdated", reason=OUTDATED)
            self._adopt_epoch(body.broker_epoch, now)
        elif code in FATAL_ERRORS and is_joining:
            registration = self.registration
            self._fail(
                FATAL_ERRORS[code].format(node=registration.broker_id, cluster=registration.cluster_id)
            )
        elif code is ErrorCode.DUPLICATE_BROKER_REGISTRATION:
            self._refused_as_duplicate(now)
        else:
            self._refused("registration refused", code)
            self._back_off(now, code)

    def _refused_as_duplicate(self, now: Now) -> None:
        is_first_registration = self.state is LifecycleState.REGISTERING
        if is_first_registration and now.mono >= self._state_deadline:
            self._fail(
                f"another process is node {self.registration.broker_id} of this cluster: "
                "stop that one, or give this one another node.id and data directory"
            )
            return
        why = MAYBE_DUPLICATE if is_first_registration else DUPLICATE
        self._refused("registration refused", ErrorCode.DUPLICATE_BROKER_REGISTRATION, why=why)
        self._back_off(now)

    def _adopt_epoch(self, epoch: int, now: Now) -> None:
        """Adopt the broker epoch from a successful registration."""
        if epoch != self.broker_epoch:
            self.broker_epoch = epoch
            self.is_fenced = True
            self.is_caught_up = False
            if self.registration.previous_broker_epoch >= 0:
                # The previous clean shutdown does not cover the writes of this incarnation.
                self.registration = copy(self.registration)
                self.registration.previous_broker_epoch = -1
        self._succeeded(now)
        self._is_registered = True
        if self.state is LifecycleState.REGISTERING:
            self._enter(LifecycleState.STARTING)
        self._schedule.send_after(0, now)

    def _heartbeat_answered(self, body: BrokerHeartbeatResponse, now: Now) -> None:
        code = code_of(body.error_code)
        if code is not ErrorCode.NONE:
            details = {}
            if code is ErrorCode.STALE_BROKER_EPOCH:
                self._is_registered = False
                details["why"] = REPLACED
            self._refused("heartbeat refused", code, **details)
            self._back_off(now, code)
            return
        self._succeeded(now)
        self.clock.compared(body.clock_ahead_ms, agree=body.clocks_agree)
        if self.is_fenced != body.is_fenced and self.state is LifecycleState.RUNNING:
            if body.is_fenced:
                self.out.note("warning", "fenced")
            else:
                self.out.note("info", "let in again")
        self.is_fenced = body.is_fenced
        self.is_caught_up = body.is_caught_up
        pause_ms = self.times.heartbeat_ms
        if self.state is LifecycleState.STARTING and not body.is_fenced:
            self._enter(LifecycleState.RUNNING)
        elif body.is_fenced and not body.is_caught_up:
            pause_ms = min(pause_ms, SOON_MS)
        elif self.state is LifecycleState.PENDING_CONTROLLED_SHUTDOWN:
            if body.should_shut_down:
                self._end()
                return
            pause_ms = min(pause_ms, SOON_MS)
        if self._has_unsent_change:
            self._schedule.send_soon(now)
        else:
            self._schedule.send_after(pause_ms, now)

    def _succeeded(self, now: Now) -> None:
        """Record a successful response."""
        self._schedule.failures, self._last_refusal = 0, ErrorCode.NONE
        self.heard_ns = now.mono
        self._response_deadline = self._next_warning_ns = _after(now, self.times.request_ms)

    def _back_off(self, now: Now, code: ErrorCode = ErrorCode.NONE) -> None:
        """Schedule a retry with exponential backoff. NOT_CONTROLLER resets the backoff, as elections are brief."""
        if code is ErrorCode.NOT_CONTROLLER:
            self._schedule.failures = 0
        self._schedule.back_off(Backoff(PAUSE_MS_MIN, self.times.heartbeat_ms), now)

    def _refused(self, name: str, code: ErrorCode, **details: str) -> None:
        """Log a retriable error, unless it repeats the last one or is NOT_CONTROLLER."""
        if code not in (self._last_refusal, ErrorCode.NOT_CONTROLLER):
            self.out.note("warning", name, reason=code.name, node=self.registration.broker_id, **details)
        self._last_refusal = code

    def _fail(self, sentence: str) -> None:
        self.failed = sentence
        self._end()

    def _end(self) -> None:
        self._enter(LifecycleState.SHUTTING_DOWN)
        self.out.alarms.clear(self._on_alarm)

    def _enter(self, state: LifecycleState) -> None:
        assert state > self.state, f"{self.state.name} is behind {state.name}"
        self.state = state
        self.out.note("debug", f"broker: {state.name}", epoch=self.broker_epoch)

    def check(self) -> None:
        """Assert the invariants that hold between calls."""
        state = self.state
        assert self.failed is None or state is LifecycleState.SHUTTING_DOWN
        if LifecycleState.STARTING <= state < LifecycleState.SHUTTING_DOWN:
            assert self.broker_epoch >= 0
        if state < LifecycleState.STARTING:
            assert self.broker_epoch < 0
            assert not self._is_registered
        assert self.is_fenced or self.broker_epoch >= 0
        if not self._is_inactive:
            assert self._schedule.due_ns >= self._schedule.backoff_end_ns, "a pause is not cut short"


def _after(now: Now, ms: int) -> MonoNs:
    return MonoNs(now.mono + ms * MS)
