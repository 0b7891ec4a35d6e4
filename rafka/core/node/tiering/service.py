"""The tiered storage service of one node.

It keeps an `Archiver` for each tiered partition that the node leads, the cache for reads from the object store, and
the `Collector` that deletes unused objects. An archiver uploads its partition's records during one leader epoch. The
*shard*, which is the coordinator of `__remote_extents`, keeps each partition's list of uploaded objects (*extents*).

The behaviour follows KIP-405 and KIP-950. The objects and their metadata are Rafka's own; see `store/extents.py`.
"""

from typing import Final

from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.config.quorum import BROKER
from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.remote.tiering import CACHE_BYTES, CHUNK_BYTES, ORPHAN_INTERVAL, TASK_INTERVAL, UPLOADS
from rafka.core.config.setting import INT64_MAX
from rafka.core.coordinator.extents.shard import ExtentOperation
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import bind
from rafka.core.metadata.topics.extents_home import home_of, lender_of
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node.context import NodeContext
from rafka.core.node.script_pool import ScriptPool
from rafka.core.node.store_check import StoreCheck
from rafka.core.node.supervisor import SupervisedVisit
from rafka.core.node.tiering.archiver import Archiver, ArchiveTools
from rafka.core.node.tiering.chunks import ChunkCache
from rafka.core.node.tiering.client import ExtentCall, ExtentClient
from rafka.core.node.tiering.collector import Collector
from rafka.core.node.tiering.eviction import Eviction
from rafka.core.node.tiering.pin import Pin
from rafka.core.node.tiering.reader import RemoteReader
from rafka.core.node.tiering.routes import ExtentRoutes
from rafka.core.replication.partition import Partition
from rafka.core.store.bundles import BundleId
from rafka.core.store.extents import ObjectId, folder_of
from rafka.core.sweep import Sweep
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now

VISIT_NS: Final = 30_000
"""The estimated CPU time of looking at one partition."""
LOADS_MAX: Final = 16
"""The most reads from the object store that the node's fetches have in flight."""
_MOVE_REMEDY: Final = "copy all objects of the old store; nothing is uploaded until then"


