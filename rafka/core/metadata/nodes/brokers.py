"""BrokerRegistration, BrokerHeartbeat, UnregisterBroker: the active controller's side of the broker lifecycle.

    registered, fenced  ──  caught up with its registration  ──▶  active
    active              ──  wants to be fenced, or is silent  ──▶  fenced
    active              ──  its disk hangs, and another replica's works  ──▶  fenced, until its disk works
    active              ──  wants to shut down  ──▶  in controlled shutdown, out of every ISR
    in shutdown         ──  leads nothing, and every active broker knows  ──▶  fenced, may stop

A registration gives a broker its epoch: the offset at which the decision that registers it begins, so greater
than any before. Later requests of the broker carry the epoch and are refused if it is stale.

A second process with the same node id is refused while the first one's session lasts. A broker that comes
back after a crash waits for that, too, unless its previous incarnation is known to be dead
(`node/cluster/broker_liveness.py`).

Source: `ClusterControlManager.registerBroker`, `BrokerHeartbeatManager.calculateNextBrokerState` and
`ReplicationControlManager.processBrokerHeartbeat` of Kafka 4.4; KIP-631, KIP-841, KIP-858, KIP-966, KIP-1066.
"""

from enum import Enum

from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest
from rafka.core.api.broker_heartbeat_response import BrokerHeartbeatResponse
from rafka.core.api.broker_registration_request import BrokerRegistrationRequest
from rafka.core.api.broker_registration_response import BrokerRegistrationResponse
from rafka.core.api.unregister_broker_request import UnregisterBrokerRequest
from rafka.core.api.unregister_broker_response import UnregisterBrokerResponse
from rafka.core.config.resource_types import BROKER
from rafka.core.config.settings import Settings
from rafka.core.errors import ErrorCode
from rafka.core.metadata.capabilities import lacks_required
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.draft import Draft
from rafka.core.metadata.features import (
    CORDONED_LEVEL,
    METADATA_FEATURE,
    RELEASE_FEATURE,
    Range,
    is_too_old,
    unsupported_reason,
)
from rafka.core.metadata.image import CORDON_MARKER, BrokerImage, Image
from rafka.core.metadata.nodes.broker_transitions import (
    begin_controlled_shutdown,
    cordon_directories,
    erase,
    fence,
    lose_directories,
    replace_disks,
    replace_incarnation,
    unfence,
    unregister,
)
from rafka.core.metadata.nodes.clock_majority import reading_of
from rafka.core.metadata.nodes.directories import is_reserved
from rafka.core.metadata.nodes.heartbeats import DiskState, Heartbeats
from rafka.core.metadata.nodes.releases import is_left_behind
from rafka.core.metadata.partitions.log_comparison import compare_logs, demote_shortened
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.register_broker_record import BrokerEndpoint, BrokerFeature, RegisterBrokerRecord
from rafka.core.types import MonoNs, Now

# ---- registration ------------------------------------------------------------------------------


def register_broker(
    request: BrokerRegistrationRequest, context: ControllerContext, heartbeats: Heartbeats, now: Now
) -> ControllerResult:
    """Answer a BrokerRegistration."""
    previous = context.image.brokers.get(request.broker_id)
    is_same_incarnation = previous is not None and previous.incarnation_id == request.incarnation_id
    code = _refusal(request, context)
    if (
        previous is not None
        and not is_same_incarnation
        and heartbeats.is_alive((previous.node_id, previous.epoch), now.mono)
    ):
        code = ErrorCode.DUPLICATE_BROKER_REGISTRATION
    if request.cluster_id != context.cluster_id:
        code = ErrorCode.INCONSISTENT_CLUSTER_ID  # takes precedence over a duplicate registration
    if code is not ErrorCode.NONE:
        return ControllerResult(BrokerRegistrationResponse(error_code=code), [])
    draft = Draft(context.image)
    record = _registration(request)
    is_outdated = False
    if previous is not None and is_same_incarnation:
        record.fenced, record.in_controlled_shutdown = previous.fenced, previous.in_controlled_shutdown
        record.broker_epoch = previous.epoch
        record.cordoned_log_dirs = None if previous.cordoned is None else list(previous.cordoned)
    else:
        is_outdated = _end_previous(draft, request, previous)
        record.broker_epoch = context.image.offset + 1
    draft.add(record)
    body = BrokerRegistrationResponse(broker_epoch=record.broker_epoch, is_directory_outdated=is_outdated)
    return ControllerResult(body, draft.records)


