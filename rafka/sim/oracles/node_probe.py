"""Reads a simulated broker's replicas, their batches and its committed metadata, as views for the checkers.

A view is a plain copy of that state (`views.py`). The probe reads the node's memory and disk between turns of its
event loop, and sends no requests. It works incrementally: it rereads partition states after metadata changes, and
scans batches from its last position.
"""

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple

from rafka.core.config.resolve import topic_value
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC
from rafka.core.log.log import Log
from rafka.core.metadata.image import Image
from rafka.core.metadata.partition_image import RECOVERING, PartitionImage
from rafka.core.node.node import Node
from rafka.core.node.restart.incarnations import INCARNATIONS
from rafka.core.node.startup import Stage
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.replication.partition import Partition
from rafka.core.shape import evolve, mutable
from rafka.core.types import Buffer
from rafka.sim.oracles.journals import written_bytes
from rafka.sim.oracles.views import FOLLOWER, LEADER, SOLE, BatchView, PartitionView, ReplicaView
from rafka.sim.world.disk import SimDisk

Rules = tuple[int, bool, int, tuple[tuple[int, str], ...]]
"""A topic's min.insync.replicas, whether it allows unclean elections, its min.insync.racks, and the brokers' racks."""
OPENED = (Stage.LISTENING, Stage.SERVING)
"""The stages in which replicas know their roles."""


@mutable
class _Scan:
    """The position of the scan of a log's batches."""

    last: BatchView | None = None
    """The last scanned batch, which is in `last_file` at the byte position `last_at`."""
    last_file: str = ""
    last_at: int = 0
    file: str = ""
    """The file in which the scan continues, at the byte position `next_at` and the offset `next_offset`."""
    next_at: int = 0
    next_offset: int = 0

    def advance(self, data: Buffer, base_offset: int, written_offset: int) -> list[BatchView]:
        """Pass the whole batches below `written_offset`, and return them. `data` is the content of `file`."""
        batches = []
        while self.next_at + HEADER_BYTES <= len(data):
            header = Header(data, self.next_at)
            # A write that is under way may have left a hole before the end of a later one.
            is_hole = header.base_offset < max(base_offset, self.next_offset)
            if (
                is_hole
                or self.next_at + header.size_bytes > len(data)
                or header.last_offset >= written_offset
            ):
                break
            self.last = BatchView(header.base_offset, header.last_offset + 1, header.leader_epoch, header.crc)
            self.last_file = self.file
            self.last_at = self.next_at
            batches.append(self.last)
            self.next_offset = self.last.end
            self.next_at += header.size_bytes
        return batches


class _ReplicaState(NamedTuple):
    """The parts of a replica's state whose change calls for a new view."""

    log: Log
    role: object
    log_end: int
    written_end: int
    durable_end: int
    high_watermark: int
    leader_epoch: int
    log_start: int
    isr_change: object


