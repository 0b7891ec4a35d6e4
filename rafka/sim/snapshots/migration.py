"""Migrates a broker snapshot of release d79be88, cd8a2fb or 56d6f019 to today's classes, for `rafka replay --any-code`.

    1  read the snapshot as stand-ins
    2  construct a node with the recorded settings, which has today's parts, routes and callbacks
    3  copy the recorded state into that node, under the names in `renames.toml` and `changes.toml`
    4  translate the state whose shape has changed
    5  give every object the fields that it still lacks, as today's constructor would

A snapshot is the pickled state of a running broker. A stand-in is an inert copy of one of its objects, with the old
class `name` and `fields`. `Converter.objects` maps each stand-in to today's object, and `adopt` lets an object that
is already constructed receive a stand-in's state. The three releases are called first, second and third below.

No later release is migrated. A new field usually needs nothing, and `python -m tools.migrate_snapshots` writes the
rows for a renamed field or class. Only state whose shape changes needs code here.
"""

from collections import deque
from collections.abc import Hashable
from typing import Any

from rafka.core.api import APIS
from rafka.core.api.alter_mirror_request import AlteredMirrorTopic
from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest
from rafka.core.api.broker_registration_request import BrokerRegistrationRequest
from rafka.core.api.broker_registration_response import BrokerRegistrationResponse
from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.metadata_response import MetadataResponseTopic
from rafka.core.api.update_mirror_request import SourceTopic
from rafka.core.client_identity import FORWARDED_CLIENT, ClientIdentity
from rafka.core.config.broker import AUTO_UPGRADE
from rafka.core.config.log import RECEIPTS_HOLD, LogConfig
from rafka.core.config.settings import Settings
from rafka.core.coordinator.group.history import GroupHistory
from rafka.core.coordinator.group.shard import GroupShard
from rafka.core.coordinator.shard import ShardDecision
from rafka.core.counters import Histogram
from rafka.core.log.compaction.removals import LogErasure, Removals
from rafka.core.log.head import Head
from rafka.core.log.journal.journal import Journal
from rafka.core.log.journal.queue import FrameEntry
from rafka.core.log.log import Log
from rafka.core.log.producer_table import packed
from rafka.core.log.producers import Producers
from rafka.core.log.segment import Segment
from rafka.core.log.tiered.chunk import RemoteChunk
from rafka.core.log.traffic import Traffic
from rafka.core.log.transactions import LogTransactions
from rafka.core.log.upkeep import DirectoryStage, FileDeletions, RecoveryPoints, StartCheckpoint
from rafka.core.log.write_behind import WriteBehind
from rafka.core.machine import Alarm, Entropy, Machine, OffsetWaiters, Timeouts, bind
from rafka.core.node import channels
from rafka.core.node.cluster.broker_lifecycle import BrokerLifecycle
from rafka.core.node.cluster.controller_registration import ControllerRegistration
from rafka.core.node.coordinators.fan_out import SplitRequest
from rafka.core.node.coordinators.runtime import _Continuation, _Load, _StableRead, _Write
from rafka.core.node.datapath.delayed_fetch import DelayedFetch
from rafka.core.node.datapath.loaded_replies import SliceLoad
from rafka.core.node.node import Node
from rafka.core.node.purgatory import ParkedEntry
from rafka.core.node.quota.stage import _QUOTA_KEYS, _OpenRequest
from rafka.core.node.replicas.directory_assignments import DirectoryAssignments
from rafka.core.node.replicas.fetcher import ReplicaFetcher
from rafka.core.node.replicas.offline_replicas import OfflineReplicas
from rafka.core.node.requests.delete_records import DelayedDeleteRecords
from rafka.core.node.requests.groups import GroupCoordinatorService
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.node.services import SERVICES
from rafka.core.node.share.dead_letters import DeadLetterWriter
from rafka.core.node.share.handler import ShareFetchHandler
from rafka.core.node.share.unsent import UnsentRecords
from rafka.core.node.startup import Stage
from rafka.core.plain_produce import PlainProduce
from rafka.core.quota.entity import CONSUMER_BYTE_RATE, REQUEST_PERCENTAGE
from rafka.core.record.encryption import NO_KEYS
from rafka.core.recording.format import RecordingError
from rafka.core.recording.frozen import BROKEN
from rafka.core.replication.isr import IsrProposal
from rafka.core.replication.leader import LeaderState, RemoteReplica
from rafka.core.replication.partition import Partition
from rafka.core.script import StartedScript
from rafka.core.security.sasl.client import SaslLogin
from rafka.core.share.in_flight import InFlightRanges
from rafka.core.share.partition import SharePartition
from rafka.core.types import MonoNs
from rafka.net.kafka.client_session import ClientSession
from rafka.net.kafka.request_order import WRITES
from rafka.net.kafka.session import KafkaSession
from rafka.net.native.connection import NativeConnection
from rafka.net.native.feed import Feed
from rafka.net.native.protocol import NativeProtocol
from rafka.net.native.session import NativeSession
from rafka.net.native.shared_batches import SharedBatches
from rafka.net.native.topic_journal import TopicJournal
from rafka.sim.random_streams import RandomStream
from rafka.sim.snapshots.connections import renew_connections
from rafka.sim.snapshots.converter import RENAMES, AddedFields, Converter
from rafka.sim.snapshots.copiers import split_copiers
from rafka.sim.snapshots.fetches import connect_fetches, renew_fetches
from rafka.sim.snapshots.produces import renew_produces
from rafka.sim.snapshots.quorum import connect_quorum, restore_boot_stage
from rafka.sim.snapshots.scheduling import connect_scheduler
from rafka.sim.snapshots.senders import renew_senders
from rafka.sim.snapshots.stand_ins import StandIn, read_stand_ins
from rafka.speedups import require_python_classes

