"""The table of partitions of which this node has a replica, by topic name and by topic id, and their logs' directories.

A topic may be recreated while its old logs are being deleted. A deletion first renames the old directory, and
operations on one name keep their order, so the name is free for the new log. A deletion that waits for its turn begins
at once when its name is needed.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence

from rafka.core.config import LogConfig
from rafka.core.effects import Rename, SyncDir
from rafka.core.history.store import HistoryStore
from rafka.core.log.directory import ROOT, name_aside
from rafka.core.log.durable_ends import DurableEnds
from rafka.core.log.journal.journal import Journal
from rafka.core.log.log import IndexCache, Log
from rafka.core.log.traffic import TenantTraffic, Traffic
from rafka.core.machine import Outbox
from rafka.core.node.free_space import FreeSpaceGuard
from rafka.core.record.batch import Batch, Header
from rafka.core.record.compression import Codecs
from rafka.core.record.encryption import NO_KEYS, Keyring
from rafka.core.replication.partition import Partition
from rafka.core.replication.policy import ORDINARY, PartitionPolicy
from rafka.core.script import run
from rafka.core.shape import field, mutable
from rafka.core.tenant.names import prefix_of
from rafka.core.types import ConnId, File, Now, Uuid
from rafka.speedups import hot


def directory_of(topic: str, index: int) -> File:
    """Return the directory of a partition's log, as Kafka names it."""
    return File(f"{topic}-{index}")


