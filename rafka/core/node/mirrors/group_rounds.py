"""Copies the offsets that groups have committed at a mirror's source, with their leader epochs and metadata.

Each round (see `rounds.py`) has these stages. "Here" is the target cluster.

    at the source:  ListGroups ──▶ OffsetFetch ──▶ DescribeConfigs, if offsets may come back
    here:           ListOffsets, ListGroups and OffsetFetch ──▶ OffsetCommit

The rules:

- An offset is never copied beyond the high watermark here.
- An offset that a mirror has committed here is stored as "placed", and follows the source forwards and backwards. Any
  other offset may be the progress of a consumer here, so it is never moved back. `deletion_rounds.py` removes the
  placed offsets that the source no longer has.
- A group that has members here keeps all its offsets, because its coordinator refuses the commit. The coordinator
  also refuses a commit if the offset has changed since this round read it.
- A mirror with a topic prefix leaves a group alone once consumers have joined it here. Each region may run its own
  group of that name, and copied offsets would make the consumers skip records.
- An offset that does not change at the source is still compared every FULL_EVERY rounds, because a late commit or a
  deletion may have changed it here.
- A consumer waits until its partition has reached the leader epoch of its committed offset. An epoch that this
  cluster has not reached is therefore left out, and added later.

With a prefix, offsets also come back from the source's copies of this cluster's topics, so that a group can move
between active regions. This applies only to groups that have had members at the source, because the offsets of the
other groups came from here.

If a partition of the source's `__consumer_offsets` has no leader, ListGroups silently omits its groups. The round
reads that topic's metadata to notice this.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListedGroup, ListGroupsResponse
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.offset_commit_response import OffsetCommitResponse
from rafka.core.api.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestGroup
from rafka.core.api.offset_fetch_response import (
    OffsetFetchResponse,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.topic import MIRROR_SOURCE, MIRROR_STATE, MIRRORING
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.mirrors.model import GROUPS_UNSURE, is_halted, source_id, topics_of
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.rounds import FULL_EVERY, Receiver, Rounds, StageOutcomes
from rafka.core.node.mirrors.source import SourceCluster
from rafka.core.tenant.names import prefix_of
from rafka.core.types import CONTINUITY_SUFFIX, Now, Uuid

RENEW_NS: Final = 600_000_000_000
"""Unchanged offsets are committed again this often, so that they do not expire here."""
GROUPS_A_REQUEST: Final = 200
COMMITS_A_ROUND: Final = 500
LATEST: Final = -1
WITHOUT_MEMBERS: Final = ("", "Empty", "Dead")
_HAS_MEMBERS: Final = (
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.REBALANCE_IN_PROGRESS,
)

CopiedOffsetKey = tuple[str, Uuid, int]
"""The key of a committed offset: group id, this cluster's topic id, and partition index."""
_Commit = tuple[int, int, str]
"""Offset, leader epoch and metadata."""
_NO_OFFSET: Final = OffsetFetchResponsePartitions(committed_offset=-1)


