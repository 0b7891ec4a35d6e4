"""Automatic topic creation, triggered by a Metadata request or the first FindCoordinator of a kind.

Source: `AutoTopicCreationManager` of Kafka 4.4, which reports an unknown topic and creates it later. Here the
response waits for the commit and describes the new topic.
"""

from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig
from rafka.core.config.coordinators import STATE_TOPIC_PREFIXES
from rafka.core.config.quorum import DEFAULT_REPLICAS
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.features import SHARE_FEATURE, TRANSACTION_FEATURE
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.creation import (
    USE_DEFAULT,
    TopicPlan,
    default_count,
    default_factor,
    plan_topic,
)
from rafka.core.metadata.topics.names import (
    AUDIT_TOPIC,
    CLUSTER_METADATA,
    CONSUMER_OFFSETS,
    OTHER_INTERNAL,
    REMOTE_EXTENTS,
    SHARE_GROUP_STATE,
    TRANSACTION_STATE,
    wrong_with,
)

_FEATURES: Final = {TRANSACTION_STATE: TRANSACTION_FEATURE, SHARE_GROUP_STATE: SHARE_FEATURE}
_STATE_CONFIGS: Final = {
    TRANSACTION_STATE: {
        "cleanup.policy": "compact",
        "compression.type": "uncompressed",
        "unclean.leader.election.enable": "false",
    },
    SHARE_GROUP_STATE: {"cleanup.policy": "delete", "compression.type": "producer", "retention.ms": "-1"},
}


def all_brokers_can_host(name: str, image: Image) -> bool:
    """Whether every broker can replicate a topic. A broker that lacks a coordinator ignores that coordinator's
    topic.
    """
    feature = _FEATURES.get(name)
    return feature is None or all(feature in broker.features for broker in image.brokers.values())


def has_coordinator(name: str, image: Image) -> bool:
    """Whether the coordinator of an internal topic is on: by its feature, or at level 0 if its topic exists."""
    return image.features.get(_FEATURES[name], 0) > 0 or (
        name in image.topics and all_brokers_can_host(name, image)
    )


def plan_automatic(name: str, context: ControllerContext) -> TopicPlan | Refusal:
    """Plan an automatically created topic."""
    if name in (CLUSTER_METADATA, AUDIT_TOPIC, REMOTE_EXTENTS) or (
        name in OTHER_INTERNAL and not has_coordinator(name, context.image)
    ):
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    plan = plan_topic(describe_automatic(name, context), context)
    if isinstance(plan, TopicPlan) and not context.may_mutate(len(plan.topic.partitions)):
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)  # the client asks again
    return plan


def describe_automatic(name: str, context: ControllerContext) -> CreatableTopic:
    """Return the CreateTopics entry of an automatically created topic."""
    if name in OTHER_INTERNAL:
        return _state_topic(name, context)
    return _offsets(context) if name == CONSUMER_OFFSETS else _plain(name, context)


def absent(name: str) -> Refusal:
    """Return the error for a missing topic or an invalid name."""
    if wrong_with(name) is not None:
        return Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION)
    return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def _plain(name: str, context: ControllerContext) -> CreatableTopic:
    is_factor_set = DEFAULT_REPLICAS in context.settings.given
    return CreatableTopic(
        name=name,
        num_partitions=default_count(name, context),
        replication_factor=default_factor(name, context) if is_factor_set else USE_DEFAULT,
    )


def _offsets(context: ControllerContext) -> CreatableTopic:
    """Describe `__consumer_offsets`, a compacted topic."""
    configs = {
        "cleanup.policy": "compact",
        "compression.type": "producer",
        "segment.bytes": str(context.settings.offsets_topic_segment_bytes),
    }
    return CreatableTopic(
        name=CONSUMER_OFFSETS,
        num_partitions=context.settings.offsets_topic_num_partitions,
        replication_factor=context.settings.offsets_topic_replication_factor,
        configs=[CreatableTopicConfig(name=name, value=text) for name, text in configs.items()],
    )


def _state_topic(name: str, context: ControllerContext) -> CreatableTopic:
    """Describe the topic of the transaction or share coordinator."""
    settings, prefix = context.settings, STATE_TOPIC_PREFIXES[name]
    configs = _STATE_CONFIGS[name] | {
        "min.insync.replicas": str(settings.number(f"{prefix}.min.isr")),
        "segment.bytes": str(max(settings.number(f"{prefix}.segment.bytes"), 1 << 20)),
    }
    return CreatableTopic(
        name=name,
        num_partitions=settings.number(f"{prefix}.num.partitions"),
        replication_factor=settings.number(f"{prefix}.replication.factor")
        or settings.offsets_topic_replication_factor,
        configs=[CreatableTopicConfig(name=key, value=text) for key, text in configs.items()],
    )