RELEASED_SOURCE = "00630aa9a074c476b4e1f18a5e69093c"
"""The source hash in the recordings of release d79be88."""
SECOND_SOURCE = "f02781eae3d8c40f0a4a6db1bae6705b"
"""The same for cd8a2fb."""
THIRD_SOURCE = "a98f3aa340191489d58a0dcf543b790f"
"""The same for 56d6f019, which is version 0.2.0."""
MIGRATED_SOURCES = (RELEASED_SOURCE, SECOND_SOURCE, THIRD_SOURCE)

ADDED: AddedFields = {
    ApiVersionsRequest: lambda: {"transport": ""},
    MetadataRequest: lambda: {"with_history": False},
    MetadataResponseTopic: lambda: {"earlier_ids": [], "is_mirrored": False},
    AlteredMirrorTopic: lambda: {"earlier_ids": []},
    SourceTopic: lambda: {"earlier_ids": []},
    NativeSession: lambda: {"_has_input_ended": False},
    Feed: lambda: {"hint": b""},
    ApiVersionsResponse: lambda: {"transport": ""},
    BrokerHeartbeatRequest: lambda: {"log_ends": []},
    BrokerRegistrationRequest: lambda: {"earlier_incarnations": []},
    BrokerRegistrationResponse: lambda: {"is_directory_outdated": False},
    ClientSession: lambda: {"_login": None, "_renew_at": None},
    DelayedFetch: lambda: {
        "is_native": False,
        "doubted_ns": None,
        "hides_fillers": False,
    },
    FetchPartition: lambda: {"verify": False},
    IsrProposal: lambda: {"confirms": True},  # the releases confirmed no ISR anew
    KafkaSession: lambda: {"authenticator": None},
    Log: lambda: {
        "head": Head(0),
        "transactions": None,
        "keyring": NO_KEYS,
        "has_copied_encrypted": False,
        "holds": (),
        "remote": None,
        "remote_start": -1,
        "journal": None,
        "altered_offset": 0,
        "removals": Removals(),
        "erasure": LogErasure(),
        "points": RecoveryPoints(),
        "start_checkpoint": StartCheckpoint(),
        "deletions": FileDeletions(),
    },
    LeaderState: lambda: {"candidates": (), "stored": None},
    Partition: lambda: {"leader_since_ms": 0, "once_committed": 0, "lost": None, "stored": None},
    LogTransactions: lambda: {"stable_batch": None},
    RemoteChunk: lambda: {"may_have_fillers": True},
    RemoteReplica: lambda: {"verified": None},
    StartedScript: lambda: {"on_done": None},  # it was delivered or cancelled
    SliceLoad: lambda: {"view": None},
    SaslLogin: lambda: {"_guard": None},
    Segment: lambda: {"dense": None, "fillers": None, "is_probed": False, "spans": None},
    Traffic: lambda: {"store_reads": 0},
}
"""Values of new fields that must be set before the translation, or that differ from the constructor's."""


