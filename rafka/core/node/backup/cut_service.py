"""Serves CutLogs, by which a mirror in another cluster asks for a consistent point of this one.

To *cut* a log is to note its high watermark. The logs are cut by the same `Round` of requests as for a backup's restore
point, so each transaction is committed in all its partitions or in none. A mirror cannot copy the log of
`__consumer_offsets`, so this service reads the groups' offsets as values, in the middle of the round:

1. The round holds the commits of transactions back, cuts the offsets topic, and calls `_list_groups`.
2. The service reads the committed offsets and the share groups' start offsets, and then lets the round go on. A start
   offset passes a record only after its result or its dead letter is committed, so the cuts will include those.
3. The round cuts the ordinary topics, and calls `_end`. It fails if a transaction was committed meanwhile, or if a
   group's coordinator has changed.
"""

from typing import Final

from rafka.core.api.cut_logs_response import CutGroupOffset, CutLogsResponse, CutPartition, CutShareStart
from rafka.core.api.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from rafka.core.api.describe_share_group_offsets_response import DescribeShareGroupOffsetsResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.api.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestGroup
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent, Requested
from rafka.core.message import Message
from rafka.core.metadata.capabilities import kafka_node
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS
from rafka.core.node import channels
from rafka.core.node.backup.cutter import HOLD_NS
from rafka.core.node.backup.round import ClusterCut, Round
from rafka.core.node.context import NodeContext
from rafka.core.node.request_group import RequestGroup
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Uuid

REST_NS: Final = 100 * MS
"""The least time between two rounds."""
REST_FACTOR: Final = 4
"""A round is followed by a rest this many times as long as it may have held commits back.

However often clients ask, this broker's rounds therefore hold commits back for at most a fifth of the time.
"""
GROUPS_A_REQUEST: Final = 200