def _end_previous(draft: Draft, request: BrokerRegistrationRequest, previous: BrokerImage | None) -> bool:
    """End a broker's previous incarnation.

    Return whether the broker has come back with an emptied or older copy of its data directory, which may lack
    records that it has acknowledged.
    """
    reports_incarnations = RELEASE_FEATURE in _features(request)
    if not reports_incarnations:
        # Apache Kafka does not report the ends of its logs, so no election may compare logs now.
        draft.all_report_logs = False
    if previous is None:
        replace_incarnation(draft, request.broker_id, was_clean=False)
        return False
    was_clean = previous.epoch == request.previous_broker_epoch
    # A data directory lists the incarnations that have used it. If the previous one is missing, the directory is
    # from before that incarnation ran. An incarnation that registered no release has not listed itself.
    is_listed = was_clean or previous.incarnation_id in request.earlier_incarnations
    is_outdated = reports_incarnations and RELEASE_FEATURE in previous.features and not is_listed
    is_replaced = bool(previous.directories) and not any(
        directory in request.log_dirs for directory in previous.directories
    )
    replace_incarnation(draft, previous.node_id, was_clean=was_clean)
    if is_outdated or is_replaced:
        erase(draft, previous.node_id)
    replace_disks(draft, previous, request.log_dirs)
    return is_outdated and not is_replaced


def _features(request: BrokerRegistrationRequest) -> dict[str, Range]:
    return {
        feature.name: (feature.min_supported_version, feature.max_supported_version)
        for feature in request.features
    }


def _refusal(request: BrokerRegistrationRequest, context: ControllerContext) -> ErrorCode:
    """Validate a registration, apart from conflicts with a live incarnation."""
    if request.is_migrating_zk_broker:
        return ErrorCode.BROKER_ID_NOT_REGISTERED
    if _has_wrong_directories(request, context.image) or not request.listeners:
        return ErrorCode.INVALID_REGISTRATION
    features = _features(request)
    if METADATA_FEATURE not in features:
        return ErrorCode.INVALID_REGISTRATION
    if METADATA_FEATURE not in context.image.features:
        # A sole voter answers before its first records are committed. The broker retries this error.
        return ErrorCode.NOT_CONTROLLER
    finalized = {**dict.fromkeys(features, 0), **context.image.features}
    if any(unsupported_reason(level, "it", features.get(name)) for name, level in finalized.items()):
        return ErrorCode.UNSUPPORTED_VERSION
    # The broker lacks a capability that the cluster uses, or runs a release that may no longer run in it.
    if lacks_required(features, context.image) or is_left_behind(features, context.image):
        return ErrorCode.UNSUPPORTED_VERSION
    return ErrorCode.NONE


def _has_wrong_directories(request: BrokerRegistrationRequest, image: Image) -> bool:
    directories = request.log_dirs
    if (
        not directories
        or any(is_reserved(directory) for directory in directories)
        or len(dict.fromkeys(directories)) != len(directories)
    ):
        return True
    others = [broker for broker in image.brokers.values() if broker.node_id != request.broker_id]
    return any(directory in broker.directories for broker in others for directory in directories)


def _registration(request: BrokerRegistrationRequest) -> RegisterBrokerRecord:
    return RegisterBrokerRecord(
        broker_id=request.broker_id,
        incarnation_id=request.incarnation_id,
        end_points=[
            BrokerEndpoint(name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol)
            for e in request.listeners
        ],
        features=[
            BrokerFeature(
                name=f.name,
                min_supported_version=f.min_supported_version,
                max_supported_version=f.max_supported_version,
            )
            for f in request.features
        ],
        rack=request.rack,
        fenced=True,
        log_dirs=list(request.log_dirs),
    )


# ---- heartbeat ---------------------------------------------------------------------------------


class BrokerControlState(Enum):
    """A broker's state as the controller sees it."""

    FENCED = 0
    ACTIVE = 1
    CONTROLLED_SHUTDOWN = 2
    SHUTDOWN_NOW = 3


