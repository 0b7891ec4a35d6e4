"""Gets consistent points from a Rafka source, and stores the newest one that has been copied completely.

A point has a *cut* of each partition, which is its range of committed offsets, and the groups' offsets. Each
transaction is committed in all cuts or in none, so a failover can truncate the copies to a point
(`metadata/mirrors/points.py`). Before the first point the mirror is *prepared*: compaction here begins to wait for
the stored point. Each round (see `rounds.py`) has these stages, of which it skips those that are not due:

    here:           DescribeMirrors at every leader ──▶ UpdateMirror, if a point has been copied
    at the source:  ApiVersions ──▶ CutLogs ──▶ Metadata, for the topics that the mirror may see

A point that is not copied yet is a candidate, and exists only in this broker's memory. A failure here holds nothing
up, and is no problem of the mirror: it only means that the stored point gets older.

`ask` sends requests, and then calls the next stage with the receiver, the request and the response of each. `finish`
ends the round; with `has_more`, the next round begins sooner.
"""

from typing import Final

from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.cut_logs_request import CutLogsRequest
from rafka.core.api.cut_logs_response import CutGroupOffset, CutLogsResponse, CutPartition, CutShareStart
from rafka.core.api.describe_mirrors_request import DescribeMirrorsRequest
from rafka.core.api.describe_mirrors_response import DescribedMirrorPartition, DescribeMirrorsResponse
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.api.update_mirror_request import (
    PointOffset,
    PointPartition,
    PointShareStart,
    UpdateMirrorRequest,
)
from rafka.core.api.update_mirror_response import UpdateMirrorResponse
from rafka.core.config.remote.tiering import is_tiered
from rafka.core.config.topic import MIRRORING
from rafka.core.errors import ErrorCode, code_of
from rafka.core.metadata.capabilities import MIRROR_RECOVERY, is_available
from rafka.core.metadata.features import (
    PREVIOUS_RELEASE,
    release_of,
    release_text,
    supported_in,
    versions_request,
)
from rafka.core.metadata.image import NO_LEADER, TopicImage
from rafka.core.metadata.mirrors.model import POINTS_SINCE, source_id, topics_of
from rafka.core.metadata.mirrors.points import PointAction, PointRange
from rafka.core.metadata.topics.names import CONSISTENT_POINTS_ID
from rafka.core.node.context import NodeContext
from rafka.core.node.free_space import NEARLY_FULL
from rafka.core.node.mirrors.rounds import Rounds, StageOutcomes
from rafka.core.node.mirrors.source import SourceCluster, all_topics
from rafka.core.node.mirrors.topic_rounds import TopicRounds
from rafka.core.shape import value
from rafka.core.tenant.names import prefix_of
from rafka.core.time_units import MS
from rafka.core.types import Now, TopicIdPartition, Uuid

