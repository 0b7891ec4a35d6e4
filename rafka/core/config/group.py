"""The settings of one group: their table, their validation, and the values in effect.

A group's own value wins over the broker's default. The broker's bounds may have changed since it was set, or differ
from the controller's, so it is clamped to them whenever it is read.

Source: `GroupConfig` and `ShareGroupAutoOffsetResetStrategy` of Kafka 4.4.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from rafka.core.config.group_protocols import (
    GROUP_PROTOCOL_SETTINGS,
    GROUP_PROTOCOLS,
    assignors_of,
    bounds_of,
    broker_text,
)
from rafka.core.config.setting import INT64_MAX, ConfigType, Setting, table
from rafka.core.errors import ConfigError
from rafka.core.shape import value

OFFSET_RESET: Final = "share.auto.offset.reset"
ISOLATION_LEVEL: Final = "share.isolation.level"
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
COPIES_RECORDS: Final = "errors.deadletterqueue.copy.record.enable"
RETRY_BACKOFF: Final = "share.retry.backoff.ms"
RETRY_BACKOFF_MAX: Final = "share.retry.backoff.max.ms"
_BY_DURATION: Final = (
    r"(?a)by_duration:(?i:\+?P(?=.)(?:(\d{1,19})D)?"
    r"(?:T(?=.)(?:(\d{1,19})H)?(?:(\d{1,19})M)?(?:(\d{1,19})(?:[.,](\d{0,9}))?S)?)?)"
)
_INHERITED: Final = (
    *(f"{protocol}.session.timeout.ms" for protocol in GROUP_PROTOCOLS),
    *(f"{protocol}.heartbeat.interval.ms" for protocol in GROUP_PROTOCOLS),
    *(f"{protocol}.assignment.interval.ms" for protocol in GROUP_PROTOCOLS),
    "share.record.lock.duration.ms",
    "share.delivery.count.limit",
    "share.partition.max.record.locks",
    "streams.num.standby.replicas",
    "streams.num.warmup.replicas",
    "streams.initial.rebalance.delay.ms",
    "streams.task.offset.interval.ms",
    "streams.acceptable.recovery.lag",
    "streams.rack.aware.assignment.tags",
)
"""The settings whose default is the broker's setting of the same name after "group."."""
_OFFLOADS: Final = tuple(f"{protocol}.assignor.offload.enable" for protocol in GROUP_PROTOCOLS)
INTERNAL_GROUP_SETTINGS: Final = (
    *_OFFLOADS,
    RETRY_BACKOFF,
    RETRY_BACKOFF_MAX,
    "streams.num.warmup.replicas",
    "streams.task.offset.interval.ms",
    "streams.acceptable.recovery.lag",
)
"""The settings that are described only once they are set."""


def _inherited(name: str) -> Setting:
    broker = GROUP_PROTOCOL_SETTINGS[f"group.{name}"]
    return Setting(name, broker.kind, broker.default, broker.text, low=broker.low, synonyms=(broker.name,))


def _duration_ms(text: str) -> int | None:
    """Return the duration in "by_duration:PnDTnHnMn.nS"; None for any other text."""
    duration = re.fullmatch(_BY_DURATION, text)
    if duration is None:
        return None
    *whole, fraction = duration.groups("0")
    days, hours, minutes, seconds = map(int, whole)
    seconds += ((days * 24 + hours) * 60 + minutes) * 60
    return min(seconds * 1000 + int(fraction.ljust(3, "0")[:3]), INT64_MAX)


def _offset_reset(text: str) -> str | None:
    if text in ("earliest", "latest") or _duration_ms(text) is not None:
        return None
    return "Use earliest, latest or by_duration:PnDTnHnMn.nS"


def _dead_letter_topic(text: str) -> str | None:
    return "DLQ topic name must not start with '__'" if text.startswith("__") else None


GROUP_SETTINGS: Final = table(
    *map(_inherited, _INHERITED),
    *(
        Setting(name, ConfigType.BOOLEAN, "true", "Accepted for compatibility; it has no effect.")
        for name in _OFFLOADS
    ),
    Setting(
        OFFSET_RESET,
        ConfigType.STRING,
        "latest",
        "Where a share group begins to read a partition: earliest, latest or by_duration:PnDTnHnMn.nS.",
        check=_offset_reset,
    ),
    Setting(
        ISOLATION_LEVEL,
        ConfigType.STRING,
        "read_uncommitted",
        "Whether the records of open and aborted transactions are delivered.",
        choices=("read_committed", "read_uncommitted"),
    ),
    Setting(
        "share.renew.acknowledge.enable", ConfigType.BOOLEAN, "true", "Whether members may renew their locks."
    ),
    Setting(
        RETRY_BACKOFF,
        ConfigType.INT,
        "0",
        "The pause before a record's second delivery, which doubles for each further one. Kafka lacks this setting.",
        low=0,
    ),
    Setting(
        RETRY_BACKOFF_MAX,
        ConfigType.INT,
        "300000",
        "The length at which the pause between deliveries stops growing. Kafka lacks this setting.",
        low=0,
    ),
    Setting(
        "streams.assignor.name",
        ConfigType.STRING,
        "sticky",
        "The task assignor.",
        choices=("sticky",),
        synonyms=("group.streams.assignors",),
    ),
    Setting(
        DEAD_LETTER_TOPIC,
        ConfigType.STRING,
        "",
        "The dead-letter topic for records that a share group gives up on. If empty, there is none.",
        check=_dead_letter_topic,
    ),
    Setting(
        COPIES_RECORDS,
        ConfigType.BOOLEAN,
        "false",
        "Whether a dead letter includes the original record's key and value. If false, it has only the "
        "headers that say where the original record is.",
    ),
)


