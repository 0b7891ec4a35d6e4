"""Copies the start offsets of the source's share groups.

A share group has finished all records below its start offset. Which later records it has finished is not copied, so
the group gets those again after a move. Each round (see `rounds.py`) has these stages. "Here" is the target cluster.

    at the source:  DescribeShareGroupOffsets
    here:           ListOffsets and DescribeShareGroupOffsets ──▶ AlterShareGroupOffsets

The rules are those of `group_rounds.py`, whose rounds also list the groups: an offset is never copied beyond the high
watermark here, a group with members is left alone, and only an offset that a mirror has placed is moved back.
An equal offset is set again if it is not placed, so that it follows from then on.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from rafka.core.api.alter_share_group_offsets_request import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
)
from rafka.core.api.alter_share_group_offsets_response import AlterShareGroupOffsetsResponse
from rafka.core.api.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from rafka.core.api.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponsePartition,
)
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.config.topic import MIRRORING
from rafka.core.errors import ErrorCode, code_of
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.mirrors.model import is_halted, source_id, topics_of
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.group_rounds import (
    CopiedOffsetKey,
    GroupRounds,
    end_lookups,
    ends_in,
)
from rafka.core.node.mirrors.rounds import Receiver, Rounds, StageOutcomes
from rafka.core.node.mirrors.source import SourceCluster
from rafka.core.types import Now, Uuid

_LEFT_ALONE: Final = {
    ErrorCode.NON_EMPTY_GROUP: "has members here, so its offsets do not follow",
    ErrorCode.GROUP_ID_NOT_FOUND: "does not follow, because a group of another type has its name here",
    ErrorCode.UNSUPPORTED_VERSION: "does not follow, because share groups are switched off here",
}
"""The errors with which this cluster declines a group's offsets, each with the notice for the operator."""


