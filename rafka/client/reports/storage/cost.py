"""Estimates each topic's monthly cost from prices and two samples of the brokers' counters.

A diskless topic is written to the object store twice. A broker first puts the new batches of many partitions into
one object, a *bundle*. Each partition later uploads its own records as objects, its *extents*.

docs/storage/tiering.md lists the assumptions.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Final, NamedTuple

from rafka.client.configs import config_values, skip_deleted
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.reports.storage.description import StorageReport
from rafka.client.script import Steps
from rafka.core.api.describe_backup_response import DescribeBackupResponse
from rafka.core.api.describe_storage_response import DescribedStorageTopic
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.config.remote.tiering import CACHED_MS, DISKLESS, TAIL_BYTES, is_diskless
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.setting import entries
from rafka.core.config.topic import MIRROR_STATE, RECEIPTS, STOPPED
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.shape import evolve, value

GIB: Final = 1 << 30
MONTH_MS: Final = 730 * 3_600_000
BACKUP_BUNDLE_BYTES: Final = 16 << 20
"""The default of `backup.bundle.bytes`."""
_SETTINGS: Final = ["cleanup.policy", "segment.bytes", "segment.ms", MIRROR_STATE, DISKLESS, RECEIPTS]


@value
class StoragePrices:
    """The prices of disks, of the object store and of traffic between zones.

    The two shares are the fractions of the clients' bytes that cross zones. None assumes that clients are spread
    evenly over the racks.
    """

    disk_gib_month: float
    store_gib_month: float
    thousand_puts: float
    thousand_gets: float
    cross_zone_gib: float
    producer_cross_zone_share: float | None = None
    consumer_cross_zone_share: float | None = None


@value
class MonthlyCost:
    """A monthly cost in four parts, in the currency of the prices."""

    disk: float
    store: float
    requests: float
    traffic: float

    @property
    def total(self) -> float:
        """Their sum."""
        return self.disk + self.store + self.requests + self.traffic


@value
class TopicUse:
    """The sizes of a topic now, and its traffic in a month at the measured rates."""

    name: str
    partitions: int
    is_tiered: bool
    may_be_tiered: bool
    segment_bytes: int
    segment_ms: int
    disk_bytes: int
    led_bytes: int
    """The bytes on the leaders' disks."""
    stored_bytes: int
    produced_bytes: float
    fetched_bytes: float
    copied_bytes: float
    """The bytes that are replicated between brokers in different racks."""
    gets: float
    is_diskless: bool = False
    may_be_diskless: bool = False
    bundles: float = 0
    """Its share of the bundles that the brokers put, or would put if every eligible topic were diskless."""
    upload_ms: int = 1
    """The interval at which a diskless partition uploads an extent."""

    @property
    def closed_bytes(self) -> float:
        """The size at which a segment is closed, if all partitions are written evenly."""
        return min(self.segment_bytes, self.produced_bytes / self.partitions * self.segment_ms / MONTH_MS)

    def tiered(self, local_ms: int) -> "TopicUse":
        """Estimate the topic's use with tiered storage and a local retention of `local_ms`.

        It assumes that no consumer reads what has left the disks.
        """
        # Active segments are not uploaded, and are half full on average.
        open_bytes = min(self.led_bytes, self.partitions * self.closed_bytes / 2)
        local_bytes = min(self.led_bytes, self.produced_bytes * local_ms / MONTH_MS + open_bytes)
        return evolve(
            self,
            is_tiered=True,
            disk_bytes=round(self.disk_bytes * local_bytes / max(self.led_bytes, 1)),
            led_bytes=round(local_bytes),
            stored_bytes=round(self.led_bytes - open_bytes),
        )

    def diskless(self) -> "TopicUse":
        """Estimate the topic's use if it were diskless, with the default local retention."""
        local = self.tiered(CACHED_MS)
        stored_bytes = max(self.stored_bytes, self.led_bytes)
        return evolve(
            local, is_diskless=True, disk_bytes=local.led_bytes, stored_bytes=stored_bytes, copied_bytes=0
        )

    @property
    def puts(self) -> float:
        """The number of objects that the topic uploads in a month."""
        if not self.is_tiered or not self.produced_bytes:
            return 0
        segments = self.produced_bytes / self.closed_bytes
        if not self.is_diskless:
            return segments
        # Each partition uploads an extent once per interval, and an extra one after every TAIL_BYTES.
        intervals = self.partitions * MONTH_MS / self.upload_ms
        extra_per_interval = self.produced_bytes / intervals // TAIL_BYTES
        return self.bundles + segments + intervals * (1 + extra_per_interval)

    def cost(self, prices: StoragePrices, zones: int) -> MonthlyCost:
        """Return the cost in a cluster with so many racks."""
        # The share of bytes that cross zones if clients are spread evenly.
        even = 1 - 1 / max(zones, 1)
        producers, consumers = (
            even if share is None else share
            for share in (prices.producer_cross_zone_share, prices.consumer_cross_zone_share)
        )
        crossing = self.copied_bytes + self.produced_bytes * producers + self.fetched_bytes * consumers
        return MonthlyCost(
            disk=self.disk_bytes / GIB * prices.disk_gib_month,
            store=self.stored_bytes / GIB * prices.store_gib_month,
            requests=(self.puts * prices.thousand_puts + self.gets * prices.thousand_gets) / 1000,
            traffic=crossing / GIB * prices.cross_zone_gib,
        )