class CutService:
    """Runs one round at a time, which answers all requests that arrived before it began."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._waiting: list[Requested] = []
        """The requests for the next round."""
        self._served: list[Requested] = []
        """The requests that the current round will answer."""
        self._round: Round | None = None
        self._began_ns = 0
        self._rest_until = 0
        self._requests: RequestGroup[int] = RequestGroup()
        """The requests to group coordinators, by the id of their receiver."""
        self._offsets: list[CutGroupOffset] = []
        self._share_starts: list[CutShareStart] = []
        self._mirrored: set[Uuid] = set()
        """The topics that were copied from another cluster when the round began."""

    def handle(self, event: Requested, _client: ClientIdentity, now: Now) -> None:
        """Answer a CutLogs with the result of the next round."""
        self._waiting.append(event)
        self._begin(now)

    def on_end(self, now: Now) -> None:
        """Refuse the open requests."""
        self._served += self._waiting
        self._waiting = []
        self._fail("the broker is stopping", now)

    def _begin(self, now: Now) -> None:
        node = self._node
        if self._round is not None or not self._waiting:
            return
        if now.mono < self._rest_until:
            node.out.alarms.set(self._begin, MonoNs(self._rest_until))
            return
        self._served, self._waiting = self._waiting, []
        self._began_ns = now.mono
        if (node_id := kafka_node(node.image)) is not None:
            self._fail(f"node {node_id} runs Apache Kafka", now)
            return
        self._offsets, self._share_starts = [], []
        self._mirrored = self._mirrored_now()
        session = node.entropy.below(1 << 62)
        self._round = Round(node.brokers, session, self._end, self._list_groups, is_for_backup=False)
        self._round.begin(now)

    def _mirrored_now(self) -> set[Uuid]:
        image = self._node.image
        return {topic.topic_id for topic in image.topics.values() if image.log_config(topic.name).is_mirrored}

    def _list_groups(self, now: Now) -> None:
        offsets_topic = self._node.image.topic(CONSUMER_OFFSETS)
        partitions = () if offsets_topic is None else offsets_topic.partitions
        for leader in sorted({partition.leader for partition in partitions}):
            self._send(leader, ListGroupsRequest())
        self._go_on_if_read(now)

    def _send(self, node_id: int, request: Message) -> None:
        asker = self._requests.expect(node_id, self._answered)
        self._node.brokers.send(asker, node_id, request, channels.CUT_OFFSETS)

    def _answered(self, node_id: int, event: PeerEvent, now: Now) -> None:
        response = event.body if isinstance(event, Answered) else None
        if isinstance(response, ListGroupsResponse) and not response.error_code:
            self._fetch_offsets(node_id, response)
        elif isinstance(response, OffsetFetchResponse) and not any(
            group.error_code for group in response.groups
        ):
            self._offsets += _offsets_in(response)
        elif isinstance(response, DescribeShareGroupOffsetsResponse) and _is_complete(response):
            self._share_starts += _share_starts_in(response)
        else:
            self._fail(f"broker {node_id} does not show the offsets of its groups", now)
            return
        self._go_on_if_read(now)

    def _fetch_offsets(self, node_id: int, listed: ListGroupsResponse) -> None:
        groups = [
            OffsetFetchRequestGroup(group_id=group.group_id, topics=None)
            for group in listed.groups
            if "share" not in (group.group_type, group.protocol_type)
        ]
        for start in range(0, len(groups), GROUPS_A_REQUEST):
            self._send(node_id, OffsetFetchRequest(groups=groups[start : start + GROUPS_A_REQUEST]))
        share_groups = [
            DescribeShareGroupOffsetsRequestGroup(group_id=group.group_id, topics=None)
            for group in listed.groups
            if "share" in (group.group_type, group.protocol_type)
        ]
        for start in range(0, len(share_groups), GROUPS_A_REQUEST):
            self._send(
                node_id,
                DescribeShareGroupOffsetsRequest(groups=share_groups[start : start + GROUPS_A_REQUEST]),
            )

    def _go_on_if_read(self, now: Now) -> None:
        if not self._requests and self._round is not None:
            self._round.go_on(now)

    def _fail(self, reason: str, now: Now) -> None:
        self._requests.cancel_all()
        if self._round is not None:
            self._round.cancel()
        self._end(reason, now)

    def _end(self, outcome: ClusterCut | str, now: Now) -> None:
        if isinstance(outcome, str):
            response = CutLogsResponse(error_code=ErrorCode.OFFSET_NOT_AVAILABLE, error_message=outcome)
        else:
            mirrored = self._mirrored | self._mirrored_now()
            partitions = [
                CutPartition(
                    topic_id=cut.topic_id,
                    partition_index=cut.partition,
                    leader_epoch=cut.leader_epoch,
                    start_offset=cut.start_offset,
                    end_offset=cut.end_offset,
                    is_mirrored=cut.topic_id in mirrored,
                )
                for cut, _ in outcome.cuts
            ]
            response = CutLogsResponse(
                partitions=partitions, offsets=self._offsets, share_starts=self._share_starts
            )
        self._node.out.effects += (Reply(event.conn, event.correlation, response) for event in self._served)
        self._served = []
        self._round = None
        self._rest_until = now.mono + max(REST_NS, REST_FACTOR * min(now.mono - self._began_ns, HOLD_NS))
        self._begin(now)


def _offsets_in(response: OffsetFetchResponse) -> list[CutGroupOffset]:
    return [
        CutGroupOffset(
            group_id=group.group_id,
            topic_id=topic.topic_id,
            partition_index=partition.partition_index,
            offset=partition.committed_offset,
            leader_epoch=partition.committed_leader_epoch,
            metadata=partition.metadata or "",
        )
        for group in response.groups
        for topic in group.topics
        for partition in topic.partitions
        if partition.committed_offset >= 0
    ]


def _is_complete(response: DescribeShareGroupOffsetsResponse) -> bool:
    """Whether a response has all start offsets. While share groups are switched off, none has any."""
    rows = (row for group in response.groups for topic in group.topics for row in topic.partitions)
    return not any(row.error_code for row in rows) and all(
        group.error_code in (ErrorCode.NONE, ErrorCode.UNSUPPORTED_VERSION) for group in response.groups
    )


def _share_starts_in(response: DescribeShareGroupOffsetsResponse) -> list[CutShareStart]:
    return [
        CutShareStart(
            group_id=group.group_id,
            topic_id=topic.topic_id,
            partition_index=partition.partition_index,
            offset=partition.start_offset,
        )
        for group in response.groups
        for topic in group.topics
        for partition in topic.partitions
        if partition.start_offset >= 0
    ]
