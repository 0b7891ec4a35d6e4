"""AlterShareGroupOffsets, DeleteShareGroupOffsets and DeleteGroups, for share groups without members (KIP-932).

A share group's offsets are not stored by the group coordinator, but as delivery state at the share coordinator.
Each request is therefore parked, that is, kept unanswered, while `StatePartitions` has the share coordinator make
the change. A callback then builds the response. After an error the request can be repeated.
"""

from rafka.core.api import alter_share_group_offsets_response as altered
from rafka.core.api import delete_share_group_offsets_response as deleted
from rafka.core.api.alter_share_group_offsets_request import AlterShareGroupOffsetsRequest
from rafka.core.api.delete_groups_response import DeletableGroupResult, DeleteGroupsResponse
from rafka.core.api.delete_share_group_offsets_request import DeleteShareGroupOffsetsRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group import notes
from rafka.core.coordinator.group.modern.group import GroupError
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.share.group import ShareGroup
from rafka.core.coordinator.group.share.membership import find_group, raise_epoch
from rafka.core.coordinator.group.share.operation import ShareOperation
from rafka.core.coordinator.group.share.state_partitions import StatePartitions
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import bind
from rafka.core.shape import mutable
from rafka.core.share.state import NO_START_OFFSET
from rafka.core.types import ZERO_UUID, Uuid


@mutable(repr=False)
class ShareGroupAdmin:
    """The admin requests of one shard. Each method parks its request, or raises GroupError."""

    states: StatePartitions

    def alter_offsets(
        self,
        event: Requested,
        request: AlterShareGroupOffsetsRequest,
        client: ClientIdentity,
        update: GroupUpdate,
    ) -> None:
        """Set start offsets, and discard all delivery state after them. A missing group is created."""
        group = self._begin(event, request.group_id, update, may_create=True)
        offsets = {
            (topic.topic_id, partition.partition_index): max(partition.start_offset, NO_START_OFFSET)
            for request_topic in request.topics
            if (topic := self.states.store.image.topic(request_topic.topic_name)) is not None
            for partition in request_topic.partitions
            if 0 <= partition.partition_index < len(topic.partitions)
        }
        raise_epoch(self.states.store, group, update)  # fences an earlier reset that is still under way
        self.states.initialize(
            group, offsets, event, bind(self._altered, client), update, is_placed=request.is_placed
        )

    def delete_offsets(
        self,
        event: Requested,
        request: DeleteShareGroupOffsetsRequest,
        client: ClientIdentity,
        update: GroupUpdate,
    ) -> None:
        """Delete the state of topics."""
        group = self._begin(event, request.group_id, update)
        requested_ids = {self._id_of(topic.topic_name) for topic in request.topics}
        self.states.delete(
            group,
            requested_ids.intersection(group.topics_with_state()),
            event,
            bind(self._offsets_deleted, client),
            update,
        )

    def delete_group(
        self, event: Requested, group_id: str, client: ClientIdentity, update: GroupUpdate
    ) -> None:
        """Delete all state of a group, and then the group."""
        group = self._begin(event, group_id, update)
        self.states.delete(group, group.topics_with_state(), event, bind(self._group_deleted, client), update)

    def _begin(
        self, event: Requested, group_id: str, update: GroupUpdate, *, may_create: bool = False
    ) -> ShareGroup:
        """Check that the group is empty and has no other change in progress, and park the request. Raises
        GroupError.
        """
        if not group_id:
            raise GroupError(ErrorCode.INVALID_GROUP_ID)
        group = find_group(self.states, group_id, update, may_create=may_create)
        if not group.is_empty:
            raise GroupError(ErrorCode.NON_EMPTY_GROUP, "Stop the group's consumers first.")
        if group_id in self.states.in_progress:
            raise GroupError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "The group's offsets are being changed.")
        self.states.store.park(event)
        return group

    def _id_of(self, name: str) -> Uuid:
        topic = self.states.store.image.topic(name)
        return ZERO_UUID if topic is None else topic.topic_id

    def _altered(self, client: ClientIdentity, operation: ShareOperation, update: GroupUpdate) -> None:
        event = operation.event
        response = altered.AlterShareGroupOffsetsResponse()
        assert event is not None
        assert isinstance(event.body, AlterShareGroupOffsetsRequest)
        for topic in event.body.topics:
            result = altered.AlterShareGroupOffsetsResponseTopic(
                topic_name=topic.topic_name, topic_id=self._id_of(topic.topic_name)
            )
            result.partitions = [
                altered.AlterShareGroupOffsetsResponsePartition(
                    partition_index=partition.partition_index,
                    error_code=operation.calls.code((result.topic_id, partition.partition_index)),
                )
                for partition in topic.partitions
            ]
            # For the log line: each partition's offset before, which is not known here, and after.
            moves = {
                partition.partition_index: (None, partition.start_offset)
                for partition, outcome in zip(topic.partitions, result.partitions, strict=True)
                if not outcome.error_code
            }
            if moves:
                update.notes.append(notes.offsets_reset(event.body.group_id, topic.topic_name, moves, client))
            response.responses.append(result)
        self.states.store.answer(event, response, update)

    def _offsets_deleted(
        self, client: ClientIdentity, operation: ShareOperation, update: GroupUpdate
    ) -> None:
        event = operation.event
        response = deleted.DeleteShareGroupOffsetsResponse()
        assert event is not None
        assert isinstance(event.body, DeleteShareGroupOffsetsRequest)
        # A topic's result is the first error among its partitions.
        codes: dict[Uuid, ErrorCode] = {}
        for key in operation.calls.entries:
            codes[key[0]] = codes.get(key[0]) or operation.calls.code(key)
        for topic in event.body.topics:
            result = deleted.DeleteShareGroupOffsetsResponseTopic(topic_name=topic.topic_name)
            if (topic_id := self._id_of(topic.topic_name)) in codes:
                result.topic_id, result.error_code = topic_id, codes[topic_id]
            else:
                result.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                result.error_message = "The group has no offsets in this topic."
            response.responses.append(result)
        if topic_names := [result.topic_name for result in response.responses if not result.error_code]:
            update.notes.append(notes.offsets_deleted(event.body.group_id, topic_names, client))
        self.states.store.answer(event, response, update)

    def _group_deleted(self, client: ClientIdentity, operation: ShareOperation, update: GroupUpdate) -> None:
        store = self.states.store
        group_id = operation.calls.group_id
        group = self.states.groups.get(group_id)
        code = ErrorCode.COORDINATOR_NOT_AVAILABLE
        # The group is removed only if no member has joined meanwhile, and no existing topic has state left.
        if (
            group is not None
            and group.is_empty
            and not any(map(store.image.topic_by_id, group.topics_with_state()))
        ):
            store.remove(group, update)
            update.notes.append(notes.group_deleted(group_id, client))
            code = ErrorCode.NONE
        assert operation.event is not None
        store.answer(operation.event, group_deletion_response(group_id, code), update)


def group_deletion_response(group_id: str, code: ErrorCode) -> DeleteGroupsResponse:
    """Return the response to a DeleteGroups for one group."""
    return DeleteGroupsResponse(results=[DeletableGroupResult(group_id=group_id, error_code=code)])
