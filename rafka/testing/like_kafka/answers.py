"""Makes one node answer its clients as Kafka would, by refusing or changing requests and by changing responses."""

from functools import partial
from typing import Any

from rafka.core.api.add_offsets_to_txn_request import AddOffsetsToTxnRequest
from rafka.core.api.add_partitions_to_txn_request import AddPartitionsToTxnRequest
from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.api.describe_configs_request import DescribeConfigsRequest
from rafka.core.api.end_txn_request import EndTxnRequest
from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from rafka.core.api.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC
from rafka.core.coordinator.transaction.requests import is_from_broker, response_to, transactional_id_of
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.metadata.topics.names import TRANSACTION_STATE
from rafka.core.node.node import Node
from rafka.core.shape import evolve
from rafka.core.types import MonoNs
from rafka.testing.aims import ResponseEdit
from rafka.testing.like_kafka import groups, producers, topics
from rafka.testing.refusals import refusal

COORDINATOR_TOPICS = {0: OFFSETS_TOPIC, 1: TRANSACTION_STATE}
"""The internal topic behind each `key_type` of FindCoordinator."""


class KafkaAnswers:
    """The differences between one node and Kafka. For each request, call the methods in the order of this class."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._new_topics = topics.NewTopics()
        self._new_patterns = groups.NewPatterns(node)
        self._transactions = producers.EndingTransactions(node)
        self._asked_key_types: set[int] = set()
        """The kinds of coordinator that a client has looked for at this node."""
        node.log_manager.rolls_quiet_logs = False

    def refusal_of(self, event: Requested, now: MonoNs) -> Message | None:
        """Return the response to a request that Kafka refuses although Rafka would carry it out."""
        match request := event.body:
            case EndTxnRequest():
                self._transactions.add(request.transactional_id, now)
            case AddPartitionsToTxnRequest() | AddOffsetsToTxnRequest() | InitProducerIdRequest():
                if not is_from_broker(event) and self._transactions.refuses(transactional_id_of(event), now):
                    return response_to(event, ErrorCode.CONCURRENT_TRANSACTIONS)
            case ConsumerGroupHeartbeatRequest() | StreamsGroupHeartbeatRequest():
                if groups.repeats_static_join(self._node, request):
                    return refusal(event, ErrorCode.UNRELEASED_INSTANCE_ID)
            case _:
                pass
        return None

    def adapted(self, event: Requested) -> Requested:
        """Return the request that the node gets instead of the client's."""
        if isinstance(event.body, ConsumerGroupHeartbeatRequest):
            return evolve(event, body=self._new_patterns.delayed_in(event.body))
        return event

    def edit_for(self, event: Requested, now: MonoNs) -> ResponseEdit | None:
        """Return the change that turns the response to a request into Kafka's, or None if the two are the same."""
        image = self._node.image
        match request := event.body:
            case MetadataRequest():
                names = {topic.name for topic in request.topics or () if topic.name}
                missing = {name for name in names if image.topic(name) is None}
                return partial(self._new_topics.hidden_in, missing, now) if names else None
            case CreateTopicsRequest() if request.timeout_ms <= 0 and not request.validate_only:
                return partial(topics.timed_out, "topics")
            case DeleteTopicsRequest() if request.timeout_ms <= 0:
                return partial(topics.timed_out, "responses")
            case DescribeConfigsRequest():
                return partial(topics.with_default_retention, self._node.settings.given)
            case FetchRequest() if request.session_epoch > 0:
                return topics.with_deleted_topics_unknown
            case ProduceRequest() if verdicts := producers.sequence_verdicts(self._node, request):
                return partial(producers.with_verdicts, verdicts, image)
            case InitProducerIdRequest() if self._transactions.is_open(request.transactional_id or ""):
                return partial(_still_aborting, event)
            case FindCoordinatorRequest() if self._is_first_search(request.key_type):
                return partial(_without_coordinator, event)
            case ConsumerGroupHeartbeatRequest() if request.member_epoch >= 0:
                config = group_config(image, request.group_id)
                return partial(groups.with_interval, config.consumer_heartbeat_interval_ms)
            case ShareGroupHeartbeatRequest() if request.member_epoch >= 0:
                config = group_config(image, request.group_id)
                return partial(groups.with_interval, config.share_heartbeat_interval_ms)
            case _:
                return None

    def _is_first_search(self, key_type: int) -> bool:
        """Return whether Kafka would still lack a coordinator's topic, which a test's helpers may have created."""
        if key_type not in COORDINATOR_TOPICS:
            return False
        is_first = key_type not in self._asked_key_types
        self._asked_key_types.add(key_type)
        return is_first or self._node.image.topic(COORDINATOR_TOPICS[key_type]) is None


def _without_coordinator(event: Requested, response: Any) -> Message:
    """Kafka creates the coordinator's topic in the background. Another error, such as a refusal, stays."""
    if response.error_code or any(coordinator.error_code for coordinator in response.coordinators):
        unchanged: Message = response
        return unchanged
    return refusal(event, ErrorCode.COORDINATOR_NOT_AVAILABLE)


def _still_aborting(event: Requested, response: Any) -> Message:
    """Kafka only begins to abort the open transaction, and makes the producer ask again."""
    edited: Message = (
        response if response.error_code else response_to(event, ErrorCode.CONCURRENT_TRANSACTIONS)
    )
    return edited
