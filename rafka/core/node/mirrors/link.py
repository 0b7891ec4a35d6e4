"""All the work that one broker does for one mirror, which copies topics from another cluster, the source.

Each broker copies the mirrored partitions that it leads, each with a `PartitionCopier`. During a failover or a
rewind, a `Handover` takes the copier's place. One chosen broker also follows the source's topics, group offsets and
erasures, in periodic `Rounds`. A fact is a finding about a partition that the controller has stored in the
metadata. The package's docstring shows how the parts fit together.

A rewind truncates a partition to the history that it shares with the source. A consistent point is a set of the
source's offsets at which each transaction is committed in all its partitions or in none.
"""

from typing import Final
from zlib import crc32

from rafka.core.config.log import POINT_HOLD
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.setting import INT64_MAX
from rafka.core.config.topic import MIRROR_STATE, MIRRORING, STOPPING
from rafka.core.machine import Address
from rafka.core.metadata.image import TopicImage
from rafka.core.metadata.mirrors.model import (
    NOTICES,
    POINT_TIME,
    Mirror,
    MirrorFact,
    fact,
    source_id,
    topics_of,
)
from rafka.core.metadata.mirrors.points import awaits_points, point_range
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.copier import BACKOFF_NS, PartitionCopier
from rafka.core.node.mirrors.copy_facts import CopyFacts
from rafka.core.node.mirrors.copy_lag import CopyLag
from rafka.core.node.mirrors.deletion_rounds import DeletionRounds
from rafka.core.node.mirrors.entity_rounds import EntityRounds
from rafka.core.node.mirrors.erasure_rounds import ErasureRounds
from rafka.core.node.mirrors.fetcher import SourceFetcher
from rafka.core.node.mirrors.group_rounds import GroupRounds
from rafka.core.node.mirrors.handover import Handover
from rafka.core.node.mirrors.history_guard import HistoryGuard
from rafka.core.node.mirrors.point_rounds import PointRounds
from rafka.core.node.mirrors.reports import FactReporter
from rafka.core.node.mirrors.rounds import Rounds
from rafka.core.node.mirrors.share_rounds import ShareGroupRounds
from rafka.core.node.mirrors.source import IF_RESTORED, SourceCluster
from rafka.core.node.mirrors.source_partition import SourcePartition
from rafka.core.node.mirrors.topic_rounds import TopicRounds
from rafka.core.replication.partition import NO_NODE, Partition
from rafka.core.scheduler import Account
from rafka.core.time_units import SECOND
from rafka.core.types import MonoNs, Now, TopicIdPartition
from rafka.core.work_costs import APPENDED_BATCH_NS

BATCHES_A_STEP: Final = 400
"""The most batches that a link appends in one step, so that other work is not delayed."""
FETCHES_A_SECOND: Final = 8
"""With a bandwidth limit, one fetch may take at most one second's bytes divided by this number."""
_LACKS_KEY: Final = (
    f"it is encrypted only at the source: set its {ENCRYPTION_KEY} here, "
    f"or add {ENCRYPTION_KEY} to the mirror's topic.properties.exclude to copy it unencrypted"
)


