"""AlterPartition: a partition leader proposes a new ISR, and the controller validates it.

The change is made only if the request's leader epoch and partition epoch are current. An ISR member must be
registered, neither fenced nor shutting down, in an online directory, and, from version 3 on, of the
incarnation that the leader has heard from (KIP-903): a broker that restarted may have lost records. A leader
may propose the present ISR, to confirm it (`partition_change.py`).

    NOT_CONTROLLER           the leader knows more than this node, which is the active controller no longer
    FENCED_LEADER_EPOCH      another epoch has begun
    INVALID_UPDATE_VERSION   the partition has changed since
    INELIGIBLE_REPLICA       a proposed member cannot be in the ISR now; retry later
    NEW_LEADER_ELECTED       accepted, and the change completes a reassignment that replaces the leader

Source: `ReplicationControlManager.alterPartition` of Kafka 4.4; KIP-497, KIP-704, KIP-841, KIP-903.
"""

from collections.abc import Sequence

from rafka.core.api.alter_partition_request import (
    AlterPartitionRequest,
    BrokerState,
    PartitionData,
    TopicData,
)
from rafka.core.api.alter_partition_response import AlterPartitionResponse
from rafka.core.api.alter_partition_response import PartitionData as PartitionResult
from rafka.core.api.alter_partition_response import TopicData as TopicResult
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import TopicImage
from rafka.core.metadata.nodes.broker_transitions import change_of
from rafka.core.metadata.partition_image import RECOVERED, RECOVERING, PartitionImage

_ANY_EPOCH = -1


def alter_partition(request: AlterPartitionRequest, context: ControllerContext) -> ControllerResult:
    """Answer an AlterPartition; each partition has its own outcome."""
    broker = context.image.brokers.get(request.broker_id)
    if broker is None or broker.epoch != request.broker_epoch:
        return ControllerResult(AlterPartitionResponse(error_code=ErrorCode.STALE_BROKER_EPOCH), [])
    draft = Draft(context.image)
    topics = [_topic(topic, request.broker_id, draft, context) for topic in request.topics]
    return ControllerResult(AlterPartitionResponse(topics=topics), draft.records)


def _topic(wanted: TopicData, leader: int, draft: Draft, context: ControllerContext) -> TopicResult:
    topic = context.image.topic_by_id(wanted.topic_id)
    partitions = [
        _refused(partition, ErrorCode.UNKNOWN_TOPIC_ID)
        if topic is None
        else _partition(partition, topic, leader, draft, context)
        for partition in wanted.partitions
    ]
    return TopicResult(topic_id=wanted.topic_id, partitions=partitions)


def _partition(
    wanted: PartitionData, topic: TopicImage, leader: int, draft: Draft, context: ControllerContext
) -> PartitionResult:
    if not 0 <= wanted.partition_index < len(topic.partitions):
        return _refused(wanted, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    members = (
        wanted.new_isr_with_epochs
        if context.version >= 3
        else [BrokerState(broker_id=node_id, broker_epoch=_ANY_EPOCH) for node_id in wanted.new_isr]
    )
    isr = tuple(member.broker_id for member in members)
    before = draft.partition(topic, wanted.partition_index)
    code = (
        _outdated(wanted, before, leader)
        or _impossible(wanted, before, isr)
        or _ineligible(members, before, draft)
    )
    if code:
        return _refused(wanted, code)
    change = change_of(draft, topic, before)
    # `is_confirmed` says that the leader itself has asked for this ISR.
    change.isr, change.is_confirmed = isr, True
    change.leader_recovery_state = wanted.leader_recovery_state
    # This applies the change to the draft.
    change.decide()
    after = draft.partition(topic, wanted.partition_index)
    if after.leader != leader:
        # The change is accepted, but it has given the partition another leader, and the code tells the old one.
        return _refused(wanted, ErrorCode.NEW_LEADER_ELECTED)
    return PartitionResult(
        partition_index=after.index,
        leader_id=after.leader,
        leader_epoch=after.leader_epoch,
        isr=list(after.isr),
        leader_recovery_state=after.leader_recovery_state,
        partition_epoch=after.partition_epoch,
    )


def _outdated(wanted: PartitionData, before: PartitionImage, leader: int) -> ErrorCode:
    """Check the request's leader and epochs against the partition."""
    if wanted.leader_epoch > before.leader_epoch or wanted.partition_epoch > before.partition_epoch:
        return ErrorCode.NOT_CONTROLLER
    if wanted.leader_epoch < before.leader_epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    if leader != before.leader:
        return ErrorCode.INVALID_REQUEST
    if wanted.partition_epoch < before.partition_epoch:
        return ErrorCode.INVALID_UPDATE_VERSION
    return ErrorCode.NONE


def _impossible(wanted: PartitionData, before: PartitionImage, isr: Sequence[int]) -> ErrorCode:
    """Check that the proposed ISR and recovery state are well-formed."""
    recovery = wanted.leader_recovery_state
    is_isr = len(dict.fromkeys(isr)) == len(isr) and all(node_id in before.replicas for node_id in isr)
    if not is_isr or before.leader not in isr or recovery not in (RECOVERED, RECOVERING):
        return ErrorCode.INVALID_REQUEST
    if recovery == RECOVERING and (len(isr) > 1 or before.leader_recovery_state == RECOVERED):
        return ErrorCode.INVALID_REQUEST
    return ErrorCode.NONE


def _ineligible(members: Sequence[BrokerState], before: PartitionImage, draft: Draft) -> ErrorCode:
    """Check that every proposed member may be in the ISR."""
    for member in members:
        broker = draft.broker(member.broker_id)
        # A member of the ISR must be able to lead: its broker is active, and its log directory is online.
        if broker is None or not draft.may_lead(member.broker_id, before):
            return ErrorCode.INELIGIBLE_REPLICA
        if member.broker_epoch not in (_ANY_EPOCH, broker.epoch):
            return ErrorCode.INELIGIBLE_REPLICA
    return ErrorCode.NONE


def _refused(wanted: PartitionData, code: ErrorCode) -> PartitionResult:
    return PartitionResult(partition_index=wanted.partition_index, error_code=code)