def migrate(
    data: bytes | memoryview,
    entropy: Entropy,
    source: str = RELEASED_SOURCE,
    recorded: Settings | None = None,
) -> Machine:
    """Like `thaw`, for a snapshot of the release with this source hash. Raises: RecordingError.

    recorded: settings with the secrets that the snapshot hides.
    """
    require_python_classes("migrating a snapshot")
    try:
        server = read_stand_ins(data, entropy)
        if source == RELEASED_SOURCE:
            return _migrate_first(server)
        if source == SECOND_SOURCE:
            return _migrate_second(server, recorded)
        return _migrate_third(server, recorded)
    except (*BROKEN, AssertionError, RecursionError) as error:
        raise RecordingError(f"incompatible state: {error}") from error


def _new_node(server: StandIn, converter: Converter, quorum_config: str) -> Node:
    """Construct the node that will receive a snapshot. quorum_config: the release's name for that field."""
    old = server.fields["node"].fields
    node = Node(
        converter.convert(old["settings"]),
        converter.convert(old["identity"]),
        RandomStream(0, "discarded"),  # the recorded state replaces the stream and its draws
        converter.convert(old["produces"].fields["codecs"]),
        converter.convert(old["quorum"].fields[quorum_config]),
    )
    # No release has this index, and an empty one would hide the snapshot's partitions.
    node.image.replica_index = None
    for part in server.everything:
        # `startup.ends` has replaced the class HighWatermarks, and takes over its timer.
        if part.name.endswith(".HighWatermarks"):
            converter.adopt(part, node.startup.ends)
    converter.adopt(server.fields["node"], node)
    return node


def _converted(server: StandIn, converter: Converter, quorum_config: str) -> tuple[Machine, Node]:
    """Copy a snapshot of one of the 0.1.0 releases into a new node."""
    node = _new_node(server, converter, quorum_config)
    _adopt_services(server, converter, node)
    machine = converter.convert(server)
    for new in converter.objects.values():
        _renew_containers(new)
    renew_fetches(converter, node.fetches)
    _add_new_parts(converter, node)
    context = node.context
    context.entropy = node.entropy
    context.served = node.served
    context.is_stopping = node.shutdown.has_begun
    node.services.has_begun = node.startup.stage is Stage.SERVING
    return machine, node


def _add_new_parts(converter: Converter, node: Node) -> None:
    """Add the parts that the releases lacked, and that depend on other objects: policies, supervision and checks."""
    node.services.supervise()
    connect_scheduler(converter, node)
    renew_connections(converter)
    connect_quorum(node)
    restore_boot_stage(converter, node)
    renew_produces(converter, node)
    connect_fetches(converter, node.fetches)
    node.log_manager.image = node.image
    if node.member is not None:
        _renew_barrier(node.member.barrier)
    for old, new in converter.objects.items():
        if isinstance(new, Log):
            new.directory_stage = _directory_stage(old)
        elif isinstance(new, Partition):
            new.policy = node.partitions.policy_for(new.log.config)
        elif isinstance(new, LogConfig):
            new.__attrs_post_init__()  # derives its flags
        elif isinstance(new, Producers):
            _pack_entries(new)
        elif isinstance(new, Journal):
            _renew_journal(new, node)
        elif isinstance(new, LeaderHints):
            new.partitions = node.partitions
        elif isinstance(new, ShareFetchHandler):
            new._unsent = UnsentRecords(node.out, new.manager.moved)
        elif isinstance(new, SharePartition):
            _index_ranges(new)
        elif isinstance(new, GroupCoordinatorService):
            new._out = node.out
        elif isinstance(new, GroupShard):
            new.out = node.out
            new.rebalancer.history = GroupHistory(node.out)


