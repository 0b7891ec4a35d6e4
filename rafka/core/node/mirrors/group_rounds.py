"""Copies the offsets that groups have committed at a mirror's source, with their leader epochs and metadata.

    ListGroups ──▶ OffsetFetch ──▶ ListOffsets, ListGroups and OffsetFetch here ──▶ OffsetCommit here

An offset is never copied beyond the high watermark here. One that this broker has placed follows the source in both
directions. Any other may be a consumer's progress here, so it never goes back. A mirror with a prefix leaves a group
alone once consumers have joined it here: each region may run its own under that name, and they would skip records.
A group that has members here keeps all its offsets: its coordinator refuses the commit. It also refuses one if the
offset that was read here has changed since. An offset that stands still at the source is compared with the one here
every FULL_EVERY rounds, because a late commit or a deletion may have changed that.

No broker lists the groups of a partition of `__consumer_offsets` that has no leader, or says that some are missing.
Only that topic's metadata shows it.

With a prefix, offsets also come back from the source's copies of this cluster's topics, so that a group can move
between active regions. Only groups that have had members there count: the others' offsets came from here.

A consumer waits until its partition has the leader epoch of its commit. So an epoch that this cluster has not reached
is left out, and added once it has.
"""

from collections.abc import Iterator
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
from rafka.core.api.offset_fetch_response import OffsetFetchResponse, OffsetFetchResponseTopics
from rafka.core.config.topic import MIRROR_SOURCE, MIRROR_STATE, MIRRORING
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.image import TOPIC, TopicImage
from rafka.core.metadata.mirrors.model import GROUPS_UNSURE, is_halted, source_id, topics_of
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.rounds import FULL_EVERY, Receiver, Rounds, StageOutcomes
from rafka.core.node.mirrors.source import SourceCluster
from rafka.core.tenant.names import prefix_of
from rafka.core.types import Now, Uuid

RENEW_NS: Final = 600_000_000_000
"""Unchanged offsets are committed again this often, so that they do not expire here."""
GROUPS_A_REQUEST: Final = 200
COMMITS_A_ROUND: Final = 500
LATEST: Final = -1
_WITHOUT_MEMBERS: Final = ("", "Empty", "Dead")
_HAS_MEMBERS: Final = (
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.REBALANCE_IN_PROGRESS,
)

_Place = tuple[str, Uuid, int]
"""A group, and a partition by this cluster's topic id."""
_Commit = tuple[int, int, str]
"""Offset, leader epoch and metadata."""
PlacedOffsets = dict[_Place, int]
"""The offsets here that are known to have come from the source. They outlast a revision, but not the process."""