class MirrorLink:
    """One broker's connection to one mirror's source, with the copiers, fetchers and handovers that use it."""

    def __init__(self, node: NodeContext, mirror: Mirror) -> None:
        self.node = node
        self.source = SourceCluster(node.out, mirror, node.control.controller.cluster_id, self._assign)
        self.copiers: dict[Partition, PartitionCopier] = {}
        self.rounds: tuple[Rounds, ...] = ()
        """The periodic copying of metadata. Empty unless this is the chosen broker."""
        self.point_rounds: PointRounds | None = None
        """It is kept apart from `rounds`, because a promotion need not wait for a consistent point."""
        self.fetched_bytes = 0
        """The record bytes that this link has fetched so far."""
        self._reporter = FactReporter(node, mirror.name)
        self._handovers: dict[Partition, Handover] = {}
        self._rewinds: dict[TopicIdPartition, int] = {}
        """The offset of each partition's last rewind under this leader."""
        self._begun: set[TopicIdPartition] | None = None
        """The partitions that an earlier copier may have followed, on any broker; None before the first image.

        For these, records that the source has deleted before they were copied are a loss that must be reported.
        """
        self._fetchers: dict[Address, SourceFetcher] = {}
        self._busy: dict[PartitionCopier, None] = {}
        """The copiers that have work besides fetching."""
        self._is_lost = False
        """Whether the source's leader of some partition is unknown."""
        self._bytes_per_second = 0
        """This broker's share of the mirror's bandwidth limit; 0 without a limit."""
        self._spent_until = 0
        """The monotonic time in nanoseconds until which the bytes fetched so far use up the bandwidth limit."""

    def end(self) -> None:
        """Stop all work."""
        self._end_rounds()
        self.copiers, self._handovers = {}, {}
        self._distribute({})

    def leave(self, partition: Partition) -> None:
        """Forget a partition whose leader has changed."""
        self._handovers.pop(partition, None)
        if (copier := self.copiers.pop(partition, None)) is not None:
            if self._begun is not None and not copier.is_new:
                self._begun.add((partition.topic_id, partition.index))
            for fetcher in self._fetchers.values():
                fetcher.copiers.pop((copier.source.topic_id, partition.index), None)

    def _end_rounds(self) -> None:
        for rounds in self.rounds:
            rounds.end()
        self.rounds = ()
        if self.point_rounds is not None:
            self.point_rounds.end()
            self.point_rounds = None

    def count_problems(self) -> int:
        """Count what keeps this broker from copying, and the reports of missed records in the partitions it leads."""
        image, mirror = self.node.image, self.source.mirror
        kinds = MirrorFact.DIVERGED, *NOTICES
        reported = sum(
            any(fact(image, topic.name, partition.index, kind) for kind in kinds)
            for topic in topics_of(image, mirror.name, MIRRORING)
            for partition in topic.partitions
            if partition.leader == image.node_id
        )
        failing = (
            sum(bool(copier.problem) for copier in self.copiers.values()) if mirror.state == MIRRORING else 0
        )
        return reported + failing + sum(len(rounds.problems) for rounds in self.rounds)

    # ---- this cluster's metadata ---------------------------------------------------------------------

    def follow(self, mirror: Mirror, now: Now) -> None:
        """Start and stop copiers, handovers and rounds to match the metadata image and the partitions led here."""
        node, image = self.node, self.node.image
        is_syncing = mirror.state == MIRRORING and self._is_chosen(mirror)
        if mirror.revision != self.source.mirror.revision or not is_syncing:
            self._end_rounds()
        self.source.mirror = mirror
        if is_syncing and not self.rounds:
            self._begin_rounds(mirror)
        topics = topics_of(image, mirror.name, MIRRORING, STOPPING)
        self._update_begun(topics)
        # `_lead` puts back the copiers and handovers that are still needed.
        copiers = self.copiers
        handovers = self._handovers
        self.copiers = {}
        self._handovers = {}
        for topic in topics:
            for partition in (node.partitions.by_id(topic.topic_id) or {}).values():
                self._hold_compaction(partition)
                if partition.following is None and not node.is_opening(partition):
                    arguments = topic, partition, copiers.get(partition), handovers.get(partition), now
                    node.supervisor.call("mirrors", partition, self._lead, *arguments)
        leaders = {partition_image.leader for topic in topics for partition_image in topic.partitions}
        leaders.discard(NO_NODE)
        # The limit is divided evenly among the leaders, rounding up.
        self._set_limit(-(-mirror.bytes_per_second // max(len(leaders), 1)), now)
        self._assign(now)

    def _set_limit(self, bytes_per_second: int, now: Now) -> None:
        """Change this broker's bandwidth limit. What was fetched beyond the old one is paid off at the new rate."""
        if self._spent_until > now.mono:
            owed = (self._spent_until - now.mono) * self._bytes_per_second
            self._spent_until = now.mono + (owed // bytes_per_second if bytes_per_second else 0)
        self._bytes_per_second = bytes_per_second

    def _begin_rounds(self, mirror: Mirror) -> None:
        node = self.node
        topics = TopicRounds(node, self.source)
        groups = GroupRounds(node, self.source)
        erasures = ErasureRounds(node, self.source)
        share_groups = ShareGroupRounds(node, self.source, groups)
        self.rounds = (
            topics,
            groups,
            erasures,
            share_groups,
            DeletionRounds(node, self.source, groups, share_groups),
        )
        if mirror.copies_group_settings or mirror.copies_users or mirror.copies_quotas:
            self.rounds += (EntityRounds(node, self.source),)
        if mirror.point_interval_ms and not mirror.prefix:
            self.point_rounds = PointRounds(node, self.source, topics)

    def _update_begun(self, topics: list[TopicImage]) -> None:
        """Note which partitions may have been copied before. In a link's first image, any of them may have been."""
        begun: set[TopicIdPartition] = set()
        for topic in topics:
            for partition in topic.partitions:
                key = topic.topic_id, partition.index
                was_begun = self._begun is None or key in self._begun
                is_led_elsewhere = partition.leader not in (self.node.image.node_id, NO_NODE)
                if was_begun or is_led_elsewhere:
                    begun.add(key)
        self._begun = begun

    def _hold_compaction(self, partition: Partition) -> None:
        """Keep a replica's compaction below the consistent point, if the mirror makes such points.

        A failover aborts the transactions that are open at the point, so their records must not replace others either.
        """
        # `point.stable` is the partition's last stable offset at the point.
        point = point_range(self.node.image, partition.topic, partition.index)
        is_held = awaits_points(self.node.image, partition.topic) and point.end >= 0
        partition.log.move_hold(
            POINT_HOLD, keep_from=INT64_MAX, compact_to=point.stable if is_held else INT64_MAX
        )

    def _hold_uploads(self, copier: PartitionCopier) -> None:
        """Tell the copier of a tiered partition which point its uploads must stay below."""
        image, partition = self.node.image, copier.partition
        point = point_range(image, partition.topic, partition.index)
        is_in_point = bool(fact(image, partition.topic, partition.index, MirrorFact.POINT))
        copier.floor.awaits_points = awaits_points(image, partition.topic) and point.end >= 0
        copier.floor.stored_stable = point.stable if is_in_point else None
        if is_in_point:
            copier.allow_uploads()

    def _is_chosen(self, mirror: Mirror) -> bool:
        """Whether this broker follows the source's metadata: the active broker with the highest hash does.

        For a moment two brokers may both be chosen, which is harmless.
        """
        image = self.node.image
        active = [broker.node_id for broker in image.brokers.values() if broker.is_active]
        return image.node_id == max(
            active, key=lambda node_id: crc32(f"{node_id} {mirror.name}".encode()), default=None
        )

    def _lead(
        self,
        topic: TopicImage,
        partition: Partition,
        copier: PartitionCopier | None,
        handover: Handover | None,
        now: Now,
    ) -> None:
        """Give a partition the handover or the copier that its state needs. An existing one is kept if it still
        applies.
        """
        image, name, index = self.node.image, topic.name, partition.index
        assert self._begun is not None
        is_stopping = image.own_config(name)[MIRROR_STATE] == STOPPING
        # The failover of this partition is complete: the offset at which the copied records end is recorded.
        if is_stopping and fact(image, name, index, MirrorFact.CUT):
            return
        if rewind := fact(image, name, index, MirrorFact.REWIND):
            self._rewinds[topic.topic_id, index] = rewind[0]
            self._begun.discard((topic.topic_id, index))
        if is_stopping or rewind:
            if handover is None or handover.leader_epoch != partition.leader_epoch:
                handover = Handover(self.node, partition, self._reporter, partition.leader_epoch)
            self._handovers[partition] = handover
        elif not fact(image, name, index, MirrorFact.DIVERGED):
            rewound_to = self._rewinds.get((topic.topic_id, index))
            self.copiers[partition] = copier = copier or PartitionCopier(
                self.node,
                partition,
                SourcePartition(source_id(image, name)),
                HistoryGuard(rewound_to),
                CopyFacts(self.node, partition, self._reporter),
                CopyLag.of_new_leader(partition.log, int(self.source.mirror.given.get(POINT_TIME, -1)), now),
                self._wake,
                is_new=(topic.topic_id, index) not in self._begun,
            )
            if partition.log.config.tiering is not None:
                self._hold_uploads(copier)
            copier.recopy_end = next(iter(fact(image, name, index, MirrorFact.RECOPY)), None)
            if copier.has_work:  # a new point may let it trim the log
                self._wake(copier)

    # ---- the source's metadata -----------------------------------------------------------------------

    def _assign(self, now: Now) -> None:
        """Give each partition to the fetcher of its leader at the source."""
        source = self.source
        by_leader: dict[Address, list[PartitionCopier]] = {}
        self._is_lost = False
        for copier in self.copiers.values() if source.mirror.state == MIRRORING else ():
            leader = self._leader_of(copier)
            if isinstance(leader, str):
                copier.problem, self._is_lost = leader, True
            else:
                by_leader.setdefault(leader, []).append(copier)
        self._distribute(by_leader)
        self._pump_soon(now)

    def _leader_of(self, copier: PartitionCopier) -> Address | str:
        """Return the address of the partition's leader at the source, or a message that says why there is none."""
        source, index = self.source, copier.partition.index
        topic = source.by_id.get(copier.source.topic_id)
        if not source.cluster_id:
            return source.problem
        if topic is None:
            return source.absence_of(
                copier.partition.topic.removeprefix(source.mirror.prefix), copier.source.topic_id
            )
        is_plain = not self.node.image.own_config(copier.partition.topic).get(ENCRYPTION_KEY)
        if topic.is_encrypted and is_plain and not source.mirror.excludes(ENCRYPTION_KEY):
            return _LACKS_KEY
        if index >= len(topic.partitions):
            return f"the source has no such partition{IF_RESTORED}"
        remote = topic.partitions[index]
        remembered = copier.source
        if remote.leader_epoch >= remembered.leader_epoch:  # a broker may report a former leader (KIP-320)
            remembered.leader_id, remembered.leader_epoch = remote.leader_id, remote.leader_epoch
        if remembered.leader_epoch < copier.partition.log.epochs.latest:
            return f"the source's leader epoch {remembered.leader_epoch} is older than the copied records{IF_RESTORED}"
        if remote.leader_epoch < remembered.leader_epoch and remembered.leader_id == NO_NODE:
            return f"the source's leader epoch is {remote.leader_epoch}, and was {remembered.leader_epoch}{IF_RESTORED}"
        return source.brokers.get(remembered.leader_id, "it has no leader at the source")

    def _distribute(self, by_leader: dict[Address, list[PartitionCopier]]) -> None:
        """Give each fetcher the copiers whose partitions its broker leads. Existing ones keep their order."""
        for address in by_leader:
            if address not in self._fetchers:
                self._fetchers[address] = SourceFetcher(self.source, address, self._fetched)
        for address, fetcher in self._fetchers.items():
            assigned = {
                (copier.source.topic_id, copier.partition.index): copier
                for copier in by_leader.get(address, ())
            }
            for key in assigned.keys() - fetcher.copiers.keys():
                assigned[key].history.interrupted()
            kept = {key: copier for key, copier in fetcher.copiers.items() if key in assigned}
            fetcher.copiers = kept | assigned

    # ---- copying -------------------------------------------------------------------------------------

    def _wake(self, copier: PartitionCopier) -> None:
        self._busy[copier] = None
        self.node.out.alarms.set(self._pump, MonoNs(0))

    def _pump_soon(self, _now: Now) -> None:
        self.node.out.alarms.set(self._pump, MonoNs(0))

    def _fetched(self, size_bytes: int, now: Now) -> None:
        """Charge a response to the bandwidth limit. Unused time counts for at most one fetch's worth of bytes."""
        self.fetched_bytes += size_bytes
        if self._bytes_per_second:
            began = max(self._spent_until, now.mono - SECOND // FETCHES_A_SECOND)
            self._spent_until = began + size_bytes * SECOND // self._bytes_per_second
        self._pump_soon(now)

    @property
    def _account(self) -> Account:
        scheduler = self.node.out.scheduler
        return scheduler.task("mirrors", scheduler.replication)

    def _pump(self, now: Now) -> None:
        """Have the node's scheduler run `_copy`, in the share of the thread that replication gets."""
        self._account.submit(self._copy, now)

    def _copy(self, now: Now) -> None:
        """Append one step's share of what has been fetched, and fetch more. Whatever must wait is tried again later."""
        node = self.node
        for partition, handover in list(self._handovers.items()):
            if handover.is_due:
                node.supervisor.call("mirrors", partition, handover.step, now)
        batches_left = BATCHES_A_STEP
        for copier in list(self._busy):
            if batches_left <= 0:
                break
            del self._busy[copier]
            if self.copiers.get(copier.partition) is copier:
                remaining = node.supervisor.call("mirrors", copier.partition, copier.step, batches_left, now)
                batches_left = batches_left if remaining is None else remaining
                if copier.has_work:
                    self._busy[copier] = None
        retry_at = now.mono + BACKOFF_NS
        if self._is_lost:
            self.source.refresh(now)
        if self.source.mirror.state == MIRRORING and (self.copiers or self.rounds):
            # Ask the source's brokers for metadata in rotation, since one of them may have stale metadata.
            self.source.take_turns(now)
        if self._bytes_per_second and now.mono < self._spent_until:
            retry_at = min(retry_at, self._spent_until)
        else:
            self._fetch(now)
        self._account.spend((BATCHES_A_STEP - batches_left) * APPENDED_BATCH_NS)
        if self.copiers or self._handovers:
            node.out.alarms.set(self._pump, MonoNs(0 if batches_left <= 0 else retry_at))

    def _fetch(self, now: Now) -> None:
        bytes_max = self.source.mirror.fetch_bytes_max
        if self._bytes_per_second:
            bytes_max = max(1, min(bytes_max, self._bytes_per_second // FETCHES_A_SECOND))
        for fetcher in self._fetchers.values():
            fetcher.fetch(bytes_max, now)