class NodeProbe:
    """Reads the state of one process of a node.

    `damaged` has the files that faults have corrupted, and `watches` selects the topics to check.

    With `tracks_offsets`, the states and log ends of the offsets topic are reported too. Its batches are left out,
    because compaction rewrites them on each replica at another time.
    """

    def __init__(
        self,
        node: Node,
        disk: SimDisk,
        damaged: Collection[str] = (),
        watches: Callable[[str], bool] = lambda _: True,
        *,
        tracks_offsets: bool = False,
    ) -> None:
        self._watches = watches
        self._tracks_offsets = tracks_offsets
        self.node = node
        self._damaged = damaged
        self.node_id = node.identity.node_id
        self._disk = disk
        self._scans: dict[Log, _Scan] = {}
        self._states: dict[str, tuple[PartitionImage, Rules]] = {}
        self._offset = -1
        self._seen: dict[str, _ReplicaState] = {}
        """The state of each replica at the last call of `views`."""

    # ---- replicas ------------------------------------------------------------------------------------

    def shown(self) -> Iterator[Partition]:
        """Yield every watched replica that can be inspected; none while logs are being opened."""
        return (
            replica
            for replica in self._replicas()
            if self._watches(replica.topic) and self._is_shown(replica)
        )

    def _is_tracked(self, topic: str) -> bool:
        """Return whether the replication oracle is told of a topic."""
        return self._watches(topic) or (self._tracks_offsets and topic == OFFSETS_TOPIC)

    def _replicas(self) -> Iterable[Partition]:
        return self.node.partitions if self.node.startup.stage in OPENED else ()

    def _is_shown(self, partition: Partition) -> bool:
        """Return whether a replica's log is stable enough to be checked: it is neither opening nor truncating."""
        is_shown = not partition.log.is_truncating
        if partition.log.is_offline:
            # A leader whose log goes offline keeps leading for a while, and is still checked. An offline log that
            # was never scanned is only half open.
            is_shown = partition.leading is not None and partition.log in self._scans
        return is_shown and not self.node.replicas.is_opening(partition)

    def views(self) -> Iterator[ReplicaView]:
        """Return the replicas that have changed since the last call, with the new batches of their files."""
        for partition in self._replicas():
            log = partition.log
            previous = self._seen.get(log.directory)
            if previous is None and not self._is_tracked(partition.topic):
                continue
            leading = partition.leading
            isr = None if leading is None else leading.isr
            # A plain tuple is cheaper to build, and nearly always equals the previous `_ReplicaState`.
            current = (
                log,
                partition.role,
                log.log_end_offset,
                log.written_offset,
                log.durable_offset,
                partition.high_watermark,
                partition.leader_epoch,
                log.log_start_offset,
                isr and (isr.partition_epoch, isr.pending),
            )
            if previous == current or not self._is_shown(partition):
                continue
            self._seen[log.directory] = _ReplicaState(*current)
            if not self._watches(partition.topic):
                self._scans.setdefault(log, _Scan())  # tells `_is_shown` that the log has been open
                yield evolve(self.view(partition), has_batches=False)
                continue
            view = self.view(partition, tuple(self._new_batches(log)))
            is_cut = previous is not None and previous.log is log and previous.log_end > log.log_end_offset
            if is_cut and partition.following is not None and not self._has_copy(log):
                view = evolve(view, is_cut_without_copy=True)
            yield view

    def _has_copy(self, log: Log) -> bool:
        """Return whether a follower has saved the records that it truncated, in a durable file named "cut-...".

        The file must begin at the log's end or before, unless compaction may have left a gap.
        """
        copies = [self._disk.durable(name) for name in self._disk.names_in(log.directory) if "/cut-" in name]
        reach = log.log_end_offset
        return any(
            data and (log.config.cleanup_compact or Header(data, 0).base_offset <= reach) for data in copies
        )

    def failing(self) -> list[str]:
        """Return the partitions whose logs refuse writes, or were found corrupt."""
        return [
            key_of(partition.topic, partition.index)
            for partition in self.node.partitions
            if (partition.log.failed is not None or partition.log.is_damaged)
            and self._is_tracked(partition.topic)
        ]

    def is_offline(self, key: str) -> bool:
        """Return whether the node has a partition's log, and cannot use it."""
        topic, _, index = key.rpartition("-")
        partition = self.node.partitions.find(topic, int(index))
        return partition is not None and partition.log.is_offline

    @property
    def is_unnoted(self) -> bool:
        """Whether the node has started although its disk failed to record this run in the file `.incarnations`."""
        member = self.node.member
        if member is None or member.lifecycle is None:
            return False
        noted = self._disk.durable(INCARNATIONS)
        return noted is None or noted.find(member.incarnation) < 0  # `in` takes several times as long

    def led(self) -> list[Partition]:
        """Return the watched partitions that the node leads, with a log that works."""
        return [
            replica
            for replica in self._replicas()
            if replica.leading is not None
            and self._watches(replica.topic)
            and not replica.log.is_offline
            and self._is_shown(replica)
        ]

    def coordinator_epochs(self) -> list[int]:
        """Return the leader epoch of each partition of the offsets topic, in the node's image."""
        topic = self.node.image.topic(OFFSETS_TOPIC)
        return [] if topic is None else [partition.leader_epoch for partition in topic.partitions]

    def view(self, partition: Partition, batches: tuple[BatchView, ...] = ()) -> ReplicaView:
        """Return the view of one replica, with its new batches."""
        log, leading = partition.log, partition.leading
        role = LEADER if leading is not None else FOLLOWER if partition.following is not None else SOLE
        # The maximal ISR is the committed ISR plus the replicas that a pending AlterPartition request adds.
        return ReplicaView(
            key=key_of(partition.topic, partition.index),
            role=role,
            leader_epoch=partition.leader_epoch,
            log_start=log.log_start_offset,
            log_end=log.log_end_offset,
            durable_end=log.durable_offset,
            high_watermark=partition.high_watermark,
            isr=frozenset() if leading is None else frozenset(leading.isr.maximal),
            partition_epoch=-1 if leading is None else leading.isr.partition_epoch,
            epochs=tuple(log.epochs.entries),
            batches=batches,
            is_intact=not self._damaged or not any(segment.file in self._damaged for segment in log.segments),
            asked=frozenset()
            if leading is None
            else frozenset(leading.isr.maximal) - set(leading.isr.members),
            proposed_isr=()
            if leading is None or leading.isr.pending is None
            else leading.isr.pending.members,
        )

    def _new_batches(self, log: Log) -> list[BatchView]:
        """Read the batches that were written to a log's files since the last call; after a truncation, all of them."""
        scan = self._scans.setdefault(log, _Scan())
        if scan.last is not None and not self._is_there(scan, log):
            scan = self._scans[log] = _Scan()  # the log was truncated
        batches: list[BatchView] = []
        # Start at the segment before the one with the next offset, because the scan may have stopped there.
        first = max(
            bisect_right(log.segments, scan.next_offset, key=lambda candidate: candidate.base_offset) - 2, 0
        )
        for segment in log.segments[first:]:
            if segment.file != scan.file:
                if segment.base_offset < scan.next_offset:
                    continue
                scan.file, scan.next_at = segment.file, 0
            if segment.file in self._damaged:
                return batches  # a corrupted file does not show the batches that were written
            data = written_bytes(self._disk, log, segment.file)
            batches += scan.advance(data, segment.base_offset, log.written_offset)
            if scan.next_at < segment.size_bytes:
                break  # the rest of the segment is not written yet
        return batches

    def _is_there(self, scan: _Scan, log: Log) -> bool:
        """Return whether the last scanned batch is still in the log."""
        data = written_bytes(self._disk, log, scan.last_file)
        last = scan.last
        if scan.file in self._damaged:
            return any(segment.file == scan.file for segment in log.segments)
        if last is None or last.end > log.log_end_offset:
            return False
        if scan.last_at + HEADER_BYTES > len(data):
            return False
        header = Header(data, scan.last_at)
        return (header.base_offset, header.leader_epoch, header.crc) == (last.base, last.epoch, last.crc)

    # ---- metadata ------------------------------------------------------------------------------------

    @property
    def offset(self) -> int:
        """The offset of the last metadata record that the node has applied."""
        return self.node.image.offset

    def states(self) -> list[PartitionView]:
        """Return the partitions that have changed since the last call."""
        image = self.node.image
        changed = []
        for topic in image.topics.values():
            if not self._is_tracked(topic.name):
                continue
            rules = rules_of(image, topic.name)
            for partition in topic.partitions:
                key = key_of(topic.name, partition.index)
                if self._states.get(key) != (partition, rules):
                    self._states[key] = (partition, rules)
                    changed.append(state_of(key, partition, rules))
        return changed

    def fenced(self) -> frozenset[int]:
        """Return the brokers that are fenced."""
        return frozenset(node_id for node_id, broker in self.node.image.brokers.items() if broker.fenced)

    def leaving(self) -> frozenset[int]:
        """Return the brokers in controlled shutdown."""
        brokers = self.node.image.brokers
        return frozenset(node_id for node_id, broker in brokers.items() if broker.in_controlled_shutdown)