@value
class ClusterUse:
    """The resource use of all topics of a cluster."""

    topics: list[TopicUse]
    zones: int
    """The number of racks."""
    gaps: list[str]
    """A sentence for each thing that the figures lack."""
    writing_brokers: int = 0
    """The number of brokers that have taken writes between the samples."""

    def backup_cost(self, backup: DescribeBackupResponse, prices: StoragePrices) -> MonthlyCost:
        """Return the cost of the backup's present size, and of the uploads for new restore points."""
        # Each restore point is one object, and every broker with new records adds at least one more.
        points = MONTH_MS / backup.interval_ms
        full_bundles = sum(topic.produced_bytes for topic in self.topics) / BACKUP_BUNDLE_BYTES
        puts = points + max(points * self.writing_brokers, full_bundles)
        return MonthlyCost(
            disk=0,
            store=backup.stored_bytes / GIB * prices.store_gib_month,
            requests=puts * prices.thousand_puts / 1000,
            traffic=0,
        )


class _TrafficCounters(NamedTuple):
    """One broker's counters for one topic."""

    produced_bytes: int = 0
    fetched_bytes: int = 0
    store_reads: int = 0


def cluster_use(
    topology: Topology, first: StorageReport, last: StorageReport, apart_ms: float
) -> Steps[ClusterUse]:
    """Return the use of the topics that the user may describe, from two samples."""
    metadata = yield from fetch_metadata(None, topology)
    names = [topic.name for topic in metadata.topics if topic.name and topic.partitions]
    settings = yield from config_values(TOPIC, names, _SETTINGS, on_refusal=skip_deleted)
    return use_of(metadata, settings, (first, last), apart_ms)


def use_of(
    metadata: MetadataResponse,
    settings: Mapping[str, Mapping[str, str]],
    samples: tuple[StorageReport, StorageReport],
    apart_ms: float,
) -> ClusterUse:
    """Return the use of the topics that have settings."""
    first, last = samples
    racks = {broker.node_id: broker.rack for broker in metadata.brokers if broker.rack}
    sizes = {storage.name: storage for storage in last.topics()}
    counts = _counted(first, last)
    scale = MONTH_MS / apart_ms  # from the time between the samples to a month
    topics, billed = [], last.billed_bytes()
    bundles = _bundles(settings, counts, samples, scale)
    upload_ms = min((response.upload_interval_ms for response in last.answers.values()), default=1)
    for topic in metadata.topics:
        name = topic.name or ""
        if name not in settings or name not in sizes:
            continue
        topic_settings, size, by_node = settings[name], sizes[name], counts[name]
        copies = _copies(topic, racks)
        copied_bytes = sum(
            counters.produced_bytes * copies.get(node, 0) for node, counters in by_node.items()
        )
        topics.append(
            TopicUse(
                name=name,
                partitions=len(topic.partitions),
                is_tiered=size.is_tiered,
                may_be_tiered=_may_be_tiered(name, topic_settings),
                segment_bytes=int(topic_settings["segment.bytes"]),
                segment_ms=int(topic_settings["segment.ms"]),
                disk_bytes=size.disk_bytes,
                led_bytes=size.led_bytes,
                stored_bytes=billed[name],
                produced_bytes=scale * sum(counters.produced_bytes for counters in by_node.values()),
                fetched_bytes=scale * sum(counters.fetched_bytes for counters in by_node.values()),
                copied_bytes=scale * copied_bytes,
                gets=scale * sum(counters.store_reads for counters in by_node.values()),
                is_diskless=is_diskless(topic_settings),
                may_be_diskless=_may_be_diskless(name, topic_settings),
                bundles=bundles[name],
                upload_ms=upload_ms,
            )
        )
    holders = {
        node
        for topic in metadata.topics
        for partition in topic.partitions
        for node in partition.replica_nodes
    }
    absent = sorted(holders - (first.answers.keys() & last.answers.keys()))
    gaps = [f"broker {node} has not answered" for node in absent]
    gaps += (
        f"{storage.name} waits for its list of objects"
        for storage in sizes.values()
        if storage.unlisted_partitions
    )
    writing = {
        node for by_node in counts.values() for node, counters in by_node.items() if counters.produced_bytes
    }
    return ClusterUse(topics, len(set(racks.values())), gaps, len(writing))