@hot
@mutable(repr=False)
class Partitions:
    """The table of a node's local partitions. It also collects those whose logs must be flushed at the end of a
    turn.
    """

    out: Outbox
    keyring: Keyring = NO_KEYS
    """The keys of encrypted topics."""
    unowned: dict[File, None] = field(factory=dict)
    """Directories found at start-up that are named like logs but belong to no topic."""
    history: HistoryStore = field(factory=HistoryStore)
    """Remembers who wrote and read recent records, for the queries about a record's history."""
    journal: Journal | None = None
    """The file that all logs write through, so that they can share a sync; None if the node has none."""
    doomed: dict[File, Partition] = field(factory=dict)
    """The closed partitions whose log's deletion has not begun, by directory."""
    unopened: deque[tuple[Uuid, int]] = field(factory=deque)
    """The topic id and index of the new partitions that wait for their turn to be opened."""
    codecs: Codecs | None = None
    """The compression codecs, which a log needs to remove erased records from compressed batches."""
    choose_policy: Callable[[LogConfig], PartitionPolicy] | None = None
    """Returns the rules for a partition with these settings. If it is None, all partitions get the ordinary rules."""
    durable_ends: DurableEnds = field(factory=DurableEnds)
    """The record of how far each log of the data directory was synced and committed."""
    tenant_traffic: dict[str, TenantTraffic] = field(factory=dict)
    """The counters of each tenant, by its prefix. They outlast the tenant's topics."""
    _unflushed: dict[Log, None] = field(factory=dict)
    """The logs to flush at the end of this turn, as an ordered set."""
    _by_name: dict[str, dict[int, Partition]] = field(factory=dict)
    _by_id: dict[Uuid, dict[int, Partition]] = field(factory=dict)
    _by_log: dict[Log, Partition] = field(factory=dict)
    _restored: IndexCache = field(factory=IndexCache)
    """The cache of index entries that all logs share."""
    _traffic: dict[Uuid, Traffic] = field(factory=dict)
    """The counters of each topic."""
    space: FreeSpaceGuard = field(init=False)
    """Decides whether the disk has room for a producer's batch."""

    def __attrs_post_init__(self) -> None:
        self.space = FreeSpaceGuard(self.out, self._by_log)

    def __iter__(self) -> Iterator[Partition]:
        return iter(list(self._by_log.values()))

    @hot
    def __len__(self) -> int:
        return len(self._by_log)

    def by_name(self, topic: str) -> dict[int, Partition] | None:
        """Return a topic's partitions by index."""
        return self._by_name.get(topic)

    def by_id(self, topic_id: Uuid) -> dict[int, Partition] | None:
        """Return a topic's partitions by index."""
        return self._by_id.get(topic_id)

    @hot
    def by_name_or_id(self, topic: str | bytes) -> dict[int, Partition] | None:
        """Return a topic's partitions by index."""
        return self._by_name.get(topic) if isinstance(topic, str) else self._by_id.get(Uuid(topic))

    @hot
    def by_key(self, topic: str | bytes, index: int) -> Partition | None:
        """Return one partition, given its topic's name or id."""
        partitions = self._by_name.get(topic) if isinstance(topic, str) else self._by_id.get(Uuid(topic))
        return None if partitions is None else partitions.get(index)

    @hot
    def find(self, topic: str, index: int) -> Partition | None:
        """Return one partition."""
        partitions = self._by_name.get(topic)
        return None if partitions is None else partitions.get(index)

    @hot
    def of_log(self, log: Log) -> Partition | None:
        """Return the partition of a log; None once it is closed."""
        return self._by_log.get(log)

    def create(self, topic: str, topic_id: Uuid, index: int, config: LogConfig) -> Partition:
        """Create a partition without reading its directory. The caller recovers the log if one may exist."""
        directory = directory_of(topic, index)
        if directory in self.doomed:
            self.destroy(directory)
        if directory in self.unowned:
            self._put_aside(directory, topic_id)
        log = Log(directory, self.out, config, (topic_id, index), self._restored)
        log.keyring, log.erasure.codecs = self.keyring, self.codecs
        log.journal = None if self.journal is None else self.journal.queue
        log.durable_ends = self.durable_ends
        log.traffic = self._traffic.setdefault(topic_id, log.traffic)
        if prefix := prefix_of(topic):
            log.traffic.tenant = self.tenant_traffic.setdefault(prefix, TenantTraffic())
        partition = Partition(topic, topic_id, index, log)
        partition.policy = self.policy_for(config)
        return partition

    def policy_for(self, config: LogConfig) -> PartitionPolicy:
        """Return the policy of the partitions that have these settings."""
        choose = self.choose_policy
        return ORDINARY if choose is None else choose(config)

    def destroy(self, directory: File) -> None:
        """Begin to delete the log of a doomed partition."""
        run(self.doomed.pop(directory).log.destroy(), self.out)

    def _put_aside(self, directory: File, topic_id: Uuid) -> None:
        """Rename an unowned directory, so that its records do not become the new topic's."""
        del self.unowned[directory]
        aside = name_aside(directory, topic_id)
        self.out.note("warning", "log put aside", log=directory, directory=aside)
        self.out.effects += [Rename(directory, aside), SyncDir(ROOT)]

    def open(self, partition: Partition) -> None:
        """Begin to serve a partition."""
        indexes = self._by_name.setdefault(partition.topic, {})
        assert partition.index not in indexes, "a partition is opened once"
        indexes[partition.index] = partition
        self._by_id[partition.topic_id] = indexes
        self._by_log[partition.log] = partition

    def close(self, topic: str) -> list[Partition]:
        """Stop serving a topic, and return its partitions."""
        closed = list(self._by_name.pop(topic, {}).values())
        for partition in closed:
            self._by_id.pop(partition.topic_id, None)
            self._traffic.pop(partition.topic_id, None)
            del self._by_log[partition.log]
            self.history.forget(partition.log)
            partition.close()
        return closed

    def remove(self, partition: Partition) -> None:
        """Stop serving a partition that was reassigned."""
        indexes = self._by_name[partition.topic]
        del indexes[partition.index], self._by_log[partition.log]
        self.history.forget(partition.log)
        partition.close()
        if not indexes:
            del self._by_name[partition.topic]
            self._by_id.pop(partition.topic_id, None)
            self._traffic.pop(partition.topic_id, None)

    def configure(self, topic: str, config: LogConfig) -> None:
        """Apply a new configuration to a topic's logs."""
        policy = self.policy_for(config)
        for partition in self._by_name.get(topic, {}).values():
            log = partition.log
            if partition.leading is not None and (
                log.config.min_insync_replicas != config.min_insync_replicas
                or log.config.min_insync_racks != config.min_insync_racks
            ):
                self.out.moved.append(log)  # more may be committed now
            log.config = config
            partition.policy = policy

    @hot
    def append(self, partition: Partition, batches: Sequence[Batch], now: Now) -> int:
        """Append batches that the node has built; return the first record's offset."""
        log = partition.log
        assert log.refuses(now) is None
        offset = log.log_end_offset
        for view, header in batches:
            self.append_batch(partition, view, header, now)
        # The history attributes an offset to the last recorded writer, and a marker is not that client's.
        if batches[0][1].is_control:
            self.history.appended(log, partition.leader_epoch, offset, ConnId(0), None, -1, now)
        return offset

    @hot
    def append_batch(self, partition: Partition, view: memoryview, header: Header, now: Now) -> int:
        """Append a checked batch, to be flushed at the end of the turn; return its offset."""
        assert partition.following is None, "a follower appends only fetched batches"
        log = partition.log
        # Only followers fetch uncommitted records. The commit wakes the sessions of consumers.
        if partition.role is not None:
            partition.wake_readers()
        if log.config.is_restoring and log.config.is_mirrored:  # the batch keeps its offsets and leader epoch
            log.append_as_follower([(view, header)], now, is_leader=True)
            offset = header.base_offset
        else:
            offset = log.append_batch(view, header, partition.leader_epoch, now)
        self.schedule_flush(partition)
        return offset

    @hot
    def schedule_flush(self, partition: Partition) -> None:
        """Schedule the flush of an append for the end of the turn, unless its batches are written behind."""
        log = partition.log
        if log.written_offset < log.log_end_offset:
            self._unflushed[log] = None

    @hot
    def flush(self, now: Now) -> None:
        """Flush every log that was appended to in this turn: their batches share one write and one sync."""
        journal = self.journal
        if self._unflushed:
            for log in self._unflushed:
                log.flush(now)
            self._unflushed.clear()
        if journal is not None:
            journal.flush(now)