def broker_heartbeat(
    request: BrokerHeartbeatRequest, context: ControllerContext, heartbeats: Heartbeats, now: Now
) -> ControllerResult:
    """Answer a BrokerHeartbeat."""
    broker = context.image.brokers.get(request.broker_id)
    # A broker that is too old registers again after this error, and stops when that is refused.
    if broker is None or broker.epoch != request.broker_epoch or is_too_old(broker.features):
        return ControllerResult(BrokerHeartbeatResponse(error_code=ErrorCode.STALE_BROKER_EPOCH), [])
    is_caught_up = _note_heartbeat(request, broker, context.image, context.settings, heartbeats, now)
    before = _state_of(broker)
    after = _next_state(request, broker, context.image, heartbeats, is_caught_up=is_caught_up)
    draft = Draft(context.image)
    # A replica whose log has lost records leaves the ELR first, or unfencing its broker could elect it.
    demote_shortened(draft, request)
    _transition(draft, broker, before, after)
    _report_directories(draft, request, context.image)
    # A leaderless partition may now elect the replica that has reported the longest log.
    compare_logs(draft, request, context, heartbeats, now.mono)
    if after is BrokerControlState.SHUTDOWN_NOW:
        heartbeats.stopped((broker.node_id, broker.epoch))
    elif after is BrokerControlState.ACTIVE:
        heartbeats.returned(broker.node_id)
    body = BrokerHeartbeatResponse(
        is_caught_up=is_caught_up,
        is_fenced=after in (BrokerControlState.FENCED, BrokerControlState.SHUTDOWN_NOW),
        should_shut_down=after is BrokerControlState.SHUTDOWN_NOW,
    )
    if request.clock_ms >= 0:
        _compare_clocks(request, body, context.node_id, heartbeats, now)
    return ControllerResult(body, draft.records)


def renew_if_state_changes(
    request: BrokerHeartbeatRequest, image: Image, settings: Settings, heartbeats: Heartbeats, now: Now
) -> bool:
    """Whether a heartbeat asks for another state of its broker, which costs a change of each of its partitions.

    If so, the heartbeat renews the session now, because it may wait long for its decision.
    """
    broker = image.brokers.get(request.broker_id)
    if broker is None or broker.epoch != request.broker_epoch:
        return False
    if broker.fenced:
        is_change = not request.want_fence and request.current_metadata_offset >= broker.registered_at
    else:
        is_change = request.want_fence or (request.want_shut_down and not broker.in_controlled_shutdown)
    if is_change:
        _note_heartbeat(request, broker, image, settings, heartbeats, now)
    return is_change


def _note_heartbeat(
    request: BrokerHeartbeatRequest,
    broker: BrokerImage,
    image: Image,
    settings: Settings,
    heartbeats: Heartbeats,
    now: Now,
) -> bool:
    """Update a broker's session. Return whether the broker has enough of the metadata to be unfenced."""
    incarnation = broker.node_id, broker.epoch
    offset = request.current_metadata_offset
    acls_changed_offset = image.acls.changed_at if settings.authorization.is_enabled else -1
    # The heartbeat of a broker that lags behind the ACLs does not renew its session, so that the broker is fenced.
    if (
        acls_changed_offset < 0
        or heartbeats.follows_acls(incarnation, offset, acls_changed_offset)
        or broker.fenced
    ):
        heartbeats.heard(incarnation, offset, now.mono)
    heartbeats.disk_reported(incarnation, request.disk_state)
    return offset >= max(broker.registered_at, acls_changed_offset)


def _compare_clocks(
    request: BrokerHeartbeatRequest,
    body: BrokerHeartbeatResponse,
    controller: int,
    heartbeats: Heartbeats,
    now: Now,
) -> None:
    """Report a broker's clock skew against the majority, or against the controller if no majority agrees."""
    broker_reading, controller_reading = reading_of(request.clock_ms, now), reading_of(now.wall, now)
    heartbeats.read_clock((request.broker_id, request.broker_epoch), broker_reading, controller_reading)
    body.clocks_agree, reference_reading = heartbeats.reference_clock(controller, controller_reading)
    body.clock_ahead_ms = broker_reading - reference_reading


def _state_of(broker: BrokerImage) -> BrokerControlState:
    if broker.fenced:
        return BrokerControlState.FENCED
    return (
        BrokerControlState.CONTROLLED_SHUTDOWN if broker.in_controlled_shutdown else BrokerControlState.ACTIVE
    )


def _next_state(
    request: BrokerHeartbeatRequest,
    broker: BrokerImage,
    image: Image,
    heartbeats: Heartbeats,
    *,
    is_caught_up: bool,
) -> BrokerControlState:
    """Return the broker's next state. A broker without an online directory is fenced."""
    want_fence = request.want_fence or broker.is_covered_by(request.offline_log_dirs)
    if request.disk_state == DiskState.HANGING:
        want_fence = want_fence or broker.fenced or _has_substitute(broker, image, heartbeats)
    match _state_of(broker):
        case BrokerControlState.FENCED:
            if request.want_shut_down:
                return BrokerControlState.SHUTDOWN_NOW
            return BrokerControlState.ACTIVE if is_caught_up and not want_fence else BrokerControlState.FENCED
        case BrokerControlState.ACTIVE:
            if want_fence:
                return (
                    BrokerControlState.SHUTDOWN_NOW if request.want_shut_down else BrokerControlState.FENCED
                )
            if not request.want_shut_down:
                return BrokerControlState.ACTIVE
            return (
                BrokerControlState.CONTROLLED_SHUTDOWN
                if _leads(broker, image)
                else BrokerControlState.SHUTDOWN_NOW
            )
        case _:
            if _leads(broker, image) or not heartbeats.may_stop(broker, image):
                return BrokerControlState.CONTROLLED_SHUTDOWN
            return BrokerControlState.SHUTDOWN_NOW


