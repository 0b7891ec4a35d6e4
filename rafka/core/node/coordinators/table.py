"""The table of a node's coordinators, by internal topic.

Start-up, leadership changes and metadata changes reach the coordinators' shards through this table. A shard is a
coordinator's state for one partition of its topic (`runtime.py`). An unreplicated partition is served from start-up
or from its creation; if its log is long, it is loaded while the node already serves. A replicated one is loaded
when this broker becomes its leader.
"""

from collections.abc import Callable
from typing import Any, Final

from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.shard import Coordinator, MetadataChange
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.metadata.image import Image
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.coordinators.runtime import CoordinatorRuntime, S
from rafka.core.node.partitions import Partitions
from rafka.core.node.script_pool import ScriptPool
from rafka.core.record.compression import Codecs
from rafka.core.record.marker import TransactionMarker
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import Now

PRELOAD_BYTES: Final = 1 << 20
"""The size of the logs that a node replays before it serves, so that a usual start shows clients no loading state."""


@mutable(repr=False)
class Coordinators:
    """All coordinators of a node."""

    out: Outbox
    partitions: Partitions
    image: Image
    codecs: Codecs
    brokers: BrokerClient
    _is_open: bool = False
    _declared: dict[str, Callable[[], Coordinator[Any]]] = field(factory=dict)
    """The constructors of the coordinators that have not been needed yet."""
    _by_topic: dict[str, CoordinatorRuntime[Any]] = field(factory=dict)

    def add(self, coordinator: Coordinator[S]) -> CoordinatorRuntime[S]:
        """Register a coordinator; return its runtime, which handles its requests."""
        assert coordinator.topic not in self._by_topic, "a topic has one coordinator"
        runtime = CoordinatorRuntime(
            coordinator, self.out, self.partitions, self.image, self.codecs, self.brokers
        )
        self._by_topic[coordinator.topic] = runtime
        return runtime

    def declare(self, topic: str, build: Callable[[], Coordinator[Any]]) -> None:
        """Register a coordinator that is built, and so imported, for its first request or partition."""
        self._declared[topic] = build

    def handle(self, topic: str, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Pass a request to those shards of a topic's coordinator that own its keys."""
        self._build(topic, now)
        self._by_topic[topic].handle(event, client, now)

    def broadcast(self, topic: str, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Pass a request to all local shards of a topic's coordinator."""
        self._build(topic, now)
        self._by_topic[topic].broadcast(event, client, now)

    def find(self, topic: str) -> CoordinatorRuntime[Any] | None:
        """Return the runtime of a topic's coordinator, if it has been built."""
        return self._by_topic.get(topic)

    def is_unloaded(self, partition: Partition) -> bool:
        """Return whether this node leads a coordinator's partition, and is still loading it or has failed to."""
        runtime = self._by_topic.get(partition.topic)
        return runtime is not None and partition.following is None and partition.index not in runtime.shards

    def marker_refusal(self, partition: Partition) -> ErrorCode | None:
        """Return the retriable error for a transaction marker that a partition's shard would miss."""
        runtime = self._by_topic.get(partition.topic)
        if runtime is None or partition.index in runtime.shards:
            return None
        return ErrorCode.NOT_LEADER_OR_FOLLOWER

    def marker_appended(self, partition: Partition, marker: TransactionMarker) -> None:
        """Pass the marker at the end of a partition to its shard, if its topic has a coordinator."""
        runtime = self._by_topic.get(partition.topic)
        if runtime is not None:
            runtime.marker_appended(partition, marker)

    def load(self, pool: ScriptPool, now: Now) -> None:
        """Load the unreplicated partitions: the smallest in the start-up's pool, and the others in the background."""
        for topic in list(self._declared):
            if self.partitions.by_name(topic):
                self._build(topic, now)
        unreplicated: list[Partition] = []
        for topic in self._by_topic:
            replicated = set(self._replicated(topic))
            partitions = (self.partitions.by_name(topic) or {}).values()
            unreplicated += [partition for partition in partitions if partition.index not in replicated]
        if sum(partition.log.size_bytes for partition in unreplicated) > PRELOAD_BYTES:
            unreplicated.sort(key=lambda partition: partition.log.size_bytes)
        size_bytes = 0
        for partition in unreplicated:
            runtime = self._by_topic[partition.topic]
            size_bytes += partition.log.size_bytes
            if size_bytes <= PRELOAD_BYTES:
                runtime.preload(partition, pool, now)
            elif not partition.log.is_offline:
                runtime.lead(partition, now)

    def end_loading(self) -> None:
        """Drop the shards whose partitions gained replicas during `load`.

        No partition can have lost its other replicas: a broker joins no in-sync set before it is unfenced.
        """
        for topic, runtime in self._by_topic.items():
            for index in self._replicated(topic):
                runtime.resign(index)

    def open(self, now: Now) -> None:
        """Start the timers of all shards: the node now serves clients."""
        self._is_open = True
        for runtime in self._by_topic.values():
            runtime.open(now)

    def partition_created(self, partition: Partition, now: Now) -> None:
        """Serve a new, unreplicated partition if its topic has a coordinator."""
        self._build(partition.topic, now)
        runtime = self._by_topic.get(partition.topic)
        if runtime is not None:
            runtime.serve_empty(partition, now)

    def leadership_changed(self, partition: Partition, now: Now, *, is_leader: bool) -> None:
        """Load or drop a partition's shard if its topic has a coordinator."""
        self._build(partition.topic, now)
        runtime = self._by_topic.get(partition.topic)
        if runtime is None:
            return
        if is_leader:
            runtime.lead(partition, now)
        else:
            runtime.resign(partition.index)

    def topic_deleted(self, topic: str) -> None:
        """Drop the topic's own shards."""
        if topic in self._by_topic:
            self._by_topic[topic].resign_all()

    def report_deletions(self, now: Now) -> None:
        """Report the image's deleted topics together, since a shard searches all its state for them."""
        if deleted := self.image.changes.deleted:
            self._report(MetadataChange(deleted_topics=[topic.name for topic in deleted]), now)

    def metadata_changed(self, now: Now) -> None:
        """Report the image's changes other than deletions, once the partitions reflect them."""
        changes = self.image.changes
        names = [topic.name for topic, _ in (*changes.created, *changes.led)] + changes.configured
        topics = [name for name in dict.fromkeys(names) if name in self.image.topics]
        brokers = list(dict.fromkeys(changes.brokers))
        if topics or brokers:
            self._report(MetadataChange(changed_topics=topics, changed_brokers=brokers), now)

    def _build(self, topic: str, now: Now) -> None:
        build = self._declared.pop(topic, None)
        if build is not None:
            runtime = self.add(build())
            if self._is_open:
                runtime.open(now)

    def _report(self, change: MetadataChange, now: Now) -> None:
        for runtime in self._by_topic.values():
            runtime.metadata_changed(change, now)

    def _replicated(self, name: str) -> list[int]:
        topic = self.image.topic(name)
        return (
            []
            if topic is None
            else [partition.index for partition in topic.partitions if len(partition.replicas) > 1]
        )
