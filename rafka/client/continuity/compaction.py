"""What the checks need to know about the compaction and the retention of a topic."""

from collections.abc import Iterable
from typing import NamedTuple

from rafka.client.configs import config_values, skip_refused
from rafka.client.network.topology import metadata_request
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.metadata.image import TOPIC
from rafka.core.security.acl.model import AclOperation, is_allowed


class TopicCleanup(NamedTuple):
    """How a topic removes records."""

    is_compacted: bool
    limits: tuple[str, ...]
    """The retention settings by which its records expire. Empty if they never do."""

    @property
    def is_table(self) -> bool:
        """Whether the topic keeps the latest record of every key."""
        return self.is_compacted and not self.limits


def look_up_cleanup(topics: Iterable[str]) -> Steps[dict[str, TopicCleanup]]:
    """Return how topics remove records. A topic that is missing, or whose settings are hidden, is left out."""
    request = metadata_request(topics)
    request.include_topic_authorized_operations = True
    # Asking for hidden settings would put a denial into the audit log.
    visible = [
        topic.name
        for topic in (yield from call(request, MetadataResponse)).topics
        if topic.name
        and not topic.error_code
        and is_allowed(AclOperation.DESCRIBE_CONFIGS, topic.topic_authorized_operations)
    ]
    if not visible:
        return {}
    limits = ["retention.ms", "retention.bytes"]
    settings = yield from config_values(TOPIC, visible, ["cleanup.policy", *limits], on_refusal=skip_refused)
    cleanups = {}
    for topic, values in settings.items():
        policy = values.get("cleanup.policy", "")
        active = tuple(name for name in limits if "delete" in policy and int(values.get(name, -1)) >= 0)
        cleanups[topic] = TopicCleanup("compact" in policy, active)
    return cleanups


def expiry_text(topic: str, cleanup: TopicCleanup) -> str:
    """Say that a topic loses the rows of a table, and how to keep them."""
    changes = " ".join(f"--set {name}=-1" for name in cleanup.limits)
    return (
        f"retention deletes the rows in {topic} that have not changed for a while:"
        f" keep them with `rafka topic config {topic} {changes}`"
    )


def cleanup_settings(topic: str) -> Steps[dict[str, str]]:
    """Return a topic's `cleanup.policy` and `delete.retention.ms`, or nothing if its settings are hidden."""
    names = ["cleanup.policy", "delete.retention.ms"]
    settings = yield from config_values(TOPIC, [topic], names, on_refusal=skip_refused)
    return settings.get(topic, {})


def tombstone_retention_ms(topic: str) -> Steps[int | None]:
    """Return a topic's `delete.retention.ms`. None if the topic is not compacted, or its settings are hidden."""
    settings = yield from cleanup_settings(topic)
    return int(settings["delete.retention.ms"]) if "compact" in settings.get("cleanup.policy", "") else None


def growth_text(topic: str, partitions: int) -> str:
    """Return the cause of a divergence of the kind MOVED_KEYS."""
    return f"{topic} has grown to {partitions} partitions, so changed and deleted rows can stay in their old partitions"
