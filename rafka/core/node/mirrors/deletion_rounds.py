"""Deletes the copies of the group offsets that a mirror's source has deleted.

An application whose group is deleted reads its topics again. If the copy of its offsets stayed, it would skip those
records after a move. Each round (see `rounds.py`) has these stages. "Here" is the target cluster.

    here:           ListGroups ──▶ OffsetFetch and DescribeShareGroupOffsets
    at the source:  OffsetFetch and DescribeShareGroupOffsets ──▶ Metadata
    here:           DeleteGroups, OffsetDelete and DeleteShareGroupOffsets

The rules:

- A group's offsets in a topic are deleted only if a mirror has placed them all (see `group_rounds.py`). Otherwise
  the group has moved here, and its remains at the source no longer matter. A group with members is left alone.
- A listing also lacks the groups that are hidden from the mirror's user, or whose coordinator is changing. So an
  offset counts as deleted only if the group's coordinator at the source answers without it.
- A deleted or hidden topic has no offsets either, but its copy here is still of use. So that coordinator must show
  the topic afterwards.
- A group that loses all its offsets is deleted, because its name may be used for a group of another type.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.delete_groups_response import DeleteGroupsResponse
from rafka.core.api.delete_share_group_offsets_request import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
)
from rafka.core.api.delete_share_group_offsets_response import DeleteShareGroupOffsetsResponse
from rafka.core.api.describe_share_group_offsets_response import DescribeShareGroupOffsetsResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.api.offset_delete_request import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
)
from rafka.core.api.offset_delete_response import OffsetDeleteResponse
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.config.topic import MIRRORING
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.image import NO_LEADER, TopicImage
from rafka.core.metadata.mirrors.model import is_halted, source_id, topics_of
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.group_rounds import (
    GROUPS_A_REQUEST,
    WITHOUT_MEMBERS,
    GroupRounds,
    offset_fetches,
)
from rafka.core.node.mirrors.rounds import FULL_EVERY, Receiver, Rounds, StageOutcomes
from rafka.core.node.mirrors.share_rounds import ShareGroupRounds, describing
from rafka.core.node.mirrors.source import SourceCluster
from rafka.core.tenant.names import prefix_of
from rafka.core.types import Now, Uuid

_HERE: Final = "the groups here"
_ANSWERS: Final = (ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND)
"""The codes with which a coordinator says what offsets a group has."""
_IN_USE: Final = (ErrorCode.NON_EMPTY_GROUP, ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC)


class _Group(NamedTuple):
    group_id: str
    is_share: bool


class _Offset(NamedTuple):
    """An offset in a response, which names the topic by its id, its name or both."""

    topic_id: Uuid
    topic: str
    partition: int
    is_placed: bool


class DeletionRounds(Rounds):
    """The periodic search for deleted offsets, on the one broker that follows the source's metadata."""

    def __init__(
        self, node: NodeContext, source: SourceCluster, groups: GroupRounds, share_groups: ShareGroupRounds
    ) -> None:
        super().__init__(node, source, "groups")
        self._groups = groups
        self._share_groups = share_groups
        self._local: dict[_Group, list[_Offset]] = {}
        """All offsets of the selected groups here."""
        self._missing: dict[_Group, list[_Offset]] = {}
        """Those of them that the source seems to lack. Each stage narrows them down."""

    @property
    def interval_ms(self) -> int:
        """The time between two rounds. It is shorter after a failure, since a promotion may be waiting."""
        return self.source.mirror.interval_ms * (1 if self._failures else FULL_EVERY)

    def first_stage(self, now: Now) -> None:
        """Ask the coordinators here for their groups."""
        if self.source.problem or not self.source.brokers:
            self.finish(now, has_more=True)
            return
        offsets_topic = self.node.image.topic(CONSUMER_OFFSETS)
        leaders = {partition.leader for partition in offsets_topic.partitions} if offsets_topic else set()
        if NO_LEADER in leaders:
            self.failed(_HERE, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        self.ask([(leader, ListGroupsRequest()) for leader in sorted(leaders - {NO_LEADER})], self._read, now)

    def _read(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask for the offsets of the groups that may follow the source."""
        mirror = self.source.mirror
        requests: list[tuple[Receiver, Message]] = []
        for coordinator, _, response in outcomes:
            if not isinstance(response, ListGroupsResponse) or response.error_code:
                self.failed(
                    _HERE, response.error_code if isinstance(response, ListGroupsResponse) else response
                )
                continue
            groups = [
                _Group(group.group_id, group.group_type == "share")
                for group in response.groups
                if mirror.groups.selects(group.group_id) and not prefix_of(group.group_id)
                # Only a group that has had members has a protocol type.
                if group.group_state in WITHOUT_MEMBERS and not (mirror.prefix and group.protocol_type)
            ]
            requests += ((coordinator, request) for request in _lookups(groups))
        self.ask(requests, self._ask_source, now)

    def _ask_source(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask all brokers of the source about the placed offsets that the other rounds have not seen there."""
        self._local = {}
        for _, _, response in outcomes:
            if isinstance(response, str):
                self.failed(_HERE, response)
            for group, code, offsets in _offsets_in(response):
                if code in _ANSWERS:
                    self._local[group] = offsets
                else:
                    self.failed(_HERE, code)
        copies = self._copies()
        self._missing = {
            group: unseen for group in self._local if (unseen := self._unseen_offsets(group, copies))
        }
        requests = list(_lookups(list(self._missing)))
        brokers = self.source.brokers.values()
        self.ask([(broker, request) for broker in brokers for request in requests], self._ask_topics, now)

    def _copies(self) -> dict[Uuid, TopicImage]:
        topics = topics_of(self.node.image, self.source.mirror.name, MIRRORING)
        return {topic.topic_id: topic for topic in topics}

    def _unseen_offsets(self, group: _Group, copies: dict[Uuid, TopicImage]) -> list[_Offset]:
        image, offsets = self.node.image, self._local[group]
        listed = self._share_groups.listed if group.is_share else self._groups.listed
        own_topic_ids = {offset.topic_id for offset in offsets if not offset.is_placed}
        return [
            offset._replace(topic=topic.name)
            for offset in offsets
            if (group.group_id, offset.topic_id, offset.partition) not in listed
            if (topic := copies.get(offset.topic_id)) is not None and offset.topic_id not in own_topic_ids
            if source_id(image, topic.name) in self.source.by_id
            if not is_halted(image, topic.name, offset.partition)
        ]

    def _ask_topics(self, outcomes: StageOutcomes, now: Now) -> None:
        """Keep the offsets that the source's coordinators lack, and ask those brokers for the topics."""
        image, prefix = self.node.image, self.source.mirror.prefix
        present: dict[_Group, set[tuple[str | Uuid, int]]] = {}
        hidden: set[_Group] = set()
        coordinators: dict[Receiver, None] = {}
        for broker, _, response in outcomes:
            for group, code, offsets in _offsets_in(response):
                if code == ErrorCode.GROUP_AUTHORIZATION_FAILED:
                    hidden.add(group)
                elif code in _ANSWERS:
                    coordinators[broker] = None
                    present.setdefault(group, set()).update(
                        (topic, offset.partition)
                        for offset in offsets
                        for topic in (offset.topic, offset.topic_id)
                    )
        if self._missing.keys() - present.keys() - hidden:
            self.failed("groups", "a coordinator of the source does not answer")
        copies = self._copies()
        self._missing = {
            group: [
                offset
                for offset in offsets
                if offset.topic_id in copies
                if (offset.topic.removeprefix(prefix), offset.partition) not in present[group]
                if (source_id(image, offset.topic), offset.partition) not in present[group]
            ]
            for group, offsets in self._missing.items()
            if group in present
        }
        names = sorted({offset.topic for offsets in self._missing.values() for offset in offsets})
        topics = [MetadataRequestTopic(name=name.removeprefix(prefix)) for name in names]
        request = MetadataRequest(topics=topics, allow_auto_topic_creation=False)
        self.ask([(broker, request) for broker in coordinators if topics], self._delete, now)

    def _delete(self, outcomes: StageOutcomes, now: Now) -> None:
        """Delete the missing offsets in the topics that all those brokers show."""
        image, copies = self.node.image, self._copies()
        for _, _, response in outcomes:
            if not isinstance(response, MetadataResponse):
                self.failed("groups", response)
                self.finish(now)
                return
            shown = {topic.topic_id for topic in response.topics if not topic.error_code}
            copies = {key: topic for key, topic in copies.items() if source_id(image, topic.name) in shown}
        requests = [
            (
                self.node.brokers.coordinator_of(CONSUMER_OFFSETS, group.group_id),
                _deletion(group, deleted, is_whole=len(deleted) == len(self._local[group])),
            )
            for group, offsets in self._missing.items()
            if (deleted := [offset for offset in offsets if offset.topic_id in copies])
        ]
        self._local, self._missing = {}, {}
        self.ask(requests, self._deleted, now)

    def _deleted(self, outcomes: StageOutcomes, now: Now) -> None:
        for _, _, response in outcomes:
            if isinstance(response, str):
                self.failed(_HERE, response)
            for code in _codes_in(response):
                if code not in (*_ANSWERS, *_IN_USE):
                    self.failed(_HERE, code)
        self.finish(now)


def _lookups(groups: list[_Group]) -> Iterator[Message]:
    yield from offset_fetches([group.group_id for group in groups if not group.is_share])
    share_ids = [group.group_id for group in groups if group.is_share]
    for start in range(0, len(share_ids), GROUPS_A_REQUEST):
        yield describing(share_ids[start : start + GROUPS_A_REQUEST])


def _offsets_in(response: Message | str) -> Iterator[tuple[_Group, int, list[_Offset]]]:
    """Yield each group in a response to `_lookups`, with its first error and its offsets."""
    if isinstance(response, OffsetFetchResponse):
        for group in response.groups:
            rows = [(topic, row) for topic in group.topics for row in topic.partitions]
            offsets = [
                _Offset(topic.topic_id, topic.name, row.partition_index, row.is_placed)
                for topic, row in rows
                if row.committed_offset >= 0
                or row.metadata  # the mark of a diverged program has the offset -1
            ]
            code = group.error_code or next((row.error_code for _, row in rows if row.error_code), 0)
            yield _Group(group.group_id, is_share=False), code, offsets
    elif isinstance(response, DescribeShareGroupOffsetsResponse):
        for share_group in response.groups:
            starts = [(topic, start) for topic in share_group.topics for start in topic.partitions]
            offsets = [
                _Offset(topic.topic_id, topic.topic_name, start.partition_index, start.is_placed)
                for topic, start in starts
                if start.start_offset >= 0
            ]
            code = share_group.error_code or next(
                (start.error_code for _, start in starts if start.error_code), 0
            )
            yield _Group(share_group.group_id, is_share=True), code, offsets


def _deletion(group: _Group, offsets: list[_Offset], *, is_whole: bool) -> Message:
    if is_whole:
        return DeleteGroupsRequest(groups_names=[group.group_id])
    by_topic = grouped((offset.topic, offset.partition) for offset in offsets)
    if group.is_share:
        # Only whole topics can be deleted. The offsets that the source still has are then copied again.
        names = [DeleteShareGroupOffsetsRequestTopic(topic_name=name) for name in by_topic]
        return DeleteShareGroupOffsetsRequest(group_id=group.group_id, topics=names)
    topics = [
        OffsetDeleteRequestTopic(
            name=name, partitions=[OffsetDeleteRequestPartition(partition_index=index) for index in indexes]
        )
        for name, indexes in by_topic.items()
    ]
    return OffsetDeleteRequest(group_id=group.group_id, topics=topics)


def _codes_in(response: Message | str) -> list[int]:
    """Return the error codes in a response to `_deletion`."""
    if isinstance(response, DeleteGroupsResponse):
        return [result.error_code for result in response.results]
    if isinstance(response, DeleteShareGroupOffsetsResponse):
        return [response.error_code, *(topic.error_code for topic in response.responses)]
    if isinstance(response, OffsetDeleteResponse):
        return [
            response.error_code,
            *(row.error_code for topic in response.topics for row in topic.partitions),
        ]
    return []