def _index_ranges(share: SharePartition) -> None:
    """List a share partition's ranges by state, and its changes that are not stored. The releases searched for them."""
    spans = share.in_flight.ranges
    share.in_flight = in_flight = InFlightRanges(spans[0].first_offset)
    in_flight.ranges = spans
    in_flight.ready.clear()
    for span in spans:
        if (same_state := in_flight._list_of(span)) is None:
            in_flight.complete_count += span.size
        else:
            same_state.append(span)
    changed = [span for span in spans if span.version > share.stored_version]
    share._unstored = deque(sorted((span.version, span.first_offset, span.last_offset) for span in changed))


def _renew_barrier(barrier: Any) -> None:
    """Replace each reply that the releases held at the barrier with the callback that sends it."""
    for wait in barrier.held.values():
        wait.waiter = bind(barrier.send_reply, wait.waiter)


def _directory_stage(log: StandIn) -> DirectoryStage:
    renames = RENAMES["fields"].get(log.name, {})
    flags = {renames.get(name, name): value for name, value in log.fields.items()}
    if flags["has_directory"]:
        return DirectoryStage.DURABLE
    return DirectoryStage.BEING_CREATED if flags["is_making_directory"] else DirectoryStage.ABSENT


def _renew_journal(journal: Any, node: Node) -> None:
    """Convert the journal's (log, write) pairs to `FrameEntry`, and mark the logs with writes in its open file."""
    queue = journal.queue
    queue.behind = WriteBehind(node.out)
    queue.file_number = 0
    for pairs in (queue.entries, journal._frame):
        pairs[:] = [
            FrameEntry(log, write.segment, write.position, write.buffers, write.size_bytes, write.end_offset)
            for log, write in pairs
        ]
    for log in journal._open.logs if journal._open else ():
        log.head.journal_file_number = 0


def _renew_purgatory(node: Node) -> None:
    """Convert the parked (request, timeout handler) pairs to `ParkedEntry`. Their timers are all running already."""
    purgatory: Any = node.purgatory
    purgatory._last_timed = purgatory._last
    for ticket, (request, on_timeout) in purgatory._parked.items():
        purgatory._parked[ticket] = ParkedEntry(request, on_timeout, MonoNs(0), 0)


def _pack_entries(producers: Any) -> None:
    """Pack the entries of producers, which the releases kept as tuples."""
    producers._states = {producer: packed(entry) for producer, entry in producers._states.items()}
    producers._undo = [
        (offset, producer, entry and packed(entry)) for offset, producer, entry in producers._undo
    ]


def _renew_containers(new: object) -> None:
    """Replace the deques and sets that the releases had in every partition."""
    match new:
        case Log():
            new.head.queue, new.head.in_flight = list(new.head.queue), list(new.head.in_flight)
            new.start_checkpoint.snapshots = tuple(new.start_checkpoint.snapshots)
            assert new.deletions is not None
            new.deletions.scheduled = list(new.deletions.scheduled)
            points = new.points
            points.unsynced, points.to_save = tuple(points.unsynced), tuple(points.to_save)
            points.saved_epochs = tuple(points.saved_epochs)
        case OffsetWaiters():
            new._queue = list(new._queue)
        case _:
            pass


def _adopt_services(server: StandIn, converter: Converter, node: Node) -> None:
    """Build the services that the recorded node had as parts, and let them receive their state."""
    now, names = node.router.stages.now, RENAMES["cd8a2fb"]["services"]
    for old in server.everything:
        kind = old.name.rpartition(".")[2]
        if old.name in names:
            converter.adopt(old, node.services.built(names[old.name], now))
        elif kind == "QuotaStage":
            converter.adopt(old, node.services.built("quotas", now).stage)
        elif kind == "TelemetryHandler" and old.fields["manager"] is not None:
            converter.adopt(old, node.services.built("telemetry", now))
        elif kind == "TransactionRoutes":
            converter.adopt(old, node.transactions)


def _give_context(new: Any, node: Node) -> None:
    """Connect an object of the native protocol, which had the whole node, to the context."""
    match new:
        case NativeConnection() | NativeProtocol():
            new.node = node.context
        case SharedBatches():
            new._node = node.context
        case TopicJournal():
            new.image = node.image
            node.context.add("topic_journal", new)
        case _:
            pass