class TieringService:
    """A node's part in tiered storage. It is created with the first tiered topic, or with `__remote_extents`."""

    def __init__(self, node: NodeContext, routes: ExtentRoutes) -> None:
        settings = node.settings
        out = node.out
        self._node = node
        self._has_store = STORE_URL in settings.given
        self._interval_ns = settings.number(TASK_INTERVAL) * MS
        self.archivers: dict[Partition, Archiver] = {}
        self._eviction = Eviction(node, self.archivers)
        self.cache = ChunkCache(out, settings.number(CACHE_BYTES), settings.number(CHUNK_BYTES))
        self.collector = Collector(out, node.coordinators, settings.number(ORPHAN_INTERVAL) * MS)
        self._pin: Pin | None = None
        """An object in a backup that keeps the backup from deleting the objects that this cluster still reads."""
        self.store_check = StoreCheck(node, STORE_URL, _MOVE_REMEDY)
        """Verifies that the configured store is the one with this cluster's objects. Uploads wait for that."""
        routes.on_garbage = self._collect
        routes.take = self._answer_as_leader
        chunk_bytes = self.cache.chunk_bytes
        uploads = ScriptPool(out, settings.number(UPLOADS), out.scheduler.task("tiering"))
        client = ExtentClient(node.brokers)
        self._tools = ArchiveTools(
            out, client, uploads, node.entropy, node.codecs, self._wake_at, self.store_check
        )
        reads = out.scheduler.task("reads from the object store", out.scheduler.old_reads)
        # Loads in flight must not push each other's chunks out of the cache before their fetches have come.
        chunks_in_a_quarter_of_cache = self.cache.bytes_max // (4 * chunk_bytes)
        self._loads = ScriptPool(out, max(1, min(LOADS_MAX, chunks_in_a_quarter_of_cache)), reads)
        visit = SupervisedVisit(node.supervisor, "tiering", self._visit)
        self._checks = Sweep(out, "tiering", visit, self._schedule_check)
        """The periodic pass over all tiered partitions. A `Sweep` spreads a pass over several turns of the event
        loop.
        """
        self._changes = Sweep(out, "tiering", visit, self._changes_visited)
        """The pass over the partitions in `_changed`, whose leader or settings have changed."""
        self._changed: dict[Partition, None] = {}
        self._asked: dict[Partition, None] = {}
        """The followed partitions whose request for the start offset of their tiered records is in flight."""
        self._is_serving = False

    # ---- hooks ---------------------------------------------------------------------------------------

    def on_begin(self, now: Now) -> None:
        """Start the periodic checks."""
        if BROKER not in self._node.settings.membership.roles:
            return  # a node that is only a controller has no client for the store
        self._is_serving = self._has_store
        self._check_store(now)
        if self._has_store:
            self._node.partitions.space.make_room = self._eviction.make_room
            self._node.partitions.space.wake_producers = self._node.produces.backlog.wake
            self._check(now)
        else:
            self._node.out.note("error", "tiered topics unavailable", reason=f"{STORE_URL} is not set")

    def on_end(self, now: Now) -> None:
        """Stop all work."""
        self._is_serving = False
        self._check_store(now)
        self._node.partitions.space.make_room = None
        self._checks.cancel()
        self._changes.cancel()
        self.collector.stop()
        self._node.out.alarms.clear(self._check)
        while self.archivers:
            self.archivers.popitem()[1].close(now)

    def on_metadata(self, topics: list[str], now: Now) -> None:
        """Look at the partitions of new topics and of those with new settings."""
        node = self._node
        self._check_store(now)
        for name in dict.fromkeys([*topics, *(topic.name for topic, _ in node.image.changes.created)]):
            for partition in (node.partitions.by_name(name) or {}).values():
                self.on_leadership(partition)
        if self._is_serving and REMOTE_EXTENTS in node.image.topics:
            self._tools.client.send()
        # A partition with one replica causes no change of leadership when its log is opened, so check again soon.
        if node.partitions.unopened:
            node.out.alarms.set(self._check, MonoNs(now.mono + min(100 * MS, self._interval_ns)))

    def on_leadership(self, partition: Partition) -> None:
        """Close an outdated archiver at once, so that its objects are no longer served, and schedule a visit."""
        archiver = self.archivers.get(partition)
        if archiver is not None and not self._is_current(archiver):
            self.archivers.pop(partition).close(self._node.router.stages.now)
        if partition.log.config.tiering is not None:
            self._changed[partition] = None
            self._node.out.alarms.set(self._changes_visited, MonoNs(0))

    # ---- failures (`supervisor.py`) ------------------------------------------------------------------

    def abandon_partition(self, partition: Partition, now: Now) -> None:
        """Close a partition's archiver. The log then keeps all its files, and serves nothing from the store."""
        archiver = self.archivers.pop(partition, None)
        if archiver is not None:
            archiver.close(now)
        self._tools.client.send()  # the failure may have interrupted the client before it sent the next request

    def retry_partition(self, partition: Partition, _now: Now) -> None:
        """Schedule a visit, which creates a new archiver."""
        self.on_leadership(partition)

    # ---- checks --------------------------------------------------------------------------------------

    def _check_store(self, now: Now) -> None:
        """Tell the store check which folder has the cluster's objects; "" ends the check."""
        image = self._node.image
        has_folder = self._is_serving and REMOTE_EXTENTS in image.topics
        self.store_check.follow(folder_of(home_of(image)) if has_folder else "", now)

    def _changes_visited(self, now: Now) -> None:
        """Begin a pass over the changed partitions, unless one is running. The end of each pass calls this again."""
        if self._changed and self._changes.is_idle:
            changed = self._changed
            self._changed = {}
            self._changes.begin(changed, now)

    def _check(self, now: Now) -> None:
        if not self._is_serving:
            return
        self.collector.check(now)
        # A restored cluster may still read objects of the backup that it came from, which must then keep them.
        shard = self.collector.shard
        if shard is not None and (backup_folder := lender_of(self._node.image)):
            self._pin = self._pin or Pin(self._node.out, backup_folder, self.collector.interval_ns)
            self._pin.check(shard, now)
        tiered = (
            partition for partition in self._node.partitions if partition.log.config.tiering is not None
        )
        self._checks.begin(dict.fromkeys([*self.archivers, *tiered]), now)

    def _schedule_check(self, now: Now) -> None:
        pause_ns = min(100 * MS, self._interval_ns) if self._node.partitions.unopened else self._interval_ns
        self._node.out.alarms.set(self._check, MonoNs(now.mono + pause_ns))

    def _visit(self, partition: Partition, now: Now) -> int:
        """Create, advance or close a partition's archiver. Return the estimated CPU time in nanoseconds."""
        archiver = self.archivers.get(partition)
        if archiver is not None and not self._is_current(archiver):
            self.archivers.pop(partition).close(now)
            archiver = None
        node = self._node
        log = partition.log
        is_served = (
            self._is_serving and node.partitions.of_log(log) is partition and not node.is_opening(partition)
        )
        if not is_served or log.config.tiering is None:
            return VISIT_NS
        if partition.following is None:  # this node leads
            if archiver is None:
                reader = RemoteReader(partition, self.cache, self._loads, self._wake_at)
                archiver = self.archivers[partition] = Archiver(
                    partition, partition.leader_epoch, self._tools, reader, now.mono
                )
            archiver.advance(now)
        elif log.config.receipts and partition not in self._asked:
            self._ask_for_start(partition)
        return VISIT_NS

    def _is_current(self, archiver: Archiver) -> bool:
        return (
            archiver.is_current and self._node.partitions.of_log(archiver.partition.log) is archiver.partition
        )

    def _ask_for_start(self, partition: Partition) -> None:
        """Ask where the tiered records start, so that a follower's hash tree for receipts can drop older leaves."""
        self._asked[partition] = None
        request = UpdateExtentsRequest(
            operation=ExtentOperation.LIST,
            topic_id=partition.topic_id,
            partition_index=partition.index,
            offset=INT64_MAX,
        )
        self._tools.client.ask(ExtentCall(request, bind(self._start_known, partition)))

    def _start_known(self, partition: Partition, response: UpdateExtentsResponse, _now: Now) -> None:
        del self._asked[partition]
        if not response.error_code and partition.following is not None:
            partition.log.attach_remote(None, response.start_offset)

    # ---- for the parts -------------------------------------------------------------------------------

    def _answer_as_leader(self, event: Requested, now: Now) -> bool:
        """Answer a fork's leader that needs the newest records uploaded, or a follower that is short of space.

        A fork is a new topic that shares the uploaded objects of its parent topic. Returns False for any other request.
        A new leader answers only once it has committed everything that the previous leader may have committed.
        """
        request = event.body
        assert isinstance(request, UpdateExtentsRequest)
        if request.operation not in (ExtentOperation.UPLOAD, ExtentOperation.EVICT):
            return False
        partition = (self._node.partitions.by_id(request.topic_id) or {}).get(request.partition_index)
        archiver = None if partition is None else self.archivers.get(partition)
        response = UpdateExtentsResponse(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if archiver is not None and archiver.is_current and archiver.leader_epoch == request.leader_epoch:
            leading = archiver.partition.leading
            knows_its_extents = archiver.partition.log.remote is not None
            if knows_its_extents and (leading is None or leading.is_caught_up):
                if request.operation == ExtentOperation.EVICT:
                    wanted = self._eviction.give_way(archiver, request.offset, now)
                else:
                    wanted = archiver.upload(request.offset, now)
                response = UpdateExtentsResponse(end_offset=archiver.end_offset, wanted_offset=wanted)
        self._node.out.effects.append(Reply(event.conn, event.correlation, response))
        return True

    def _collect(self, garbage: ObjectId | BundleId) -> None:
        if self._is_serving:
            self.collector.add(garbage)

    def _wake_at(self, partition: Partition, time_ns: MonoNs) -> None:
        """Retry a partition's waiting fetches at the given time; 0 means now."""
        if time_ns:
            self._node.out.alarms.set(bind(self._wake, partition), time_ns)
        else:
            self._wake(partition)

    def _wake(self, partition: Partition, _now: Now | None = None) -> None:
        partition.changed()
        self._node.fetches.wake(partition)