def _has_substitute(broker: BrokerImage, image: Image, heartbeats: Heartbeats) -> bool:
    """Whether the broker shares an ISR with one whose disk works.

    Otherwise fencing it for a hanging disk helps no partition, and would end the reads that its memory still serves.
    """
    sound_ids = {
        other.node_id
        for other in image.brokers.values()
        if other.is_active and heartbeats.has_working_disk((other.node_id, other.epoch))
    }
    return bool(sound_ids) and any(
        broker.node_id in partition.isr and not sound_ids.isdisjoint(partition.isr)
        for _, partition in image.partitions_on(broker.node_id)
    )


def _leads(broker: BrokerImage, image: Image) -> bool:
    return any(partition.leader == broker.node_id for _, partition in image.partitions_on(broker.node_id))


def _transition(
    draft: Draft, broker: BrokerImage, before: BrokerControlState, after: BrokerControlState
) -> None:
    """Add the records of a state transition."""
    match after:
        case BrokerControlState.ACTIVE if before is BrokerControlState.FENCED:
            unfence(draft, broker)
        case BrokerControlState.FENCED | BrokerControlState.SHUTDOWN_NOW if (
            before is not BrokerControlState.FENCED
        ):
            fence(draft, broker)
        case BrokerControlState.CONTROLLED_SHUTDOWN if before is BrokerControlState.ACTIVE:
            begin_controlled_shutdown(draft, broker)
        case _:
            pass


def _report_directories(draft: Draft, request: BrokerHeartbeatRequest, image: Image) -> None:
    if request.offline_log_dirs and (broker := draft.broker(request.broker_id)) is not None:
        lose_directories(draft, broker, request.offline_log_dirs)
    if (broker := draft.broker(request.broker_id)) is not None:
        _report_cordon(draft, request, broker, image)


def _report_cordon(draft: Draft, request: BrokerHeartbeatRequest, broker: BrokerImage, image: Image) -> None:
    """Record which directories of a broker are cordoned, so that they get no new replicas.

    Below the metadata.version that has a field for them, a ConfigRecord marks a broker whose directories are all
    cordoned.
    """
    cordoned = request.cordoned_log_dirs
    has_field = image.features.get(METADATA_FEATURE, 0) >= CORDONED_LEVEL
    if has_field and cordoned is not None:
        cordon_directories(draft, broker, cordoned)
    if request.want_fence:
        return  # a starting broker may not have read its dynamic settings yet
    is_marked = not has_field and broker.is_covered_by(cordoned or ())
    if is_marked != image.has_cordon_marker(broker.node_id):
        name, text = str(broker.node_id), "true" if is_marked else None
        draft.add(ConfigRecord(resource_type=BROKER, resource_name=name, name=CORDON_MARKER, value=text))


def fence_overdue(draft: Draft, heartbeats: Heartbeats, now: MonoNs) -> None:
    """Fence the broker whose session expired first; only one, so that the next decision sees the result."""
    broker = heartbeats.overdue(draft.image, now)
    if broker is not None:
        fence(draft, broker)


# ---- unregistration ----------------------------------------------------------------------------


def unregister_broker(request: UnregisterBrokerRequest, context: ControllerContext) -> ControllerResult:
    """Answer an UnregisterBroker. The id may be registered again later."""
    broker = context.image.brokers.get(request.broker_id)
    if broker is None:
        return ControllerResult(
            UnregisterBrokerResponse(
                error_code=ErrorCode.BROKER_ID_NOT_REGISTERED,
                error_message=f"Broker ID {request.broker_id} is not currently registered",
            ),
            [],
        )
    if broker.node_id == context.node_id and not context.voters:
        message = f"Broker ID {request.broker_id} is the whole cluster"  # it registers only at start-up
        return ControllerResult(
            UnregisterBrokerResponse(error_code=ErrorCode.INVALID_REQUEST, error_message=message), []
        )
    draft = Draft(context.image)
    unregister(draft, broker)
    return ControllerResult(UnregisterBrokerResponse(error_message=None), draft.records)
