"""Creates the mirror's copy of a topic, and keeps the copy's settings in step with the original's."""

import re
from collections.abc import Mapping

import attrs

from rafka.client.blocking import Admin
from rafka.client.capabilities import ask_is_rafka
from rafka.client.protections import unencrypted_text
from rafka.client.reports.descriptions import ConfigEntry, TopicDescription
from rafka.connect.cluster import ensure_topic
from rafka.connect.errors import FatalError
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.sources import DYNAMIC_TOPIC
from rafka.core.config.topic import SCHEMA_VALIDATION

ALWAYS_COPIED = ("cleanup.policy", "retention.ms", "retention.bytes", "max.message.bytes")
"""Copied also where they are the cluster's defaults, since other defaults would lose or refuse records."""
LOCAL = re.compile(
    r"min\.insync\.replicas|unclean\..*|.*\.throttled\.replicas|message\.timestamp\..*|message\.format\..*"
    r"|remote\..*|diskless\..*|local\..*|confluent\..*|encryption\..*|mirror\..*|read\.only"
)
"""Settings that belong to a cluster rather than to its records. They are neither copied nor reset.

Three of them get fixed values instead (KEEPING_TIMESTAMPS).
"""
ANY_TIME = str((1 << 63) - 1)
KEEPING_TIMESTAMPS = {
    "message.timestamp.type": "CreateTime",
    "message.timestamp.before.max.ms": ANY_TIME,
    "message.timestamp.after.max.ms": ANY_TIME,
}
"""The settings with which a copy accepts and keeps the original timestamp of every record."""


@attrs.frozen
class MirroredTopic:
    """A topic of the other cluster."""

    description: TopicDescription
    configs: Mapping[str, ConfigEntry]

    @property
    def can_be_padded(self) -> bool:
        """Whether a new copy can be "padded", so that its offsets begin where the original's do.

        Padding appends records without keys and then deletes them, which a compacted topic does not allow.
        """
        return self.configs["cleanup.policy"].value == "delete"

    @property
    def batch_bytes_max(self) -> int:
        return int(self.configs["max.message.bytes"].value or 1 << 20)


def conform(admin: Admin, name: str, original: MirroredTopic) -> None:
    """Give a copy the partitions and settings of its original. A setting that this cluster lacks is left out."""
    count = len(original.description.partitions)
    if len(admin.describe_topic(name).partitions) < count:
        admin.create_partitions(name, count)
    wanted = KEEPING_TIMESTAMPS | {
        key: entry.value
        for key, entry in original.configs.items()
        if (entry.source == DYNAMIC_TOPIC or key in ALWAYS_COPIED) and not LOCAL.fullmatch(key)
    }
    changes: dict[str, str | None] = {}
    present_configs = admin.describe_configs(name)
    for key, present in present_configs.items():
        if key in wanted:
            if wanted[key] != present.value:
                changes[key] = wanted[key]
        elif present.source == DYNAMIC_TOPIC and key in original.configs and not LOCAL.fullmatch(key):
            changes[key] = None
    limit = present_configs["max.message.bytes"]
    if limit.source == DYNAMIC_TOPIC and int(limit.value or 0) > original.batch_bytes_max:
        # Never lower the copy's own limit. It may have been raised for older records of the original, or for a
        # record that has grown by the header with its original offset.
        changes.pop(limit.name, None)
    if changes:
        admin.alter_configs(name, changes)


def make_room(admin: Admin, name: str, size_bytes: int) -> dict[str, str]:
    """Raise a copy's limits to take a batch of this size, with a quarter to spare. Return the changed settings."""
    configs, wanted = admin.describe_configs(name), size_bytes + size_bytes // 4
    limits = (
        key for key in ("max.message.bytes", "segment.bytes") if int(configs[key].value or 0) < size_bytes
    )
    return _altered(admin, name, dict.fromkeys(limits, str(wanted)))


def lift_rules(admin: Admin, name: str) -> dict[str, str]:
    """Let a copy take records without keys or schemas, until it is next conformed; return the changes."""
    configs = admin.describe_configs(name)
    changes = {key: "false" for key in SCHEMA_VALIDATION if key in configs and configs[key].value == "true"}
    if "compact" in (configs["cleanup.policy"].value or ""):
        changes |= {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
    return _altered(admin, name, changes)


def _altered(admin: Admin, name: str, changes: dict[str, str]) -> dict[str, str]:
    if changes:
        admin.alter_configs(name, changes)
    return changes


def create_copy(admin: Admin, name: str, original: MirroredTopic) -> TopicDescription:
    """Return a copy's description, after creating it if need be. One that exists is not changed.

    Raises FatalError if this cluster could encrypt the copy of an encrypted topic, and does not.
    """
    ensure_topic(admin, name, len(original.description.partitions), {})
    if ENCRYPTION_KEY in original.configs and original.configs[ENCRYPTION_KEY].value:
        is_rafka = admin.perform(lambda _: ask_is_rafka(), "the brokers' versions")
        own_key = admin.describe_configs(name).get(ENCRYPTION_KEY)
        if is_rafka and not (own_key and own_key.value):
            raise FatalError(unencrypted_text(name, original.description.name))
    return admin.describe_topic(name)