def _restore_secrets(server: StandIn, converter: Converter, recorded: Settings | None) -> None:
    """Give the snapshot's settings their secrets, which the constructor of a node needs."""
    if recorded is not None:
        settings = converter.convert(server.fields["node"].fields["settings"])
        object.__setattr__(settings, "secrets", recorded.secrets)


def _migrate_third(server: StandIn, recorded: Settings | None) -> Machine:
    converter = Converter(ADDED, RENAMES["56d6f019"])
    _restore_secrets(server, converter, recorded)
    node = _new_node(server, converter, "config")
    machine: Machine = converter.convert(server)
    for name in SERVICES:
        node.context.services.setdefault(name, None)
    split_copiers(converter)
    renew_senders(converter, node)
    _add_new_parts(converter, node)
    converter.complete(PlainProduce)
    _renew_purgatory(node)
    return machine


def _migrate_second(server: StandIn, recorded: Settings | None) -> Machine:
    converter = Converter(ADDED, RENAMES["cd8a2fb"])
    _restore_secrets(server, converter, recorded)
    machine, node = _converted(server, converter, "config")
    for stand_in, new in converter.objects.items():
        _give_context(new, node)
        if isinstance(new, Log):
            old = stand_in.fields
            new.move_hold(RECEIPTS_HOLD, keep_from=old["hashed_offset"], compact_to=old["kept_offset"])
        if isinstance(new, DeadLetterWriter):
            new.brokers = node.context.brokers
        elif isinstance(new, _OpenRequest):
            is_fetch = APIS[new.api_key].name in ("Fetch", "ShareFetch")
            new.key = CONSUMER_BYTE_RATE if is_fetch else _QUOTA_KEYS.get(new.api_key, REQUEST_PERCENTAGE)
    renew_senders(converter, node)
    converter.complete(PlainProduce)
    _renew_purgatory(node)
    return machine


def _migrate_first(server: StandIn) -> Machine:
    converter = Converter(ADDED)
    old = server.fields["node"].fields
    machine, node = _converted(server, converter, "constitution")
    if any(isinstance(moved, StartedScript) for moved in node.out.moved):
        raise RecordingError("it was taken between the end of a disk script and the use of its result")
    for stand_in, new in converter.objects.items():
        _reshape(new, stand_in.fields, node)
    node.settings.given[AUTO_UPGRADE] = "false"  # the release raised no features
    node.hooks.on_begin = ()  # nor did it measure lag
    _restore_clients(node, is_holding=old["_routes"] is not old["_serving"])
    node.coordinators._is_open = node.groups._is_open
    _bind_alarms(node)
    _bind_timeouts(node)
    _bind_reporters(node)
    converter.complete()
    _renew_purgatory(node)
    return machine


def _reshape(new: object, old: dict[str, Any], node: Node) -> None:
    """Set the fields of one object that no renaming can supply. old: its fields in the snapshot."""
    match new:
        case ClientIdentity():
            object.__setattr__(new, "host", old["peer"].rpartition(":")[0].strip("[]"))
        case KafkaSession():
            # Count the writes in progress again, because more APIs count as writes today.
            unanswered = sum(slot.dialect.key in WRITES for slot in new._slots.values())
            held_back = sum(request.api_key in WRITES for request in new.admission.held)
            new.admission.writes = unanswered - held_back
        case OffsetWaiters():
            new._queue = [(offset, _commit_waiter(waiter, node)) for offset, waiter in new._queue]
        case Histogram():
            counts = old["counts"]
            new._buckets = [counts.get(bucket, 0) for bucket in range(max(counts, default=-1) + 1)]
        case Timeouts():
            new._find_earliest()
        case _Write():
            new.runtime = node.groups
            new.decision = ShardDecision(new.decision.records, new.decision.replies)
        case _StableRead():
            new.client = node.router.clients.get(new.event.conn, FORWARDED_CLIENT)
        case SplitRequest():
            new.part_count = old["missing"] + len(new.responses)
        case ReplicaFetcher():
            new.channel = channels.REPLICA_FETCH.numbered(int(old["lane"].rpartition("-")[2]))
            new.on_truncated = node.replicas._truncated
        case BrokerLifecycle() if node.member is not None:
            new.refresh = node.member.report_cordon
        case ControllerRegistration():
            new.__attrs_post_init__()  # builds the reporter
        case _:
            pass


