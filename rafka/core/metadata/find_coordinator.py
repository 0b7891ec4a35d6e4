"""FindCoordinator: the coordinator of a key is the leader of its partition of an internal topic.

The first request creates that topic and is answered once it exists. The topics for transactions and share groups are
created only if their feature is on.

Source: `KafkaApis.getCoordinator` of Kafka 4.4.
"""

import re
from typing import Final

from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.find_coordinator_response import Coordinator, FindCoordinatorResponse
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.image import TopicImage
from rafka.core.metadata.nodes.addresses import AdvertisedNode, address_of
from rafka.core.metadata.topics.auto_creation import has_coordinator, plan_automatic
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE

_TOPICS: Final = {0: CONSUMER_OFFSETS, 1: TRANSACTION_STATE, 2: SHARE_GROUP_STATE}
"""By key type."""
_SHARE_KEY: Final = r"(?s).+:[\w-]{22}:\d{1,10}"
"""Group id, topic id and partition."""


def find_coordinator(request: FindCoordinatorRequest, context: ControllerContext) -> ControllerResult:
    """Answer a FindCoordinator: one key up to version 3, then any number."""
    records: list[Message] = []
    topic = _internal_topic(request, context, records)
    keys = request.coordinator_keys if context.version >= 4 else [request.key]
    coordinators = [_coordinator(key, topic, context) for key in keys]
    if context.version >= 4:
        return ControllerResult(FindCoordinatorResponse(coordinators=coordinators), records)
    only = coordinators[0]
    return ControllerResult(
        FindCoordinatorResponse(
            error_code=only.error_code,
            error_message=only.error_message,
            node_id=only.node_id,
            host=only.host,
            port=only.port,
        ),
        records,
    )


def _internal_topic(
    request: FindCoordinatorRequest, context: ControllerContext, records: list[Message]
) -> TopicImage | Refusal:
    """Return the coordinators' topic, and plan its creation if it is missing."""
    name = _TOPICS.get(request.key_type)
    if name is None or (name == SHARE_GROUP_STATE and context.version < 6):
        return Refusal(ErrorCode.INVALID_REQUEST, f"There is no coordinator of type {request.key_type}.")
    topic = context.image.topic(name)
    if topic is not None:
        return topic
    if name != CONSUMER_OFFSETS and not has_coordinator(name, context.image):
        return _turned_off(name)
    plan = plan_automatic(name, context)
    if isinstance(plan, Refusal):
        return Refusal(ErrorCode.COORDINATOR_NOT_AVAILABLE, plan.message)
    records += plan.records()
    return plan.topic


def _turned_off(name: str) -> Refusal:
    if name == SHARE_GROUP_STATE:
        return Refusal(
            ErrorCode.UNSUPPORTED_VERSION, "Share groups are off: upgrade the feature share.version."
        )
    # The only code that stops every client: librdkafka retries any other for ever.
    code = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    return Refusal(code, "Transactions are off: raise transaction.version with `rafka feature upgrade`.")


def _coordinator(key: str, topic: TopicImage | Refusal, context: ControllerContext) -> Coordinator:
    if isinstance(topic, Refusal):
        return _no_coordinator(key, topic)
    if topic.name == SHARE_GROUP_STATE and not re.fullmatch(_SHARE_KEY, key):
        return _no_coordinator(
            key, Refusal(ErrorCode.INVALID_REQUEST, "The key is not groupId:topicId:partition.")
        )
    leader = _leader_of(key, topic, context)
    if leader is None:
        return _no_coordinator(
            key, Refusal(ErrorCode.COORDINATOR_NOT_AVAILABLE, "The coordinator has no leader.")
        )
    return Coordinator(
        key=key, node_id=leader.node_id, host=leader.host, port=leader.port, error_message=None
    )


def _leader_of(key: str, topic: TopicImage, context: ControllerContext) -> AdvertisedNode | None:
    if not topic.partitions:
        return None
    partition = topic.partitions[context.group_partition(key, len(topic.partitions))]
    return address_of(partition.leader, context)


def _no_coordinator(key: str, refusal: Refusal) -> Coordinator:
    return Coordinator(
        key=key, node_id=-1, host="", port=-1, error_code=refusal.code, error_message=refusal.message
    )
