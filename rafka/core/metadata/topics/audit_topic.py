"""The layout and settings of the topic that holds the audit log. No client can weaken them, not even a super user.

The entries of the audit log form one hash chain, so the topic has one partition.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig
from rafka.core.config.security.audit import AUDIT_ENABLE, AUDIT_RETENTION, is_audited
from rafka.core.config.throttled import FOLLOWER_REPLICAS, LEADER_REPLICAS
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.topics.names import AUDIT_TOPIC

_CONFIGS: Final = {  # set on the topic, because clients can alter the brokers' defaults
    "cleanup.policy": "delete",
    "retention.bytes": "-1",
    "segment.bytes": str(100 << 20),
    "segment.ms": "86400000",
    "flush": "fsync",
    "min.insync.replicas": "2",
    "unclean.leader.election.enable": "false",
}
_ALTERABLE: Final = ("retention.ms", LEADER_REPLICAS, FOLLOWER_REPLICAS)
ONE_PARTITION: Final = Refusal(ErrorCode.POLICY_VIOLATION, f"{AUDIT_TOPIC} is one chain in one partition.")


def audit_topic(context: ControllerContext) -> CreatableTopic:
    """Return the topic as it is created, whoever asks for it."""
    configs = _CONFIGS | {"retention.ms": str(context.settings.number(AUDIT_RETENTION))}
    return CreatableTopic(
        name=AUDIT_TOPIC,
        num_partitions=1,
        replication_factor=context.settings.offsets_topic_replication_factor,
        configs=[CreatableTopicConfig(name=name, value=text) for name, text in configs.items()],
    )


def refusal_of_deletion(name: str, context: ControllerContext) -> Refusal | None:
    """Refuse to delete the audit topic while the audit log is on."""
    if name == AUDIT_TOPIC and is_audited(context.settings.given):
        return Refusal(ErrorCode.POLICY_VIOLATION, f"{name} cannot be deleted while {AUDIT_ENABLE} is true.")
    return None


def refusal_of_configs(name: str, after: Mapping[str, str], context: ControllerContext) -> Refusal | None:
    """Refuse a change of the audit topic's settings that could lose records. `after` has the settings that would
    result.
    """
    if name != AUDIT_TOPIC:
        return None
    before, retention_min_ms = context.image.own_config(name), context.settings.number(AUDIT_RETENTION)
    changed = [key for key in (*before, *after) if before.get(key) != after.get(key)]
    is_too_short = "retention.ms" in changed and 0 <= int(after.get("retention.ms", 0)) < retention_min_ms
    if is_too_short or any(key not in _ALTERABLE for key in changed):
        return Refusal(
            ErrorCode.POLICY_VIOLATION,
            f"Only retention.ms of {name} can change: to -1, or to at least {AUDIT_RETENTION}={retention_min_ms}.",
        )
    return None