@value
class GroupConfig:
    """The settings in effect for one group, with the broker's that no group can override.

    Fields have Kafka's names with underscores and without a leading "group.".
    """

    coordinator_rebalance_protocols: tuple[str, ...]
    consumer_session_timeout_ms: int
    consumer_heartbeat_interval_ms: int
    consumer_assignment_interval_ms: int
    consumer_max_size: int
    consumer_assignors: tuple[str, ...]
    """Names of built-in assignors; never empty."""
    consumer_migration_policy: str
    """In lower case."""
    consumer_regex_refresh_interval_ms: int
    share_session_timeout_ms: int
    share_heartbeat_interval_ms: int
    share_assignment_interval_ms: int
    share_max_size: int
    share_max_share_sessions: int
    share_initialize_retry_interval_ms: int
    share_record_lock_duration_ms: int
    share_delivery_count_limit: int
    share_partition_max_record_locks: int
    share_auto_offset_reset: str
    """One of earliest, latest and by_duration."""
    share_auto_offset_reset_duration_ms: int
    """The duration of by_duration, otherwise 0."""
    share_isolation_level: str
    share_renew_acknowledge_enable: bool
    errors_deadletterqueue_topic_name: str
    errors_deadletterqueue_copy_record_enable: bool
    errors_deadletterqueue_auto_create_topics_enable: bool
    errors_deadletterqueue_topic_name_prefix: str
    streams_session_timeout_ms: int
    streams_heartbeat_interval_ms: int
    streams_assignment_interval_ms: int
    streams_max_size: int
    streams_num_standby_replicas: int
    streams_num_warmup_replicas: int
    streams_initial_rebalance_delay_ms: int
    streams_task_offset_interval_ms: int
    streams_acceptable_recovery_lag: int
    streams_rack_aware_assignment_tags: tuple[str, ...]
    share_retry_backoff_ms: int = 0
    share_retry_backoff_max_ms: int = 0


def group_text(setting: Setting, own: Mapping[str, str], broker: Mapping[str, str]) -> str:
    """Return the value in effect of a group setting. An override that this version cannot parse is ignored."""
    if setting.name in own:
        with suppress(ConfigError):
            text = setting.parse(own[setting.name])
            low, high = bounds_of(setting.name, broker)
            if low is not None and int(text) < low:
                return str(low)
            return str(high) if high is not None and int(text) > high else text
    if setting.name in _INHERITED:
        return broker_text(setting.synonyms[0], broker)
    return setting.default or ""


def group_config_of(own: Mapping[str, str], broker: Mapping[str, str]) -> GroupConfig:
    """Return the settings in effect for a group, from its overrides and the broker's canonical settings."""
    # A test checks that the types in the tables match the types of the fields.
    typed: dict[str, Any] = {
        name.removeprefix("group."): setting.typed(broker_text(name, broker))
        for name, setting in GROUP_PROTOCOL_SETTINGS.items()
    }
    typed |= {
        name: setting.typed(group_text(setting, own, broker)) for name, setting in GROUP_SETTINGS.items()
    }
    typed |= {
        "consumer.assignors": assignors_of("consumer", broker),
        "consumer.migration.policy": typed["consumer.migration.policy"].lower(),
        OFFSET_RESET: typed[OFFSET_RESET].partition(":")[0],
        f"{OFFSET_RESET}.duration.ms": _duration_ms(typed[OFFSET_RESET]) or 0,
    }
    return GroupConfig(**{field: typed[field.replace("_", ".")] for field in GroupConfig.__annotations__})


def wrong_with_group(own: Mapping[str, str], broker: Mapping[str, str]) -> str | None:
    """Return how a group's canonical overrides break the broker's bounds or contradict each other, or None."""
    for name, text in own.items():
        if group_text(GROUP_SETTINGS[name], own, broker) != text:
            low, high = bounds_of(name, broker)
            if low is None:
                return f"{name} must be less than or equal to {high}"
            if high is None:
                return f"{name} must be greater than or equal to {low}"
            return f"{name} must be in the range {low} to {high} inclusive."
    for protocol in GROUP_PROTOCOLS:
        session = GROUP_SETTINGS[f"{protocol}.session.timeout.ms"]
        heartbeat = GROUP_SETTINGS[f"{protocol}.heartbeat.interval.ms"]
        if int(group_text(session, own, broker)) <= int(group_text(heartbeat, own, broker)):
            return f"{session.name} must be greater than {heartbeat.name}"
    return None
