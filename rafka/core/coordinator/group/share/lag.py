"""DescribeShareGroupOffsets for one group: start offsets from the share coordinator, then end offsets from the leaders.

The lag is the number of offsets between the two whose delivery is not complete. Source: KIP-1226.
"""

from typing import Any

from rafka.core.api import describe_share_group_offsets_response as described
from rafka.core.api.describe_share_group_offsets_request import DescribeShareGroupOffsetsRequestGroup
from rafka.core.api.list_offsets_request import ListOffsetsPartition
from rafka.core.api.read_share_group_state_summary_request import PartitionData
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.share.calls import PartitionCalls
from rafka.core.coordinator.group.share.group import ShareGroup
from rafka.core.coordinator.group.share.operation import ShareOperation
from rafka.core.coordinator.share.messages import SUMMARIZE_STATE
from rafka.core.events import Requested
from rafka.core.share.state import NO_START_OFFSET
from rafka.core.types import ZERO_UUID, TopicIdPartition


class ShareLagQuery:
    """One DescribeShareGroupOffsets while it waits for other brokers.

    It runs two operations in turn. `_summarized` takes the start offsets and asks for the end offsets, and
    `_listed` takes those and answers the client. A partition without state gets the start offset -1, and no error.
    """

    def __init__(
        self,
        store: GroupStore,
        event: Requested,
        asked: DescribeShareGroupOffsetsRequestGroup,
        group: ShareGroup,
    ) -> None:
        self._store = store
        self._event = event
        self._with_placed = asked.with_placed
        self._result = described.DescribeShareGroupOffsetsResponseGroup(group_id=group.group_id)
        self._rows: dict[TopicIdPartition, described.DescribeShareGroupOffsetsResponsePartition] = {}
        self._summaries: dict[TopicIdPartition, Any] = {}
        if asked.topics is None:
            for topic in filter(None, map(store.image.topic_by_id, group.initialized)):
                self._add(topic.name, group.initialized[topic.topic_id])
        for request_topic in asked.topics or ():
            self._add(request_topic.topic_name, request_topic.partitions)
        self._keys = [key for key in group.initialized_partitions() if key in self._rows]

    def start(self, update: GroupUpdate) -> None:
        """Park the request, and ask for the start offsets."""
        self._store.park(self._event)
        entries = {key: PartitionData(partition=key[1]) for key in self._keys}
        calls = PartitionCalls(self._store.image, self._result.group_id, SUMMARIZE_STATE, entries)
        ShareOperation(self._store, calls, self._summarized).start(update)

    def _add(self, name: str, indexes: list[int]) -> None:
        topic = self._store.image.topic(name)
        result = described.DescribeShareGroupOffsetsResponseTopic(
            topic_name=name, topic_id=topic.topic_id if topic else ZERO_UUID
        )
        for index in indexes:
            row = described.DescribeShareGroupOffsetsResponsePartition(
                partition_index=index, start_offset=NO_START_OFFSET
            )
            result.partitions.append(self._rows.setdefault((result.topic_id, index), row))
        self._result.topics.append(result)

    def _summarized(self, operation: ShareOperation, update: GroupUpdate) -> None:
        for key in self._keys:
            row = self._rows[key]
            row.error_code = operation.calls.code(key)
            if not row.error_code:
                summary = operation.calls.results[key]
                row.start_offset, row.leader_epoch = summary.start_offset, summary.leader_epoch
                row.is_placed = self._with_placed and summary.is_placed
                # Either number is -1 while it is unknown, and then there is no lag to report.
                if min(summary.start_offset, summary.delivery_complete_count) >= 0:
                    self._summaries[key] = summary
        # The timestamp -1 asks for the end offset.
        entries = {key: ListOffsetsPartition(partition_index=key[1], timestamp=-1) for key in self._summaries}
        calls = PartitionCalls(self._store.image, self._result.group_id, None, entries)
        ShareOperation(self._store, calls, self._listed).start(update)

    def _listed(self, operation: ShareOperation, update: GroupUpdate) -> None:
        for key, summary in self._summaries.items():
            row = self._rows[key]
            row.error_code = operation.calls.code(key)
            if not row.error_code:
                row.lag = max(
                    operation.calls.results[key].offset - row.start_offset - summary.delivery_complete_count,
                    0,
                )
        self._store.answer(
            self._event, described.DescribeShareGroupOffsetsResponse(groups=[self._result]), update
        )