class GroupRounds(Rounds):
    """The rounds of the one broker that follows a mirror's groups."""

    def __init__(self, node: NodeContext, source: SourceCluster, placed: PlacedOffsets) -> None:
        super().__init__(node, source, "groups")
        self._placed = placed
        self._copied: dict[_Place, _Commit] = {}
        """The source's commits that need no more copying."""
        self._renew_at = 0
        self._wanted: dict[_Place, _Commit] = {}
        self._listed: set[_Place] = set()
        """The source's commits in the last round."""
        self._joined: set[str] = set()
        """The groups that have had members at the source, if the mirror has a prefix."""
        self._fetched: list[tuple[str, OffsetFetchResponseTopics]] = []
        self._returned: set[Uuid] = set()
        """This cluster's own topics whose copies the source's groups read."""
        self._has_more = False
        self._count = 0
        self._is_unsure = False
        """Whether the source does not show if all groups have a coordinator."""

    def first_stage(self, now: Now) -> None:
        """Ask each broker of the source for its groups."""
        source = self.source
        if now.mono >= self._renew_at:
            for place in self._placed.keys() - self._listed if self._listed else ():
                del self._placed[place]
            self._copied, self._renew_at = {}, now.mono + RENEW_NS
        if source.problem or not source.brokers:
            self.finish(now, has_more=True)
            return
        brokers = source.brokers.values() if source.mirror.groups.include else ()
        requests: list[tuple[Receiver, Message]] = [(one, ListGroupsRequest()) for one in brokers]
        self._count, self._is_unsure = self._count + 1, False
        if brokers and CONSUMER_OFFSETS in source.topics:
            self._check_coordinators(source.topics[CONSUMER_OFFSETS])
        elif brokers:  # only an answer by name tells a hidden topic from a missing one
            named = [MetadataRequestTopic(name=CONSUMER_OFFSETS)]
            requests.append((requests[0][0], MetadataRequest(topics=named, allow_auto_topic_creation=False)))
        self.ask(requests, self._fetch, now)

    def _check_coordinators(self, offsets: MetadataResponseTopic) -> None:
        self._is_unsure = offsets.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        lost = [one.partition_index for one in offsets.partitions if one.leader_id not in self.source.brokers]
        if lost:
            self.failed("groups", f"{CONSUMER_OFFSETS}-{min(lost)} has no leader at the source")

    def _fetch(self, outcomes: StageOutcomes, now: Now) -> None:
        requests: list[tuple[Receiver, Message]] = []
        self._joined = set()
        for to, _, response in outcomes:
            if isinstance(response, MetadataResponse):
                for topic in response.topics:
                    self._check_coordinators(topic)
                continue
            if not isinstance(response, ListGroupsResponse) or response.error_code:
                self.failed(
                    "groups", response.error_code if isinstance(response, ListGroupsResponse) else response
                )
                continue
            names = [
                one.group_id for one in response.groups if "share" not in (one.group_type, one.protocol_type)
            ]
            selected = [one for one in names if self.source.mirror.groups.selects(one) and not prefix_of(one)]
            requests += ((to, one) for one in _offset_fetches(selected))
            if self.source.mirror.prefix:
                self._joined.update(one.group_id for one in response.groups if one.protocol_type)
        self.ask(requests, self._find_copies, now)

    def _find_copies(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask which topics follow this cluster's. That comes after the offsets, which mean the same only until then."""
        source, own = self.source, self.node.image.topics
        self._fetched = list(self._topics_in(outcomes))
        read = (self._source_id(topic) for group, topic in self._fetched if group in self._joined)
        names = [source.by_id[one].name or "" for one in dict.fromkeys(read) if one in source.by_id]
        keys = [MIRROR_SOURCE, MIRROR_STATE]
        resources = [
            DescribeConfigsResource(resource_type=TOPIC, resource_name=name, configuration_keys=keys)
            for name in names
            if any(name[at:] in own for at in range(1, len(name)))
        ]
        requests = [(source.address, DescribeConfigsRequest(resources=resources))] if resources else []
        self.ask(requests, self._compare, now)

    def _source_id(self, topic: OffsetFetchResponseTopics) -> Uuid:
        known = self.source.topics.get(topic.name)
        return topic.topic_id if known is None else known.topic_id

    def _copies_in(self, outcomes: StageOutcomes) -> Iterator[tuple[Uuid, TopicImage]]:
        image = self.node.image
        for _, _, response in outcomes:
            if not isinstance(response, DescribeConfigsResponse):
                self.failed("offsets", response)
                continue
            own = {key.hex(): one for key, one in image.topics_by_id.items()}
            for result in response.results:
                marks = {one.name: one.value or "" for one in result.configs}
                copy, topic = (
                    self.source.topics.get(result.resource_name),
                    own.get(marks.get(MIRROR_SOURCE, "")),
                )
                if copy is None or topic is None or image.log_config(topic.name).is_mirrored:
                    continue
                if marks.get(MIRROR_STATE) == MIRRORING:
                    yield copy.topic_id, topic

    def _compare(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask this cluster about the partitions and groups whose offsets have changed at the source."""
        image, source = self.node.image, self.source
        mirrored = {
            source_id(image, one.name): one for one in topics_of(image, source.mirror.name, MIRRORING)
        }
        found: dict[_Place, _Commit] = {}
        fetched, self._fetched, returned = self._fetched, [], dict(self._copies_in(outcomes))
        self._returned = {one.topic_id for one in returned.values()}
        for group, topic in fetched:
            key = self._source_id(topic)
            own = mirrored.get(key) or (returned.get(key) if group in self._joined else None)
            for one in topic.partitions if own is not None else ():
                assert own is not None
                place = group, own.topic_id, one.partition_index
                commit = one.committed_offset, one.committed_leader_epoch, one.metadata or ""
                is_valid = not one.error_code and commit[0] >= 0 and 0 <= place[2] < len(own.partitions)
                if is_valid and not is_halted(image, own.name, place[2]):
                    found[place] = max(
                        commit, found.get(place, commit)
                    )  # a former coordinator may answer too
        self._listed = set(found)
        self._copied = {place: one for place, one in self._copied.items() if found.get(place) == one}
        is_full = self._count % FULL_EVERY == 0
        self._wanted = {place: one for place, one in found.items() if is_full or place not in self._copied}
        groups = list(dict.fromkeys(place[0] for place in self._wanted))
        if groups and image.topic(CONSUMER_OFFSETS) is None:
            self._has_more = True
            self.ask(
                [(image.node_id, FindCoordinatorRequest(coordinator_keys=groups[:1]))], self._committed, now
            )
            return
        by_node = grouped((self.node.brokers.coordinator_of(CONSUMER_OFFSETS, one), one) for one in groups)
        fetches = [(node_id, one) for node_id, some in by_node.items() for one in _offset_fetches(some)]
        listings = [(node_id, ListGroupsRequest()) for node_id in by_node]
        self.ask([*self._end_lookups(), *listings, *fetches], self._commit, now)

    def _topics_in(self, outcomes: StageOutcomes) -> Iterator[tuple[str, OffsetFetchResponseTopics]]:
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

    def _end_lookups(self) -> Iterator[tuple[Receiver, Message]]:
        by_id = self.node.image.topics_by_id
        places = dict.fromkeys(place[1:] for place in self._wanted)
        by_leader = grouped(
            (by_id[key].partitions[index].leader, (by_id[key].name, index)) for key, index in places
        )
        for leader, some in by_leader.items():
            parts = grouped(
                (name, ListOffsetsPartition(partition_index=at, timestamp=LATEST)) for name, at in some
            )
            topics = [ListOffsetsTopic(name=name, partitions=wanted) for name, wanted in parts.items()]
            yield leader, ListOffsetsRequest(replica_id=-1, topics=topics)

    def _commit(self, outcomes: StageOutcomes, now: Now) -> None:
        image, ends = self.node.image, _ends_in(outcomes)
        own = {
            (group, topic.topic_id, one.partition_index): one.committed_offset
            for group, topic in self._topics_in(outcomes)
            for one in topic.partitions
        }
        known = self._groups_in(outcomes)
        if self.source.mirror.prefix:  # a group that is left alone follows as a whole once it is deleted
            joined = {group for group, one in known.items() if one.protocol_type}
            self._copied = {place: one for place, one in self._copied.items() if place[0] not in joined}
        commits: list[tuple[str, tuple[Uuid, OffsetCommitRequestPartition]]] = []
        notices: dict[str, str] = {}
        for place, commit in self._wanted.items():
            (group, topic_id, index), topic = place, image.topic_by_id(place[1])
            if topic is None or group not in known or not self._is_copied(topic, index):
                continue
            if place in self._copied and own.get(place) == commit[0]:
                continue
            self._copied.pop(place, None)
            if (end := ends.get((topic.name, index))) is None:
                self.failed("offsets", f"the end of {topic.name}-{index} is not known")
                continue
            offset, epoch = commit[:2] if commit[0] <= end[0] else end
            is_reached = epoch <= max(end[1], topic.partitions[index].leader_epoch)
            here, listed = own.get(place, -1), known[group]
            if listed.group_state not in _WITHOUT_MEMBERS:
                if here < 0:
                    notices.setdefault(
                        group, f"has members here, so its offsets in {topic.name} do not follow"
                    )
            elif self.source.mirror.prefix and listed.protocol_type:
                if here != commit[0]:
                    kept = f"keeps its own offset {here}" if here >= 0 else "has no offset"
                    where = f"in {topic.name}-{index}, where the source has {commit[0]}"
                    notices.setdefault(group, f"{kept} {where}: delete the group here if it is to follow")
            elif self._is_own(place, here, commit[0]):
                where = f"{here} in {topic.name}-{index}, where the source has {commit[0]}"
                notices.setdefault(group, f"keeps its own offset {where}: reset it here if it is to follow")
            elif offset > here or (offset == commit[0] and (offset < here or is_reached)):
                entry = OffsetCommitRequestPartition(
                    partition_index=index,
                    committed_offset=offset,
                    committed_leader_epoch=epoch if is_reached else -1,
                    committed_metadata=commit[2],
                    expected_offset=max(here, -1),
                )
                commits.append((group, (topic_id, entry)))
        self.notices = [GROUPS_UNSURE] if self._is_unsure else []
        self.notices += (f"the group {group} {what}" for group, what in notices.items())
        by_group = list(grouped(commits).items())
        self._has_more = len(by_group) > COMMITS_A_ROUND
        self.ask([self._commit_request(*one) for one in by_group[:COMMITS_A_ROUND]], self._committed, now)

    def _groups_in(self, outcomes: StageOutcomes) -> dict[str, ListedGroup]:
        """Return the groups whose coordinators here have told their offsets and their state."""
        listings: dict[Receiver, dict[str, ListedGroup]] = {}
        for to, request, response in outcomes:
            if isinstance(response, ListGroupsResponse) and not response.error_code:
                listings[to] = {one.group_id: one for one in response.groups}
            elif isinstance(request, ListGroupsRequest):
                why = response.error_code if isinstance(response, ListGroupsResponse) else response
                self.failed("the groups here", why)
        return {
            group.group_id: listings[to].get(group.group_id) or ListedGroup()
            for to, _, response in outcomes
            if isinstance(response, OffsetFetchResponse) and to in listings
            for group in response.groups
            if not group.error_code
        }

    def _is_own(self, place: _Place, here: int, theirs: int) -> bool:
        """Whether a group's offset here is to stay, although the source has another."""
        return theirs < here != self._placed.get(place)

    def _is_copied(self, topic: TopicImage, index: int) -> bool:
        image = self.node.image
        is_shared = image.log_config(topic.name).is_mirrored or topic.topic_id in self._returned
        return is_shared and not is_halted(image, topic.name, index)

    def _commit_request(
        self, group: str, entries: list[tuple[Uuid, OffsetCommitRequestPartition]]
    ) -> tuple[Receiver, Message]:
        topics = [
            OffsetCommitRequestTopic(
                name=self.node.image.topics_by_id[key].name, topic_id=key, partitions=some
            )
            for key, some in grouped(entries).items()
        ]
        coordinator = self.node.brokers.coordinator_of(CONSUMER_OFFSETS, group)
        return coordinator, OffsetCommitRequest(group_id=group, topics=topics)

    def _committed(self, outcomes: StageOutcomes, now: Now) -> None:
        for _, request, response in outcomes:
            if not isinstance(request, OffsetCommitRequest):
                continue
            if not isinstance(response, OffsetCommitResponse):
                self.failed("offsets", response)
                continue
            codes = [
                one.error_code for topic in response.topics for one in topic.partitions if one.error_code
            ]
            if ErrorCode.UNSTABLE_OFFSET_COMMIT in codes:
                self._has_more = True
                continue
            if codes and codes[0] not in _HAS_MEMBERS:
                self.failed(f"the offsets of {request.group_id}", codes[0])
                continue
            for topic in request.topics:
                for one in topic.partitions:
                    place = request.group_id, topic.topic_id, one.partition_index
                    if not codes:
                        self._placed[place] = one.committed_offset
                    if (
                        not codes
                        and (one.committed_offset, one.committed_leader_epoch) == self._wanted[place][:2]
                    ):
                        self._copied[place] = self._wanted[place]
        has_more, self._has_more = self._has_more, False
        self.finish(now, has_more=has_more)


def _offset_fetches(groups: list[str]) -> Iterator[Message]:
    for at in range(0, len(groups), GROUPS_A_REQUEST):
        wanted = [
            OffsetFetchRequestGroup(group_id=one, topics=None) for one in groups[at : at + GROUPS_A_REQUEST]
        ]
        yield OffsetFetchRequest(groups=wanted)


def _ends_in(outcomes: StageOutcomes) -> dict[tuple[str, int], tuple[int, int]]:
    """Return each partition's high watermark, and the epoch of the record before it."""
    return {
        (topic.name, one.partition_index): (one.offset, one.leader_epoch)
        for _, _, response in outcomes
        if isinstance(response, ListOffsetsResponse)
        for topic in response.topics
        for one in topic.partitions
        if not one.error_code
    }
