"""The layout and settings of the internal topic `__remote_extents`.

The topic lists the objects that hold the records of tiered topics. Without it no record in the object store can be
found, so clients may neither delete it nor weaken its settings.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig
from rafka.core.config.remote.tiering import is_tiered
from rafka.core.config.throttled import FOLLOWER_REPLICAS, LEADER_REPLICAS
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.topics.names import REMOTE_EXTENTS

EXTENTS_CONFIGS: Final = {  # set on the topic, because clients can alter the brokers' defaults
    "cleanup.policy": "compact",
    "segment.bytes": str(16 << 20),
    "flush": "fsync",
    "min.insync.replicas": "2",
    "unclean.leader.election.enable": "false",
}
_ALTERABLE: Final = ("min.insync.replicas", "segment.bytes", "segment.ms", LEADER_REPLICAS, FOLLOWER_REPLICAS)


def extents_topic(context: ControllerContext) -> CreatableTopic | Refusal:
    """Return the topic as it is created, whoever asks for it."""
    if not _has_tiered_topics(context):
        return Refusal(
            ErrorCode.POLICY_VIOLATION, f"{REMOTE_EXTENTS} is created with the first tiered topic."
        )
    return CreatableTopic(
        name=REMOTE_EXTENTS,
        num_partitions=1,
        replication_factor=context.settings.offsets_topic_replication_factor,
        configs=[CreatableTopicConfig(name=name, value=text) for name, text in EXTENTS_CONFIGS.items()],
    )


def refusal_while_tiered(context: ControllerContext) -> Refusal | None:
    """Refuse to delete the topic while a topic is tiered."""
    if _has_tiered_topics(context):
        return Refusal(
            ErrorCode.POLICY_VIOLATION, f"{REMOTE_EXTENTS} cannot be deleted while a topic is tiered."
        )
    return None


def refusal_of_configs(name: str, after: Mapping[str, str], context: ControllerContext) -> Refusal | None:
    """Refuse a change of the topic's settings that could lose records. `after` has the settings that would result."""
    before = context.image.own_config(name)
    if name != REMOTE_EXTENTS or not before:
        return None
    if any(before.get(key) != after.get(key) for key in (*before, *after) if key not in _ALTERABLE):
        return Refusal(ErrorCode.POLICY_VIOLATION, f"Of {name}, only {', '.join(_ALTERABLE)} can change.")
    return None


def _has_tiered_topics(context: ControllerContext) -> bool:
    return any(map(is_tiered, context.image.topic_configs.values()))
