"""What the checks need to know about the compaction and the retention of a topic."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from rafka.client.cleanup_policies import POLICY, visible_cleanup_settings
from rafka.client.configs import config_values, skip_refused
from rafka.client.script import Steps
from rafka.core.config.resource_types import TOPIC

_LIMITS: Final = ("retention.ms", "retention.bytes")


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
    """Return how topics remove records. A topic is left out if it is missing, or if hidden settings decide that."""
    settings = yield from visible_cleanup_settings(topics, _LIMITS)
    return {topic: cleanup for topic, values in settings.items() if (cleanup := _cleanup_in(values))}


def look_up_tables(topics: Iterable[str]) -> Steps[dict[str, bool]]:
    """Return whether topics are tables. A topic is left out if it is missing, or if hidden settings decide that."""
    are_tables = {}
    for topic, values in (yield from visible_cleanup_settings(topics, _LIMITS)).items():
        if cleanup := _cleanup_in(values):
            are_tables[topic] = cleanup.is_table
        elif POLICY in values and "compact" not in values[POLICY]:
            are_tables[topic] = False
    return are_tables


def _cleanup_in(values: Mapping[str, str]) -> TopicCleanup | None:
    """Return what a topic's visible settings say, or None if they do not suffice."""
    policy = values.get(POLICY)
    if policy is None or ("delete" in policy and values.keys().isdisjoint(_LIMITS)):
        return None
    active = tuple(name for name in _LIMITS if "delete" in policy and int(values.get(name, -1)) >= 0)
    return TopicCleanup("compact" in policy, active)


def keeping_command(topic: str, cleanup: TopicCleanup) -> str:
    """Return the command that removes a topic's retention limits, in backticks."""
    changes = " ".join(f"--set {name}=-1" for name in cleanup.limits)
    return f"`rafka topic config {topic} {changes}`"


def expiry_text(topic: str, cleanup: TopicCleanup) -> str:
    """Say that a topic loses the rows of a table, and how to keep them."""
    return (
        f"retention deletes the rows in {topic} that have not changed for a while:"
        f" keep them with {keeping_command(topic, cleanup)}"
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