class ShareGroupRounds(Rounds):
    """The periodic copying of share groups, on the one broker that follows the source's metadata."""

    def __init__(self, node: NodeContext, source: SourceCluster, groups: GroupRounds) -> None:
        super().__init__(node, source, "groups")
        self._groups = groups
        self.listed: set[CopiedOffsetKey] = set()
        """The keys of all start offsets that the source had in the last round."""
        self._moved: set[str] = set()
        """The groups in which this round changes a start offset, and does not merely place it."""
        self._wanted: dict[CopiedOffsetKey, int] = {}
        """The source's start offsets in the mirrored topics."""
        self._notices: dict[str, str] = {}
        """The notices of the round that is under way, by group."""

    def first_stage(self, now: Now) -> None:
        """Ask the source's coordinators for the start offsets."""
        listed, self._notices = self._groups.share_groups, {}
        if self.source.problem or listed is None:
            self.finish(now, has_more=True)
        else:
            self.ask([(broker, describing([group_id])) for broker, group_id in listed], self._compare, now)

    def _compare(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask this cluster for the start offsets of the same groups, and for the ends of their partitions."""
        image, mirror = self.node.image, self.source.mirror
        mirrored = {source_id(image, topic.name): topic for topic in topics_of(image, mirror.name, MIRRORING)}
        self._wanted = {
            (group_id, topic.topic_id, index): row.start_offset
            for (group_id, topic_id, index), row in self._offsets_in(outcomes, "share groups")[0].items()
            if (topic := mirrored.get(topic_id)) is not None and 0 <= index < len(topic.partitions)
        }
        self.listed = set(self._wanted)
        groups = list(dict.fromkeys(key[0] for key in self._wanted))
        if groups and image.topic(CONSUMER_OFFSETS) is None:
            # FindCoordinator makes this cluster create its offsets topic.
            self.ask([(image.node_id, FindCoordinatorRequest(coordinator_keys=groups[:1]))], self._retry, now)
            return
        descriptions = [(self._coordinator_of(group_id), describing([group_id])) for group_id in groups]
        self.ask([*end_lookups(image, self._wanted), *descriptions], self._alter, now)

    def _retry(self, _outcomes: StageOutcomes, now: Now) -> None:
        self.finish(now, has_more=True)

    def _coordinator_of(self, group_id: str) -> int:
        return self.node.brokers.coordinator_of(CONSUMER_OFFSETS, group_id)

    def _offsets_in(
        self, outcomes: StageOutcomes, subject: str
    ) -> tuple[dict[CopiedOffsetKey, DescribeShareGroupOffsetsResponsePartition], set[str]]:
        """Return the start offsets in the responses, and the groups whose offsets could not all be read."""
        offsets: dict[CopiedOffsetKey, DescribeShareGroupOffsetsResponsePartition] = {}
        unread: set[str] = set()
        for _, request, response in outcomes:
            if not isinstance(request, DescribeShareGroupOffsetsRequest):
                continue
            group_id = request.groups[0].group_id
            if not isinstance(response, DescribeShareGroupOffsetsResponse):
                self.failed(subject, response)
                unread.add(group_id)
                continue
            rows = [
                (topic.topic_id, row)
                for group in response.groups
                for topic in group.topics
                for row in topic.partitions
            ]
            codes = [*(group.error_code for group in response.groups), *(row.error_code for _, row in rows)]
            if failures := [code for code in codes if code and code not in _LEFT_ALONE]:
                self.failed(subject, failures[0])
                unread.add(group_id)
                continue
            offsets |= {
                (group_id, topic_id, row.partition_index): row
                for topic_id, row in rows
                if row.start_offset >= 0
            }
        return offsets, unread

    def _alter(self, outcomes: StageOutcomes, now: Now) -> None:
        """Set the start offsets that differ from the source's."""
        image, ends = self.node.image, ends_in(outcomes)
        local_offsets, unread = self._offsets_in(outcomes, "the share groups here")
        changes: dict[CopiedOffsetKey, int] = {}
        self._moved = set()
        for key, source_offset in self._wanted.items():
            group_id, topic_id, index = key
            topic = image.topic_by_id(topic_id)
            if topic is None or group_id in unread or is_halted(image, topic.name, index):
                continue
            if not image.log_config(topic.name).is_mirrored:
                continue
            if (topic.name, index) not in ends:
                self.failed("share groups", f"the end of {topic.name}-{index} is not known")
                continue
            high_watermark, _ = ends[topic.name, index]
            offset = min(source_offset, high_watermark)
            local = local_offsets.get(key)
            local_offset = -1 if local is None else local.start_offset
            is_placed = local is not None and local.is_placed
            if offset > local_offset or (source_offset < local_offset and is_placed):
                changes[key] = offset
                self._moved.add(group_id)
            elif offset == local_offset and not is_placed:
                changes[key] = offset
            elif source_offset < local_offset:
                where = f"{local_offset} in {topic.name}-{index}, where the source has {source_offset}"
                self._notices.setdefault(
                    group_id, f"keeps its own offset {where}: reset it here if it is to follow"
                )
        self._wanted = changes
        self.ask(self._alterations(), self._altered, now)

    def _alterations(self) -> Iterator[tuple[Receiver, Message]]:
        for group_id, keys in grouped((key[0], key) for key in self._wanted).items():
            topics = [
                AlterShareGroupOffsetsRequestTopic(
                    topic_name=self.node.image.topics_by_id[topic_id].name, partitions=partitions
                )
                for topic_id, partitions in grouped(self._partitions_of(keys)).items()
            ]
            yield (
                self._coordinator_of(group_id),
                AlterShareGroupOffsetsRequest(group_id=group_id, topics=topics, is_placed=True),
            )

    def _partitions_of(
        self, keys: Iterable[CopiedOffsetKey]
    ) -> Iterator[tuple[Uuid, AlterShareGroupOffsetsRequestPartition]]:
        for key in keys:
            _, topic_id, index = key
            offset = self._wanted[key]
            yield topic_id, AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=offset)

    def _altered(self, outcomes: StageOutcomes, now: Now) -> None:
        """Note which groups this cluster has declined, and end the round."""
        for _, request, response in outcomes:
            assert isinstance(request, AlterShareGroupOffsetsRequest)
            if not isinstance(response, AlterShareGroupOffsetsResponse):
                self.failed("the share groups here", response)
                continue
            codes = (row.error_code for topic in response.responses for row in topic.partitions)
            code = code_of(response.error_code or next(filter(None, codes), 0))
            if code in _LEFT_ALONE:
                if request.group_id in self._moved:
                    self._notices[request.group_id] = _LEFT_ALONE[code]
            elif code:
                self.failed(f"the share group {request.group_id}", code)
        self.notices = [f"the share group {group_id} {notice}" for group_id, notice in self._notices.items()]
        self.finish(now)


def describing(group_ids: list[str]) -> DescribeShareGroupOffsetsRequest:
    """Return the request for all start offsets of some share groups."""
    return DescribeShareGroupOffsetsRequest(
        groups=[
            DescribeShareGroupOffsetsRequestGroup(group_id=group_id, topics=None, with_placed=True)
            for group_id in group_ids
        ]
    )