def _commit_waiter(waiter: object, node: Node) -> object:
    """Return today's form of something that waits for an offset. A group's read or load becomes a callback."""
    match waiter:
        case _StableRead():
            return _Continuation(bind(node.groups._resume_read, waiter))
        case _Load():
            return _Continuation(bind(node.groups._begin_load, waiter))
        case _:
            return waiter


def _restore_clients(node: Node, *, is_holding: bool) -> None:
    """Register the connections with the router. The controller's queue had only each client's listener."""
    node.router.is_holding = is_holding
    for conn, client in node.router.clients.items():
        node.router.connected(conn, client)
    queued: deque[Any] = node.control._queue
    node.control._queue = deque((request, ClientIdentity(listener, "")) for request, listener in queued)


def _bind_alarms(node: Node) -> None:
    """Replace the release's alarm keys, which were logs and tuples, with the methods to call."""
    methods = _alarm_methods(node)

    def method_for(key: Any) -> Alarm:
        if isinstance(key, Log):
            return key.tick
        return bind(node.groups.tick, key[1]) if key[0] == "groups" and key[1] >= 0 else methods[key]

    alarms = node.out.alarms
    alarms._due = {method_for(key): at for key, at in alarms._due.items()}
    alarms._heap = [(at, count, method_for(key)) for at, count, key in alarms._heap]


def _alarm_methods(node: Node) -> dict[Hashable, Alarm]:
    methods: dict[Hashable, Alarm] = {
        ("controller",): node.control.broker_timer.tick,
        ("groups", -1): node.groups._expire_writes,
        ("housekeeping", "cleaning"): node.log_manager.start_cleaning,
        ("housekeeping", "retention"): node.log_manager.check_retention,
        ("quorum",): node.quorum._on_alarm,
        ("raft files",): node.quorum.files.retry,
        ("replicas", "look"): node.replicas._check_lag,
        ("replicas", "next"): node.replicas._wake,
        ("replicas", "renew"): node.replicas._retry_failed,
        ("shutdown",): node.shutdown._wake,
    }
    if (member := node.member) is not None:
        methods["ailing",] = member.offline_replicas.tick
        methods["forwarding",] = member.forwarder.tick
        methods["placing",] = member.assignments.tick
        if member.registration is not None:
            methods["enlisting",] = member.registration.register
        if member.isolation is not None:
            methods["isolation",] = member.isolation.tick
        if member.lifecycle is not None:
            methods["lifecycle",] = member.lifecycle._on_alarm
    return methods


def _bind_timeouts(node: Node) -> None:
    """Pair each parked request with the method that handles its timeout."""
    methods: dict[type, Any] = {
        DelayedDeleteRecords: node.queries._deletions._timed_out,
        DelayedFetch: node.fetches._end_wait,
    }
    parked: dict[Any, Any] = node.purgatory._parked
    for ticket, request in parked.items():
        if not isinstance(request, tuple):  # `renew_produces` has already paired the produces
            parked[ticket] = request, methods[type(request)]


def _bind_reporters(node: Node) -> None:
    """Redirect the responses to the controller requests that are in flight.

    `out.askers` maps a request's token to the object that gets its response. In the release that was the request's
    source itself; today it is the source's `reporter`.
    """
    alter_partition = node.replicas.alter_partition
    if alter_partition._asked is None:
        alter_partition.reporter._sent_to = None
    askers: dict[Any, object] = dict(node.out.askers)
    for token, source in askers.items():
        if source is alter_partition:
            node.out.askers[token] = alter_partition.reporter
        elif isinstance(source, ControllerRegistration | DirectoryAssignments | OfflineReplicas):
            reporter = node.out.askers[token] = source.reporter
            reporter._token, reporter._sent_to = token, ("", 0)  # these sources never compare the address