def key_of(topic: str, index: int) -> str:
    """Name a partition."""
    return f"{topic}-{index}"


def rules_of(image: Image, topic: str) -> Rules:
    """Return the settings of a topic that decide when its leaders may commit, and who may be elected."""
    setting = TOPIC_SETTINGS["unclean.leader.election.enable"]
    is_unclean = topic_value(setting, image.own_config(topic), image.layers())[0] == "true"
    config = image.log_config(topic)
    brokers = image.brokers.values() if config.min_insync_racks > 1 else ()
    racks = tuple((broker.node_id, broker.rack) for broker in brokers if broker.rack)
    return config.min_insync_replicas, is_unclean, config.min_insync_racks, racks


def partition_states(image: Image, is_watched: Callable[[str], bool]) -> Iterator[PartitionView]:
    """Yield the committed state of each partition of the topics that `is_watched` selects."""
    for topic in image.topics.values():
        if is_watched(topic.name):
            rules = rules_of(image, topic.name)
            for partition in topic.partitions:
                yield state_of(key_of(topic.name, partition.index), partition, rules)


def state_of(key: str, one: PartitionImage, rules: Rules) -> PartitionView:
    """Return a partition's committed state."""
    min_isr, allows_unclean, min_racks, racks = rules
    return PartitionView(
        key=key,
        leader=one.leader,
        leader_epoch=one.leader_epoch,
        partition_epoch=one.partition_epoch,
        replicas=one.replicas,
        isr=one.isr,
        elr=one.elr,
        min_isr=min(min_isr, len(one.replicas) - len(one.adding_replicas)),
        is_unclean=one.leader_recovery_state == RECOVERING,
        is_moving=bool(one.adding_replicas or one.removing_replicas),
        adding=one.adding_replicas,
        allows_unclean=allows_unclean,
        min_racks=min(min_racks, len(one.replicas) - len(one.adding_replicas)),
        racks=racks,
    )
