"""Answers DescribeStorage: each topic's size on this broker and in the object store, and any problem with the
store.

The response also lists the recent failures of the node's optional services.

An *archiver* uploads one tiered partition that this broker leads, as objects that are called *extents*. A *fork* is a
topic that starts with the extents of another, which count as its inherited bytes. A request with `keys_of_topic` asks
for something else: the topic's records by encryption key, which `key_census.py` counts.
"""

from typing import TYPE_CHECKING, Final, cast

from rafka.core.api.describe_storage_request import DescribeStorageRequest
from rafka.core.api.describe_storage_response import (
    DescribedServiceFailure,
    DescribedStorageTopic,
    DescribeStorageResponse,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.remote.tiering import COMMIT_INTERVAL, TAIL_INTERVAL
from rafka.core.effects import Reply
from rafka.core.events import Requested
from rafka.core.metadata.topics.fork_origins import fork_origin
from rafka.core.node.context import NodeContext
from rafka.core.node.supervisor import ServiceSupervisor
from rafka.core.replication.partition import Partition
from rafka.core.sweep import Sweep
from rafka.core.types import MonoNs, Now, Uuid

if TYPE_CHECKING:
    from rafka.core.node.tiering.archiver import Archiver
    from rafka.core.node.tiering.diskless.service import DisklessService
    from rafka.core.node.tiering.key_census import KeyCensus
    from rafka.core.node.tiering.service import TieringService

PARTITION_NS: Final = 3_000
"""The estimated CPU time of visiting a partition, by which the pass is spread over several turns.

SEGMENT_NS is added for each segment, and ARCHIVER_NS for a tiered partition that this broker leads.
"""
SEGMENT_NS: Final = 100
ARCHIVER_NS: Final = 25_000
FAILURES_MAX: Final = 100
"""The most failures of services in one response."""


class StorageDescriber:
    """The handler of DescribeStorage. One pass over the partitions answers all requests that came before it began."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._sweep = Sweep(node.out, "tiering", self._visit, self._answer)
        self._waiting: list[Requested] = []
        """The requests that wait for the next pass."""
        self._served: list[Requested] = []
        """The requests that the running pass will answer."""
        self._topics: dict[Uuid, DescribedStorageTopic] = {}
        """The sums of the running pass."""
        self._census: KeyCensus | None = None

    @property
    def _tiering(self) -> "TieringService | None":
        return cast("TieringService | None", self._node.services["tiering"])

    @property
    def _diskless(self) -> "DisklessService | None":
        return cast("DisklessService | None", self._node.services["diskless"])

    def handle(self, event: Requested, _client: ClientIdentity, now: Now) -> None:
        """Take a request."""
        assert isinstance(event.body, DescribeStorageRequest)
        if event.body.keys_of_topic:
            from rafka.core.node.tiering.key_census import KeyCensus

            self._census = self._census or KeyCensus(self._node)
            self._census.handle(event, event.body.keys_of_topic, now)
            return
        self._waiting.append(event)
        self._begin(now)

    def on_metadata(self, _topics: list[str], now: Now) -> None:
        """Forget the counts of topics whose keys have changed."""
        if self._census is not None:
            self._census.forget_outdated(now)

    def _begin(self, now: Now) -> None:
        if self._waiting and not self._served:
            self._served = self._waiting
            self._waiting = []
            # The tiering service is built with the first tiered topic, so without it there is none to visit.
            is_needed = self._tiering is not None or not all(map(_wants_only_tiered, self._served))
            self._sweep.begin(self._node.partitions if is_needed else (), now)

    def _visit(self, partition: Partition, now: Now) -> int:
        log = partition.log
        tiering = self._tiering
        row = self._topics.get(partition.topic_id)
        if row is None:
            origin = fork_origin(self._node.image, partition.topic)
            row = self._topics[partition.topic_id] = DescribedStorageTopic(
                name=partition.topic,
                topic_id=partition.topic_id,
                is_tiered=log.config.tiering is not None,
                fork_of="" if origin is None else origin.name,
                produced_bytes=log.traffic.batch_bytes.total,
                fetched_bytes=log.traffic.fetched_bytes,
                store_reads=log.traffic.store_reads,
            )
        size_bytes = log.size_bytes
        row.disk_bytes += size_bytes
        row.led_bytes += size_bytes if partition.following is None else 0
        archiver = None if tiering is None else tiering.archivers.get(partition)
        if archiver is not None:
            _add_remote(row, archiver, now)
        if self._diskless is not None and (problem := self._diskless.problem(partition, now)):
            row.problem = f"partition {partition.index}: {problem}"
            row.is_stalled = True
        cost_ns = PARTITION_NS + SEGMENT_NS * log.segment_count
        return cost_ns if archiver is None else cost_ns + ARCHIVER_NS

    def _problem(self) -> str:
        if STORE_URL not in self._node.settings.given and any(
            topic.is_tiered for topic in self._topics.values()
        ):
            return f"it can neither read nor upload the objects of tiered topics: restart it with {STORE_URL}"
        tiering = self._tiering
        return "" if tiering is None else tiering.store_check.problem or tiering.collector.problem

    def _answer(self, now: Now) -> None:
        out = self._node.out
        tiering = self._tiering
        shard = None if tiering is None else tiering.collector.shard
        for event in self._served:
            response = DescribeStorageResponse(
                problem=self._problem(),
                object_bytes=0 if shard is None else shard.object_bytes,
                bundle_puts=0 if self._diskless is None else self._diskless.writer.puts,
                commit_interval_ms=self._node.settings.number(COMMIT_INTERVAL),
                upload_interval_ms=self._node.settings.number(TAIL_INTERVAL),
                failed_services=_failed_services(self._node.supervisor, now),
                topics=[
                    topic
                    for topic in self._topics.values()
                    if topic.is_tiered or not _wants_only_tiered(event)
                ],
            )
            out.effects.append(Reply(event.conn, event.correlation, response))
        self._served = []
        self._topics = {}
        if self._waiting:
            out.alarms.set(self._begin, MonoNs(0))


def _failed_services(supervisor: ServiceSupervisor, now: Now) -> list[DescribedServiceFailure]:
    """Describe the recent failures of the node's services, beginning with the work that is still paused."""
    failed = sorted(supervisor.failed.items(), key=lambda entry: not entry[1].is_paused)
    return [
        DescribedServiceFailure(
            service=service,
            topic="" if partition is None else partition.topic,
            partition_index=-1 if partition is None else partition.index,
            error=work.error,
            failures=work.failures,
            retry_in_ms=max(work.retry_at - now.mono, 0) // 1_000_000 if work.is_paused else -1,
        )
        for (service, partition), work in failed[:FAILURES_MAX]
    ]


def _wants_only_tiered(event: Requested) -> bool:
    assert isinstance(event.body, DescribeStorageRequest)
    return event.body.only_tiered


def _add_remote(row: DescribedStorageTopic, archiver: "Archiver", now: Now) -> None:
    """Add the sizes in the object store, and the upload lag, of a partition that this broker leads."""
    if loss := archiver.damaged.problem(archiver.extents, archiver.partition.log.log_start_offset):
        row.loss = row.loss or f"partition {archiver.partition.index}: {loss}"
    elif not row.problem and (problem := archiver.problem(now)):
        row.problem = f"partition {archiver.partition.index}: {problem}"
    # The partition's list of objects has not been loaded yet.
    if archiver.partition.log.remote is None:
        row.unlisted_partitions += 1
        row.unlisted_ms = max(row.unlisted_ms, (now.mono - archiver.began_at) // 1_000_000)
        return
    lag = archiver.lag(now.wall)
    extents = archiver.extents
    row.inherited_bytes += extents.size_bytes - extents.bytes_by_uploader.get(row.topic_id, 0)
    row.stored_bytes += extents.size_bytes
    row.stored_objects += len(extents)
    # A diskless partition's other records are in bundles. The estimate includes those of the next bundle.
    if (commits := archiver.partition.stored) is not None and commits.end_offset > archiver.end_offset:
        row.bundled_bytes += archiver.local_only_bytes
    row.lag_bytes += lag.size_bytes
    row.lag_ms = max(row.lag_ms, lag.age_ms)