class GroupRounds(Rounds):
    """The periodic copying of group offsets, on the one broker that follows the source's metadata."""

    def __init__(self, node: NodeContext, source: SourceCluster) -> None:
        super().__init__(node, source, "groups")
        self.share_groups: list[tuple[Receiver, str]] | None = None
        """The source's selected share groups with their coordinators, for `share_rounds.py`; None until all are known.

        A mirror with a prefix selects none, because it cannot tell whether a share group has ever run in this region.
        """
        self._copied: dict[CopiedOffsetKey, _Commit] = {}
        """The source's commits that need no more copying."""
        self._renew_at = 0
        self._wanted: dict[CopiedOffsetKey, _Commit] = {}
        """The source's commits that this round compares with the offsets here."""
        self.listed: set[CopiedOffsetKey] = set()
        """The keys of all commits that the source had in the last round."""
        self._joined: set[str] = set()
        """The groups that have had members at the source, if the mirror has a prefix. Only they have a protocol
        type.
        """
        self._fetched: list[tuple[str, OffsetFetchResponseTopics]] = []
        """The offsets that this round has read from the source, as pairs of a group id and a topic."""
        self._returned: set[Uuid] = set()
        """The ids of this cluster's own topics whose copies at the source are read by the source's groups."""
        self._has_more = False
        self._count = 0
        """The number of rounds so far."""
        self._is_unsure = False
        """Whether groups may be missing unnoticed, because the mirror may not describe the source's offsets topic."""

    def first_stage(self, now: Now) -> None:
        """Ask each broker of the source for its groups."""
        source = self.source
        if now.mono >= self._renew_at:
            self._copied = {}
            self._renew_at = now.mono + RENEW_NS
        if source.problem or not source.brokers:
            self.finish(now, has_more=True)
            return
        brokers = source.brokers.values() if source.mirror.groups.include else ()
        requests: list[tuple[Receiver, Message]] = [(broker, ListGroupsRequest()) for broker in brokers]
        self._count += 1
        self._is_unsure = False
        if brokers and CONSUMER_OFFSETS in source.topics:
            self._check_coordinators(source.topics[CONSUMER_OFFSETS])
        elif brokers:  # only an answer by name tells a hidden topic from a missing one
            named = [MetadataRequestTopic(name=CONSUMER_OFFSETS)]
            requests.append((requests[0][0], MetadataRequest(topics=named, allow_auto_topic_creation=False)))
        self.ask(requests, self._fetch, now)

    def _check_coordinators(self, offsets: MetadataResponseTopic) -> None:
        """Fail the round if a partition of the source's `__consumer_offsets` has no leader, and so hides its
        groups.
        """
        self._is_unsure = offsets.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        leaderless = [
            partition.partition_index
            for partition in offsets.partitions
            if partition.leader_id not in self.source.brokers
        ]
        if leaderless:
            self.failed("groups", f"{CONSUMER_OFFSETS}-{min(leaderless)} has no leader at the source")

    def _fetch(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask each broker of the source for the offsets of its selected groups."""
        requests: list[tuple[Receiver, Message]] = []
        share_groups: list[tuple[Receiver, str]] = []
        self._joined = set()
        for receiver, _, response in outcomes:
            if isinstance(response, MetadataResponse):
                for topic in response.topics:
                    self._check_coordinators(topic)
                continue
            if not isinstance(response, ListGroupsResponse) or response.error_code:
                self.failed(
                    "groups", response.error_code if isinstance(response, ListGroupsResponse) else response
                )
                continue
            selected = []
            for group in response.groups:
                # A group id with a tenant's prefix belongs to that tenant, and is not copied.
                if not self.source.mirror.groups.selects(group.group_id) or prefix_of(group.group_id):
                    continue
                if "share" not in (group.group_type, group.protocol_type):
                    selected.append(group.group_id)
                elif not self.source.mirror.prefix:
                    share_groups.append((receiver, group.group_id))
            requests += ((receiver, request) for request in offset_fetches(selected))
            if self.source.mirror.prefix:
                self._joined.update(group.group_id for group in response.groups if group.protocol_type)
        if not self._failures:
            self.share_groups = share_groups
        self.ask(requests, self._find_copies, now)

    def _find_copies(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask which of the source's topics mirror this cluster's, so that their offsets can come back.

        This is asked after the offsets were read, because an offset means the same in both clusters only for as
        long as the copy is still being mirrored.
        """
        source, local_topics = self.source, self.node.image.topics
        self._fetched = list(self._topics_in(outcomes))
        consumed_ids = (self._source_id(topic) for group, topic in self._fetched if group in self._joined)
        names = [
            source.by_id[topic_id].name or ""
            for topic_id in dict.fromkeys(consumed_ids)
            if topic_id in source.by_id
        ]
        keys = [MIRROR_SOURCE, MIRROR_STATE]
        # Only a name that is a prefix followed by the name of a local topic can belong to a copy.
        resources = [
            DescribeConfigsResource(resource_type=TOPIC, resource_name=name, configuration_keys=keys)
            for name in names
            if any(name[start:] in local_topics for start in range(1, len(name)))
        ]
        requests = [(source.address, DescribeConfigsRequest(resources=resources))] if resources else []
        self.ask(requests, self._compare, now)

    def _source_id(self, topic: OffsetFetchResponseTopics) -> Uuid:
        """Return the topic's id at the source, whether the response names the topic by name or by id."""
        metadata = self.source.topics.get(topic.name)
        return topic.topic_id if metadata is None else metadata.topic_id

    def _copies_in(self, outcomes: StageOutcomes) -> Iterator[tuple[Uuid, TopicImage]]:
        """Yield the source's topics that mirror an unmirrored topic of this cluster, as (id at the source, local
        topic).
        """
        image = self.node.image
        for _, _, response in outcomes:
            if not isinstance(response, DescribeConfigsResponse):
                self.failed("offsets", response)
                continue
            local_by_hex_id = {key.hex(): local_topic for key, local_topic in image.topics_by_id.items()}
            for result in response.results:
                settings = {config.name: config.value or "" for config in result.configs}
                copy = self.source.topics.get(result.resource_name)
                topic = local_by_hex_id.get(settings.get(MIRROR_SOURCE, ""))
                if copy is None or topic is None or image.log_config(topic.name).is_mirrored:
                    continue
                if settings.get(MIRROR_STATE) == MIRRORING:
                    yield copy.topic_id, topic

    def _source_commits(self, returned: dict[Uuid, TopicImage]) -> dict[CopiedOffsetKey, _Commit]:
        """Return the fetched commits that apply to a local partition.

        `returned` has this cluster's own topics, by the id of their copy at the source.
        """
        image = self.node.image
        mirrored = {
            source_id(image, local.name): local
            for local in topics_of(image, self.source.mirror.name, MIRRORING)
        }
        commits: dict[CopiedOffsetKey, _Commit] = {}
        for group, topic in self._fetched:
            source_topic_id = self._source_id(topic)
            local_topic = mirrored.get(source_topic_id)
            if local_topic is None and group in self._joined:
                local_topic = returned.get(source_topic_id)
            if local_topic is None:
                continue
            # The mark of a diverged program is the metadata of the offset -1, and must follow the program's result.
            is_mark = group.endswith(CONTINUITY_SUFFIX) and not self.source.mirror.prefix
            for partition in topic.partitions:
                index = partition.partition_index
                if partition.error_code or (partition.committed_offset < 0 and not is_mark):
                    continue
                if not 0 <= index < len(local_topic.partitions) or is_halted(image, local_topic.name, index):
                    continue
                key = group, local_topic.topic_id, index
                metadata = partition.metadata or ""
                commit = partition.committed_offset, partition.committed_leader_epoch, metadata
                # A former coordinator may answer too, so the highest commit is kept.
                commits[key] = max(commit, commits.get(key, commit))
        return commits

    def _compare(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask this cluster about the partitions and groups whose offsets have changed at the source."""
        image = self.node.image
        returned = dict(self._copies_in(outcomes))
        self._returned = {local.topic_id for local in returned.values()}
        source_commits = self._source_commits(returned)
        self._fetched = []
        self.listed = set(source_commits)
        self._copied = {
            key: source_commit
            for key, source_commit in self._copied.items()
            if source_commits.get(key) == source_commit
        }
        is_full = self._count % FULL_EVERY == 0
        self._wanted = {
            key: source_commit
            for key, source_commit in source_commits.items()
            if is_full or key not in self._copied
        }
        groups = list(dict.fromkeys(key[0] for key in self._wanted))
        if groups and image.topic(CONSUMER_OFFSETS) is None:
            # FindCoordinator makes this cluster create its offsets topic. The next round can then commit.
            self._has_more = True
            self.ask(
                [(image.node_id, FindCoordinatorRequest(coordinator_keys=groups[:1]))], self._committed, now
            )
            return
        by_node = grouped(
            (self.node.brokers.coordinator_of(CONSUMER_OFFSETS, group_id), group_id) for group_id in groups
        )
        fetches = [
            (node_id, request)
            for node_id, group_ids in by_node.items()
            for request in offset_fetches(group_ids)
        ]
        listings = [(node_id, ListGroupsRequest()) for node_id in by_node]
        self.ask([*end_lookups(image, self._wanted), *listings, *fetches], self._commit, now)

    def _topics_in(self, outcomes: StageOutcomes) -> Iterator[tuple[str, OffsetFetchResponseTopics]]:
        """Yield each group id and topic in the OffsetFetch responses, and note the failures."""
        for _, request, response in outcomes:
            if not isinstance(request, OffsetFetchRequest):
                continue
            if not isinstance(response, OffsetFetchResponse):
                self.failed("offsets", response)
                continue
            for group in response.groups:
                if group.error_code not in (ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND):
                    self.failed(f"the offsets of {group.group_id}", group.error_code)
                yield from ((group.group_id, topic) for topic in group.topics)

    def _commit(self, outcomes: StageOutcomes, now: Now) -> None:
        """Decide for each wanted offset whether to commit it here, or to leave it and tell the operator why."""
        image, ends = self.node.image, ends_in(outcomes)
        local_offsets = {
            (group, topic.topic_id, partition.partition_index): partition
            for group, topic in self._topics_in(outcomes)
            for partition in topic.partitions
        }
        local_groups = self._groups_in(outcomes)
        if self.source.mirror.prefix:  # a group that is left alone follows as a whole once it is deleted
            joined = {group for group, listing in local_groups.items() if listing.protocol_type}
            self._copied = {key: copied for key, copied in self._copied.items() if key[0] not in joined}
        commits: list[tuple[str, tuple[Uuid, OffsetCommitRequestPartition]]] = []
        notices: dict[str, str] = {}
        for key, (source_offset, source_epoch, metadata) in self._wanted.items():
            group, topic_id, index = key
            topic = image.topic_by_id(topic_id)
            if topic is None or group not in local_groups or not self._is_copied(topic, index):
                continue
            local = local_offsets.get(key, _NO_OFFSET)
            local_offset = local.committed_offset
            if key in self._copied and local.is_placed and local_offset == source_offset:
                continue
            self._copied.pop(key, None)
            if (end := ends.get((topic.name, index))) is None:
                self.failed("offsets", f"the end of {topic.name}-{index} is not known")
                continue
            high_watermark, end_epoch = end
            offset, epoch = (source_offset, source_epoch) if source_offset <= high_watermark else end
            is_epoch_reached = epoch <= max(end_epoch, topic.partitions[index].leader_epoch)
            notice = self._why_kept(key, topic.name, local_groups[group], local, offset)
            if notice is not None:
                if notice:
                    notices.setdefault(group, notice)
                continue
            follows_back = offset == source_offset and offset < local_offset
            is_exact_copy = (
                offset == source_offset and is_epoch_reached
            )  # this adds an epoch that was left out
            if offset > local_offset or follows_back or is_exact_copy:
                entry = OffsetCommitRequestPartition(
                    partition_index=index,
                    committed_offset=offset,
                    committed_leader_epoch=epoch if is_epoch_reached else -1,
                    committed_metadata=metadata,
                    expected_offset=max(local_offset, -1),
                )
                commits.append((group, (topic_id, entry)))
        self.notices = [GROUPS_UNSURE] if self._is_unsure else []
        self.notices += (f"the group {group} {notice}" for group, notice in notices.items())
        by_group = list(grouped(commits).items())
        self._has_more = len(by_group) > COMMITS_A_ROUND
        self.ask(
            [self._commit_request(*group_commits) for group_commits in by_group[:COMMITS_A_ROUND]],
            self._committed,
            now,
        )

    def _why_kept(
        self,
        key: CopiedOffsetKey,
        topic: str,
        local_group: ListedGroup,
        local: OffsetFetchResponsePartitions,
        offset: int,
    ) -> str | None:
        """Return None if the local offset may be replaced by `offset`.

        Otherwise return a notice for the operator, which is empty if keeping the local offset makes no difference.
        """
        _, _, index = key
        source_offset, _, _ = self._wanted[key]
        local_offset = local.committed_offset
        if local_group.group_state not in WITHOUT_MEMBERS:
            if local_offset >= offset and not (local.is_placed and local_offset > source_offset):
                return ""
            return f"has members here, so its offsets in {topic} do not follow"
        where = f"in {topic}-{index}, where the source has {source_offset}"
        has_had_members = bool(local_group.protocol_type)
        if self.source.mirror.prefix and has_had_members:
            if local_offset == source_offset:
                return ""
            kept = f"keeps its own offset {local_offset}" if local_offset >= 0 else "has no offset"
            return f"{kept} {where}: delete the group here if it is to follow"
        if self._is_own(local, source_offset):
            return f"keeps its own offset {local_offset} {where}: reset it here if it is to follow"
        return None

    def _groups_in(self, outcomes: StageOutcomes) -> dict[str, ListedGroup]:
        """Return the groups for which the local coordinator has answered both OffsetFetch and ListGroups."""
        listings: dict[Receiver, dict[str, ListedGroup]] = {}
        for receiver, request, response in outcomes:
            if isinstance(response, ListGroupsResponse) and not response.error_code:
                listings[receiver] = {group.group_id: group for group in response.groups}
            elif isinstance(request, ListGroupsRequest):
                reason = response.error_code if isinstance(response, ListGroupsResponse) else response
                self.failed("the groups here", reason)
        return {
            group.group_id: listings[receiver].get(group.group_id) or ListedGroup()
            for receiver, _, response in outcomes
            if isinstance(response, OffsetFetchResponse) and receiver in listings
            for group in response.groups
            if not group.error_code
        }

    def _is_own(self, local: OffsetFetchResponsePartitions, source_offset: int) -> bool:
        """Whether the local offset must stay: it is ahead of the source's, and no mirror has committed it."""
        return local.committed_offset > source_offset and not local.is_placed

    def _is_copied(self, topic: TopicImage, index: int) -> bool:
        """Whether a partition's offsets mean the same in both clusters, so that they may be copied."""
        image = self.node.image
        is_shared = image.log_config(topic.name).is_mirrored or topic.topic_id in self._returned
        return is_shared and not is_halted(image, topic.name, index)

    def _commit_request(
        self, group: str, entries: list[tuple[Uuid, OffsetCommitRequestPartition]]
    ) -> tuple[Receiver, Message]:
        topics = [
            OffsetCommitRequestTopic(
                name=self.node.image.topics_by_id[topic_id].name, topic_id=topic_id, partitions=partitions
            )
            for topic_id, partitions in grouped(entries).items()
        ]
        coordinator = self.node.brokers.coordinator_of(CONSUMER_OFFSETS, group)
        return coordinator, OffsetCommitRequest(group_id=group, topics=topics)

    def _committed(self, outcomes: StageOutcomes, now: Now) -> None:
        """Note which commits this cluster has accepted, and end the round."""
        for _, request, response in outcomes:
            if not isinstance(request, OffsetCommitRequest):
                continue
            if not isinstance(response, OffsetCommitResponse):
                self.failed("offsets", response)
                continue
            codes = [
                partition.error_code
                for topic in response.topics
                for partition in topic.partitions
                if partition.error_code
            ]
            if not codes:
                self._note_copied(request)
            elif ErrorCode.UNSTABLE_OFFSET_COMMIT in codes:
                # The offset has changed here since this round read it, so the next round compares it again.
                self._has_more = True
            elif codes[0] not in _HAS_MEMBERS:
                self.failed(f"the offsets of {request.group_id}", codes[0])
        self.finish(now, has_more=self._has_more)
        self._has_more = False

    def _note_copied(self, request: OffsetCommitRequest) -> None:
        """Remember an accepted commit. An offset that was capped, or lacks its epoch, must still be copied again."""
        for topic in request.topics:
            for partition in topic.partitions:
                key = request.group_id, topic.topic_id, partition.partition_index
                offset, epoch, _ = self._wanted[key]
                if partition.committed_offset == offset and partition.committed_leader_epoch == epoch:
                    self._copied[key] = self._wanted[key]


def offset_fetches(groups: list[str]) -> Iterator[Message]:
    """Yield the requests for all offsets of some groups."""
    for start in range(0, len(groups), GROUPS_A_REQUEST):
        request_groups = [
            OffsetFetchRequestGroup(group_id=group_id, topics=None, with_placed=True)
            for group_id in groups[start : start + GROUPS_A_REQUEST]
        ]
        yield OffsetFetchRequest(groups=request_groups)


def end_lookups(image: Image, keys: Iterable[CopiedOffsetKey]) -> Iterator[tuple[Receiver, Message]]:
    """Yield a ListOffsets request for each local leader of the partitions of some offsets."""
    by_id = image.topics_by_id
    partitions = dict.fromkeys(key[1:] for key in keys)
    by_leader = grouped(
        (by_id[topic_id].partitions[index].leader, (by_id[topic_id].name, index))
        for topic_id, index in partitions
    )
    for leader, led in by_leader.items():
        parts = grouped(
            (name, ListOffsetsPartition(partition_index=index, timestamp=LATEST)) for name, index in led
        )
        topics = [ListOffsetsTopic(name=name, partitions=lookups) for name, lookups in parts.items()]
        yield leader, ListOffsetsRequest(replica_id=-1, topics=topics)


def ends_in(outcomes: StageOutcomes) -> dict[tuple[str, int], tuple[int, int]]:
    """Return each partition's high watermark, and the epoch of the record before it."""
    return {
        (topic.name, partition.partition_index): (partition.offset, partition.leader_epoch)
        for _, _, response in outcomes
        if isinstance(response, ListOffsetsResponse)
        for topic in response.topics
        for partition in topic.partitions
        if not partition.error_code
    }