def _may_be_tiered(name: str, topic_settings: Mapping[str, str]) -> bool:
    is_followed = topic_settings.get(MIRROR_STATE, "") not in ("", STOPPED)
    return not (
        "compact" in entries(topic_settings["cleanup.policy"]) or is_followed or name in BROKERS_TOPICS
    )


def _may_be_diskless(name: str, topic_settings: Mapping[str, str]) -> bool:
    return _may_be_tiered(name, topic_settings) and topic_settings.get(RECEIPTS) != "on"


def _bundles(
    settings: Mapping[str, Mapping[str, str]],
    counts: Mapping[str, dict[int, _TrafficCounters]],
    samples: tuple[StorageReport, StorageReport],
    scale: float,
) -> Mapping[str, float]:
    """Divide each broker's monthly bundles among the topics, by the bytes produced to each of them on that broker."""
    first, last = samples
    shares = defaultdict[str, float](float)
    for node in first.answers.keys() & last.answers.keys():
        answer = last.answers[node]
        risen = answer.bundle_puts - first.answers[node].bundle_puts
        # A counter that has fallen was reset by a restart.
        measured = scale * (answer.bundle_puts if risen < 0 else risen)
        able = (name for name, topic_settings in settings.items() if _may_be_diskless(name, topic_settings))
        taken = {name: counts[name][node].produced_bytes for name in able if node in counts[name]}
        diskless_bytes = sum(size for name, size in taken.items() if is_diskless(settings[name]))
        all_bytes = sum(taken.values())
        for name, size in taken.items():
            if size and is_diskless(settings[name]):
                shares[name] += measured * size / diskless_bytes
            elif size:
                # The topic is not diskless: estimate its share of one bundle per commit interval.
                shares[name] += MONTH_MS / answer.commit_interval_ms * size / all_bytes
    return shares


def _counted(first: StorageReport, last: StorageReport) -> Mapping[str, dict[int, _TrafficCounters]]:
    """Return how much the counters have risen between two samples, by topic and broker."""
    counts = defaultdict[str, dict[int, _TrafficCounters]](dict)
    for node in first.answers.keys() & last.answers.keys():
        earlier = {topic.topic_id: _counters(topic) for topic in first.answers[node].topics}
        for row in last.answers[node].topics:
            now = _counters(row)
            before = earlier.get(row.topic_id, _TrafficCounters())
            risen = _TrafficCounters(*(new - old for new, old in zip(now, before, strict=True)))
            counts[row.name][node] = now if min(risen) < 0 else risen  # they begin anew with a restart
    return counts


def _counters(row: DescribedStorageTopic) -> _TrafficCounters:
    return _TrafficCounters(row.produced_bytes, row.fetched_bytes, row.store_reads)


def _copies(topic: MetadataResponseTopic, racks: Mapping[int, str]) -> dict[int, float]:
    """Return for each leader how many replicas in other racks its partitions have on average."""
    led, remote_replicas = Counter[int](), Counter[int]()
    for partition in topic.partitions:
        leader_rack = racks.get(partition.leader_id)
        led[partition.leader_id] += 1
        remote_replicas[partition.leader_id] += (
            sum(racks.get(node, leader_rack) != leader_rack for node in partition.replica_nodes)
            if leader_rack
            else 0
        )
    return {node: remote_replicas[node] / count for node, count in led.items()}
