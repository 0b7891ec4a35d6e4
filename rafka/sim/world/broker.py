"""Boots the real broker in a simulation, and checks its invariants after each turn of its event loop.

The settings, the node and the sessions are those of `rafka run`. Only the driver, which does the I/O, is replaced.
"""

from collections.abc import Callable, Iterable, Mapping
from copy import copy

from rafka.core.config.settings import Settings
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC
from rafka.core.effects import Effect, Reply, Write
from rafka.core.events import Connected, Disconnected, Done, Event, Failed, Synced, Written
from rafka.core.log.log import Log
from rafka.core.machine import Entropy
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.node.startup import Stage
from rafka.core.replication.partition import Partition
from rafka.core.shape import evolve
from rafka.core.types import Now, Uuid
from rafka.net.assembly import add_listeners, limits_of, peers_of, protocol_of
from rafka.net.compression import Compression
from rafka.net.kafka.session import KafkaProtocol
from rafka.net.peers import Peers
from rafka.net.server import Limits, Server
from rafka.sim.knobs import JOURNAL_BYTES
from rafka.sim.oracles.memory_audit import check_groups, check_readers, check_stable_offset
from rafka.sim.world.process import Boot

IDENTITY = NodeIdentity(1, "c2ltdWxhdGVkLWNsdXN0ZXI", Uuid(b"simulated-disk-1"), "/sim")
LOG_EVENTS = frozenset((Written, Synced, Done, Failed))
METADATA = "__cluster_metadata-0"
ALL_EVERY = 64
"""The interval, in turns, at which the server's invariants are checked even if no connection changed."""


class CheckedBroker(Server[KafkaProtocol]):
    """A server that asserts, after each turn, the invariants of the state that the turn touched."""

    def __init__(self, node: Node, protocol: KafkaProtocol, limits: Limits, peers: Peers | None) -> None:
        super().__init__(node, protocol, limits, peers)
        add_listeners(self, node)
        self.core = node
        self.on_turn: Callable[[list[Reply]], None] | None = None
        """An oracle that sees each turn, with its responses."""
        self.on_write: Callable[[Write], None] | None = None
        self.work_ns = 0
        """The estimated CPU time of the last turn."""
        self._replies: list[Reply] = []
        self._touched: dict[str, None] = {}
        """The log directories that the turn touched."""
        self._must_count = False
        """Whether connections were opened or closed since the last check."""
        self._turns = 0
        self._ends: dict[Log, tuple[int, int]] = {}
        """The log start and durable offset of each log at its last check. Neither falls within one process."""

    def handle(self, event: Event, now: Now) -> None:
        """Handle one event."""
        event_type = type(event)
        if event_type in LOG_EVENTS:
            self._touched[event.file.partition("/")[0]] = None  # type: ignore[union-attr]  # those of LOG_EVENTS have one
        elif event_type in (Connected, Disconnected):
            self._must_count = True
        if event_type is Synced and (journal := self.core.partitions.journal) is not None:
            # A log whose appends are synced through the shared journal has no disk events of its own. `_frame` has
            # the journal's entries that are being synced.
            self._touched |= {entry.log.directory: None for entry in journal._frame}  # noqa: SLF001
        super().handle(event, now)

    def drain(self) -> list[Effect]:
        """Return the turn's effects."""
        self.work_ns = self.scheduler.turn_ns
        effects = super().drain()
        for effect in effects:
            if type(effect) is Write:
                self._touched[effect.file.partition("/")[0]] = None
                if self.on_write is not None:
                    self.on_write(effect)
        return effects

    def _answer(self, reply: Reply) -> None:
        if self.on_turn is not None:
            self._replies.append(reply)
        super()._answer(reply)

    def check(self) -> None:
        """Assert every invariant of the sessions, and of the logs that the turn has touched."""
        self._turns += 1
        if self.on_turn is not None:
            self.on_turn(self._replies)
            self._replies.clear()
        is_periodic_check = self._turns % ALL_EVERY == 0
        if self._must_count or self._effects or self._sendable or is_periodic_check:
            self._must_count = False
            super().check()
            self.core.fetches.check()
        if self._touched:
            touched, self._touched = self._touched, {}
            if self.core.startup.stage not in (Stage.OPENING, Stage.RECOVERING):
                self._check_logs(touched)  # invariants do not hold while logs are being opened

    def _check_logs(self, directories: Iterable[str]) -> None:
        has_groups = False
        for directory in directories:
            has_groups = has_groups or directory.startswith(OFFSETS_TOPIC)
            partition = self._partition_in(directory)
            if partition is not None:
                is_voting = directory == METADATA and self.core.quorum.has_peers
                self._check(partition.log, may_be_cut=is_voting or partition.following is not None)
                check_stable_offset(partition)
                check_readers(self.core, partition)
        if has_groups:
            check_groups(self.core)

    def _partition_in(self, directory: str) -> Partition | None:
        if directory == METADATA:
            return self.core.control.partition
        topic, _, index = directory.rpartition("-")
        return self.core.partitions.find(topic, int(index)) if index.isdecimal() else None

    def _check(self, log: Log, *, may_be_cut: bool) -> None:
        if log.is_offline:
            return  # the log may have failed halfway through opening
        log.check()
        start, durable = self._ends.get(log, (0, 0))
        # A fully truncated log restarts at a batch boundary, which can precede the old log start.
        was_emptied = may_be_cut and log.log_start_offset == log.log_end_offset
        assert log.log_start_offset >= start or was_emptied, "the log start does not go back"
        assert may_be_cut or log.durable_offset >= durable, "the durable offset does not go back"
        self._ends[log] = (log.log_start_offset, log.durable_offset)


def with_journal(identity: NodeIdentity, settings: Settings) -> NodeIdentity:
    """Allow a simulated node a journal if its settings name one."""
    return evolve(identity, allows_journal=JOURNAL_BYTES in settings.given)


def beyond_bounds(settings: Settings, beyond: Mapping[str, str]) -> Settings:
    """Return the settings with overrides that bypass validation."""
    settings = copy(settings)
    object.__setattr__(settings, "given", {**settings.given, **beyond})
    return settings


def broker(
    pairs: Mapping[str, str], beyond: Mapping[str, str] | None = None, requests_max: int = 128
) -> Boot:
    """Return the function that boots a broker in a simulated process.

    `pairs` has its settings as text, under Kafka's names. `beyond` has settings outside their valid ranges, such as
    segments of a few batches. `requests_max` is the limit of unanswered requests per connection.
    """
    settings = beyond_bounds(Settings.from_pairs(pairs), beyond or {})

    def boot(entropy: Entropy, now: Now) -> CheckedBroker:
        del now
        node = Node(settings, with_journal(IDENTITY, settings), entropy, Compression())
        limits = limits_of(settings, unanswered_max=requests_max)
        peers = peers_of(settings, node.identity.node_id, entropy)
        return CheckedBroker(node, protocol_of(node.served), limits, peers)

    return boot