_DENIALS: Final = (ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
_NO_PERMISSION: Final = (
    "at the source, the mirror's user needs Describe on the cluster, "
    f"and Write on the transactional id {CONSISTENT_POINTS_ID}"
)
CANDIDATES_MAX: Final = 8
REST_MS: Final = 60_000
"""The pause after a refusal that only an operator can remedy, and after giving a point up."""
RECUT_MS: Final = 5_000
"""The longest wait for a new cut once the newest can no longer be copied, however long the mirror's interval is."""
FAILING_MS_MAX: Final = 3_600_000
"""Compaction waits for the stored point, so it is given up if a reachable source gives no new one for this long."""
BLOCKING_MS_MAX: Final = 10_000
"""The same while a disk is full and copies are tiered. Their uploads wait for a new point, which waits for space."""


@value
class _Candidate:
    """A consistent point of the source. Its topic ids are the source's, unless a field says otherwise."""

    time_ms: int
    cuts: dict[TopicIdPartition, CutPartition]
    offsets: list[CutGroupOffset]
    share_starts: list[CutShareStart] | None
    """None if the source runs a release that does not report them."""
    topics: list[MetadataResponseTopic]
    """The topics of the point that the mirror may see."""
    stable_before: dict[TopicIdPartition, int]
    """By this cluster's topic id: the last stable offset that each copy had before the source was cut."""


class PointRounds(Rounds):
    """The periodic work for consistent points, on the one broker that follows the source's metadata."""

    def __init__(self, node: NodeContext, source: SourceCluster, topic_rounds: TopicRounds) -> None:
        super().__init__(node, source, "points")
        self.obstacle = ""
        """Why the last attempt gave no newer point; empty if it gave one."""
        self._topic_rounds = topic_rounds
        self._candidates: list[_Candidate] = []
        """The oldest first."""
        self._progress: dict[TopicIdPartition, DescribedMirrorPartition] = {}
        """What the leaders here have reported in this round."""
        self._cut_at = 0
        """The monotonic time in nanoseconds at which the next cut is due."""
        self._was_prepared = False
        """Whether compaction was already waiting for points when this round began."""
        self._failing_since: int | None = None
        """The monotonic time in nanoseconds since which the source has been reachable without a new point."""
        self._cut = CutLogsResponse()
        self._cut_ms = 0
        """The time at which `_cut` was asked for."""

    def first_stage(self, now: Now) -> None:
        """Ask the leaders here how far they have copied, if that may lead to a new point."""
        image, mirror = self.node.image, self.source.mirror
        if not is_available(MIRROR_RECOVERY, image):
            self._stop("a node of this cluster runs Apache Kafka", now)
        elif not self._candidates and now.mono < self._cut_at:
            self.finish(now)
        elif not mirror.source_cluster_id or not self._followed():
            self.finish(now, has_more=not self._topic_rounds.is_complete and not self.source.problem)
        else:
            leaders = {partition.leader for topic in self._followed() for partition in topic.partitions}
            request = DescribeMirrorsRequest(name=mirror.name)
            self.ask([(leader, request) for leader in sorted(leaders - {NO_LEADER})], self._store, now)

    def _followed(self) -> list[TopicImage]:
        return topics_of(self.node.image, self.source.mirror.name, MIRRORING)

    def _stop(self, obstacle: str, now: Now, *, rest_ms: int = 0) -> None:
        self.obstacle = obstacle
        self._cut_at = max(self._cut_at, now.mono + rest_ms * MS)
        self.finish(now)

    def _update(self, action: PointAction, time_ms: int) -> UpdateMirrorRequest:
        mirror = self.source.mirror
        return UpdateMirrorRequest(
            name=mirror.name,
            revision=mirror.revision,
            source_cluster_id=mirror.source_cluster_id,
            point_action=action,
            point_ms=time_ms,
        )

    # ---- storing a candidate -------------------------------------------------------------------------

    def _store(self, outcomes: StageOutcomes, now: Now) -> None:
        """Store the newest candidate that has been copied."""
        self._progress = {
            (topic.topic_id, index): partition
            for _, _, response in outcomes
            if isinstance(response, DescribeMirrorsResponse)
            for topic in response.topics
            for index, partition in enumerate(topic.partitions)
            if partition.end_offset >= 0
        }
        self._was_prepared = POINTS_SINCE in self.source.mirror.given
        if not self._was_prepared:
            self._candidates = []
        for position, candidate in reversed(list(enumerate(self._candidates))):
            self.obstacle = self._why_not_copied(candidate)
            if not self.obstacle:
                del self._candidates[: position + 1]
                self.ask([(self.node.image.node_id, self._storing(candidate))], self._ask_versions, now)
                self._failing_since = None
                return
        recut_at = now.mono + RECUT_MS * MS
        if recut_at < self._cut_at and self._candidates and self._is_outdated(self._candidates[-1]):
            self._candidates.pop()
            self._cut_at = recut_at
        # No candidate has been copied. Only the time in which the source is reachable counts towards giving up.
        if self.source.problem or self._failing_since is None:
            self._failing_since = now.mono
        patience_ms = BLOCKING_MS_MAX if self._may_block_uploads() else FAILING_MS_MAX
        if self._was_prepared and now.mono - self._failing_since > patience_ms * MS:
            self._failing_since = None
            self._cut_at = now.mono + REST_MS * MS
            self.ask(
                [(self.node.image.node_id, self._update(PointAction.GIVE_UP, 0))], self._ask_versions, now
            )
        else:
            self._ask_versions([], now)

    def _may_block_uploads(self) -> bool:
        is_full = any(progress.problem == NEARLY_FULL for progress in self._progress.values())
        return is_full and any(
            is_tiered(self.node.image.own_config(topic.name)) for topic in self._followed()
        )

    def _why_not_copied(self, candidate: _Candidate) -> str:
        """Return why the topics here cannot be truncated to a candidate; empty if they can."""
        image = self.node.image
        copies = {source_id(image, topic.name): topic for topic in self._followed()}
        for topic in candidate.topics:
            name, copy = topic.name or "", copies.get(topic.topic_id)
            if copy is None and self._topic_rounds.leaves_out(name, topic):
                continue
            for index in range(len(topic.partitions)):
                if (cut := candidate.cuts.get((topic.topic_id, index))) is None:
                    continue
                progress = None if copy is None else self._progress.get((copy.topic_id, index))
                if why := _why_not_at(cut, progress):
                    return f"{name}-{index} {why}"
        return ""

    def _is_outdated(self, candidate: _Candidate) -> bool:
        """Whether a candidate can never be stored: a copy has skipped its records, or follows a later source leader."""
        for topic in self._followed():
            topic_id = source_id(self.node.image, topic.name)
            for partition in topic.partitions:
                cut = candidate.cuts.get((topic_id, partition.index))
                progress = self._progress.get((topic.topic_id, partition.index))
                if cut is None or progress is None:
                    continue
                if cut.end_offset < progress.least_point_end or cut.leader_epoch < progress.confirmed_epoch:
                    return True
        return False

    def _storing(self, candidate: _Candidate) -> UpdateMirrorRequest:
        """Return the request that stores a candidate, with this cluster's topic ids."""
        image = self.node.image
        request = self._update(PointAction.STORE, candidate.time_ms)
        local_ids: dict[TopicIdPartition, Uuid] = {}
        for topic in self._followed():
            for partition in topic.partitions:
                source_key = source_id(image, topic.name), partition.index
                stable = candidate.stable_before.get((topic.topic_id, partition.index))
                if (cut := candidate.cuts.get(source_key)) is not None:
                    # No transaction that is open at the cut can begin before this offset.
                    stable_offset = min(stable or 0, cut.end_offset)
                    offsets = PointRange(start=cut.start_offset, stable=stable_offset, end=cut.end_offset)
                    local_ids[source_key] = topic.topic_id
                elif stable is not None:
                    # The copy is older than the point, so the source has deleted the topic. -1 keeps the whole copy.
                    offsets = PointRange(start=0, stable=0, end=-1)
                else:
                    continue
                request.point_partitions.append(
                    PointPartition(
                        topic_id=topic.topic_id, partition_index=partition.index, numbers=list(offsets)
                    )
                )
        request.point_offsets = [
            PointOffset(
                group_id=offset.group_id,
                topic_id=local_ids[offset.topic_id, offset.partition_index],
                partition_index=offset.partition_index,
                offset=offset.offset,
                leader_epoch=offset.leader_epoch,
                metadata=offset.metadata,
            )
            for offset in candidate.offsets
            if (offset.topic_id, offset.partition_index) in local_ids and self._is_mirrored(offset.group_id)
        ]
        if candidate.share_starts is not None:
            request.point_share_starts = [
                PointShareStart(
                    group_id=start.group_id,
                    topic_id=local_ids[start.topic_id, start.partition_index],
                    partition_index=start.partition_index,
                    offset=start.offset,
                )
                for start in candidate.share_starts
                if (start.topic_id, start.partition_index) in local_ids and self._is_mirrored(start.group_id)
            ]
        return request

    def _is_mirrored(self, group_id: str) -> bool:
        """Whether the mirror selects a group. A tenant's groups are never mirrored."""
        return self.source.mirror.groups.selects(group_id) and not prefix_of(group_id)

    # ---- getting a candidate -------------------------------------------------------------------------

    def _ask_versions(self, outcomes: StageOutcomes, now: Now) -> None:
        """Take the controller's answer. If a cut is due, ask whether the source would understand the request."""
        for _, _, response in outcomes:
            if isinstance(response, UpdateMirrorResponse) and response.error_message:
                self.obstacle = response.error_message
        if now.mono < self._cut_at:
            self.finish(now)
        elif self.source.problem:
            self._stop(self.source.problem, now)
        else:
            self._cut_at = now.mono + self.source.mirror.point_interval_ms * MS
            self.ask([(self.source.address, versions_request())], self._ask_cut, now)

    def _ask_cut(self, outcomes: StageOutcomes, now: Now) -> None:
        address, _, response = outcomes[0]
        if not isinstance(response, ApiVersionsResponse):
            self._stop(f"the source cannot be reached: {response}", now)
        elif release_of(supported_in(response)) < PREVIOUS_RELEASE:
            self._stop(
                f"the source is not Rafka {release_text(PREVIOUS_RELEASE)} or later", now, rest_ms=REST_MS
            )
        else:
            self._cut_ms = now.wall
            self.ask([(address, CutLogsRequest())], self._ask_topics, now)

    def _ask_topics(self, outcomes: StageOutcomes, now: Now) -> None:
        """Take the cut. The broker that made it knows all its topics, so ask that broker for their names."""
        address, _, response = outcomes[0]
        if not isinstance(response, CutLogsResponse):
            self._stop(f"the source cannot be reached: {response}", now)
        elif response.error_code in _DENIALS:
            self._stop(_NO_PERMISSION, now, rest_ms=REST_MS)
        elif response.error_code:
            self._stop(f"at the source, {response.error_message or code_of(response.error_code).name}", now)
        else:
            self._cut = response
            self.ask([(address, all_topics())], self._add_candidate, now)

    def _add_candidate(self, outcomes: StageOutcomes, now: Now) -> None:
        """Make the cut a candidate. If the mirror is not prepared yet, prepare it instead, and cut again at once."""
        _, _, metadata = outcomes[0]
        mirror = self.source.mirror
        if not isinstance(metadata, MetadataResponse) or metadata.cluster_id != mirror.source_cluster_id:
            self._stop("the source does not show its topics", now)
            return
        topics = [topic for topic in metadata.topics if topic.name and topic.partitions]
        visible = {topic.topic_id for topic in topics}
        cuts = {
            (cut.topic_id, cut.partition_index): cut
            for cut in self._cut.partitions
            if cut.topic_id in visible
        }
        followed = {source_id(self.node.image, topic.name) for topic in self._followed()}
        if any(cut.is_mirrored and cut.topic_id in followed for cut in cuts.values()):
            self._stop("the source itself mirrors these topics from another cluster", now, rest_ms=REST_MS)
        elif not self._was_prepared:
            self._cut_at = 0
            self.ask(
                [(self.node.image.node_id, self._update(PointAction.PREPARE, now.wall))], self._hurry, now
            )
        else:
            stable = {key: progress.stable_offset for key, progress in self._progress.items()}
            if len(self._candidates) == CANDIDATES_MAX:
                del self._candidates[1]  # a mirror that lags far behind must still reach the oldest one
            self._candidates.append(
                _Candidate(self._cut_ms, cuts, self._cut.offsets, self._cut.share_starts, topics, stable)
            )
            self._hurry([], now)

    def _hurry(self, _outcomes: StageOutcomes, now: Now) -> None:
        self.finish(now, has_more=True)


def _why_not_at(cut: CutPartition, progress: DescribedMirrorPartition | None) -> str:
    """Return why a copy cannot be truncated to the source's state at a cut; empty if it can."""
    if cut.is_mirrored:
        return "is itself mirrored at the source"
    if progress is None:
        return "has no leader here yet"
    if progress.confirmed_epoch != cut.leader_epoch:
        # A cut from another leader epoch may belong to a history that the source has lost.
        return "has not been compared with its leader at the source"
    if progress.end_offset < cut.end_offset:
        return "lags behind"
    if cut.end_offset < progress.least_point_end:
        return "was compacted or trimmed at the source before it was copied"
    return ""
