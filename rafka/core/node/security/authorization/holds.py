"""Placing or lifting a legal hold needs AlterConfigs on the cluster, besides the permissions on the topic.

A hold on a fork also blocks the erasures of the topics that the fork descends from. With the topic's permissions alone,
everyone who may fork a topic could therefore block its erasures.
"""

from typing import Any

from rafka.core.config.topic import LEGAL_HOLD, is_held
from rafka.core.metadata.decision import Refusal
from rafka.core.node.security.authorization import rights
from rafka.core.node.security.authorization.access import RequestAccess
from rafka.core.security.acl.model import CLUSTER_NAME


def refusal_of_created_hold(access: RequestAccess, configs: list[Any]) -> Refusal | None:
    """Check the hold among a topic's settings in CreateTopics."""
    sets_hold = any(is_held({config.name: (config.value or "").strip().lower()}) for config in configs)
    return access.refusal(rights.ALTER_CLUSTER_CONFIGS, CLUSTER_NAME) if sets_hold else None


def refusal_of_altered_hold(access: RequestAccess, configs: list[Any]) -> Refusal | None:
    """Check the hold among a topic's settings in AlterConfigs or IncrementalAlterConfigs."""
    names_hold = any(config.name == LEGAL_HOLD for config in configs)
    return access.refusal(rights.ALTER_CLUSTER_CONFIGS, CLUSTER_NAME) if names_hold else None
