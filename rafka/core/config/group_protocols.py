"""The broker settings of consumer, share and streams groups: the defaults of group settings, and their bounds.

The bounds limit what a single group may set. Unlike in Kafka, the broker's own default may lie outside them, so one
setting is enough to shorten the sessions of all groups.

Sources: `GroupCoordinatorConfig` and `ShareGroupConfig` of Kafka 4.4.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.config.setting import INT32_MAX, ConfigType, Setting, entries, table
from rafka.core.errors import ConfigError

GROUP_PROTOCOLS: Final = ("consumer", "share", "streams")
_PACKAGE: Final = "org.apache.kafka.coordinator.group."
_ASSIGNORS: Final = {
    "consumer": {"assignor.UniformAssignor": "uniform", "assignor.RangeAssignor": "range"},
    "share": {"assignor.SimpleAssignor": "simple"},
    "streams": {"streams.assignor.StickyTaskAssignor": "sticky"},
}
"""The names of each protocol's assignors, by their classes in Kafka."""
_POLICIES: Final = ("bidirectional", "upgrade", "downgrade", "disabled")

_BOUNDS: Final = {
    **{f"{protocol}.session.timeout.ms": (45_000, 60_000) for protocol in GROUP_PROTOCOLS},
    **{f"{protocol}.heartbeat.interval.ms": (5000, 15_000) for protocol in GROUP_PROTOCOLS},
    **{f"{protocol}.assignment.interval.ms": (0, 15_000) for protocol in GROUP_PROTOCOLS},
    "share.delivery.count.limit": (2, 10),
    "share.record.lock.duration.ms": (15_000, 60_000),
    "share.partition.max.record.locks": (100, 4000),
    "streams.num.standby.replicas": (None, 2),
    "streams.num.warmup.replicas": (None, 20),
    "streams.task.offset.interval.ms": (15_000, None),
}
"""The default bounds of group settings; None: there is no such bound."""
_BOUND_RANGES: Final = {
    "group.share.min.delivery.count.limit": (2, 5),
    "group.share.max.delivery.count.limit": (5, 25),
    "group.share.min.record.lock.duration.ms": (1000, 30_000),
    "group.share.max.record.lock.duration.ms": (30_000, 3_600_000),
    "group.share.min.partition.max.record.locks": (100, 2000),
    "group.share.max.partition.max.record.locks": (2000, 10_000),
}
"""The valid values of a bound, where they are not those of the setting that it limits."""


def _integer(name: str, default: int, text: str, low: int = 1, high: int | None = None) -> Setting:
    return Setting(f"group.{name}", ConfigType.INT, str(default), text, low=low, high=high)


def _common_rows(protocol: str) -> Iterator[Setting]:
    yield _integer(
        f"{protocol}.session.timeout.ms",
        45_000,
        "The time without a heartbeat after which a member is removed.",
    )
    yield _integer(
        f"{protocol}.heartbeat.interval.ms", 5000, "How often members are told to send heartbeats."
    )
    yield Setting(
        f"group.{protocol}.assignment.interval.ms",
        ConfigType.INT,
        "1000",
        "The minimum time between two computations of a group's assignment.",
        low=0,
        dynamic=True,
    )
    yield Setting(
        f"group.{protocol}.assignors",
        ConfigType.LIST,
        ",".join(_ASSIGNORS[protocol].values()),
        f"The built-in assignors that {protocol} groups may use; the first is the default.",
    )


def _policy(text: str) -> str | None:
    return None if text.lower() in _POLICIES else f"String must be one of: {', '.join(_POLICIES)}"


_VALUES: Final = table(
    *(row for protocol in GROUP_PROTOCOLS for row in _common_rows(protocol)),
    Setting(
        "group.coordinator.rebalance.protocols",
        ConfigType.LIST,
        "classic,consumer,streams",
        "The enabled group types. Leaving out consumer or streams disables that type. Leaving out classic "
        "or share has no effect.",
        choices=("classic", *GROUP_PROTOCOLS),
    ),
    _integer("consumer.max.size", INT32_MAX, "The maximum number of members in a consumer group."),
    Setting(
        "group.consumer.migration.policy",
        ConfigType.STRING,
        "bidirectional",
        "Whether a group may change its protocol while it has members: upgrade allows a change from the "
        "classic to the consumer protocol, downgrade allows the reverse, bidirectional allows both, and "
        "disabled allows neither.",
        check=_policy,
    ),
    _integer(
        "consumer.regex.refresh.interval.ms", 600_000, "How often topic patterns are matched again.", 10_000
    ),
    _integer("share.max.size", 200, "The most members a share group may have.", 1, 1000),
    _integer("share.max.share.sessions", 2000, "How many share sessions a broker keeps."),
    _integer(
        "share.initialize.retry.interval.ms",
        30_000,
        "No effect. If a share partition's initialization fails, the next heartbeat retries it.",
    ),
    _integer(
        "share.delivery.count.limit", 5, "How many times a record is delivered before it is archived.", 2, 10
    ),
    _integer(
        "share.record.lock.duration.ms",
        30_000,
        "How long a member holds an acquired record.",
        1000,
        3_600_000,
    ),
    _integer(
        "share.partition.max.record.locks",
        2000,
        "How many records of a partition may be in flight.",
        100,
        10_000,
    ),
    Setting(
        "errors.deadletterqueue.auto.create.topics.enable",
        ConfigType.BOOLEAN,
        "false",
        "Whether a share group's missing dead-letter topic is created.",
        dynamic=True,
    ),
    Setting(
        "errors.deadletterqueue.topic.name.prefix",
        ConfigType.STRING,
        "dlq.",
        "What the name of every dead-letter topic must begin with.",
        dynamic=True,
    ),
    _integer("streams.max.size", INT32_MAX, "The most members a streams group may have."),
    _integer("streams.num.standby.replicas", 0, "The number of standby replicas of each stateful task.", 0),
    _integer(
        "streams.num.warmup.replicas",
        2,
        "The maximum number of warm-up tasks. The sticky assignor creates none.",
        0,
    ),
    _integer("streams.initial.rebalance.delay.ms", 0, "How long a new group waits for further members.", 0),
    _integer(
        "streams.task.offset.interval.ms", 60_000, "How often members report the offsets of their tasks."
    ),
    Setting(
        "group.streams.acceptable.recovery.lag",
        ConfigType.LONG,
        "10000",
        "The lag up to which members consider a task's state caught up.",
        low=0,
    ),
    Setting(
        "group.streams.rack.aware.assignment.tags",
        ConfigType.LIST,
        "",
        "The client tags that every member should set. A member that lacks one gets the status "
        "MISSING_CLIENT_TAGS. The sticky assignor ignores the tags' values.",
    ),
)


def _bound_name(name: str, side: str) -> str:
    protocol, _, rest = name.partition(".")
    return f"group.{protocol}.{side}.{rest.removeprefix('num.')}"


def _bound_rows() -> Iterator[Setting]:
    for name, defaults in _BOUNDS.items():
        for side, word, default in zip(("min", "max"), ("lowest", "highest"), defaults, strict=True):
            if default is not None:
                bound = _bound_name(name, side)
                low, high = _BOUND_RANGES.get(bound, (_VALUES[f"group.{name}"].low, None))
                text = f"The {word} {name} that a group may set."
                yield Setting(bound, ConfigType.INT, str(default), text, low=low, high=high)


GROUP_PROTOCOL_SETTINGS: Final = _VALUES | table(*_bound_rows())


def broker_text(name: str, broker: Mapping[str, str]) -> str:
    """Return the value of one of these settings: from `broker`, the canonical values that are set, or its default."""
    return broker.get(name, GROUP_PROTOCOL_SETTINGS[name].default or "")


def bounds_of(name: str, broker: Mapping[str, str]) -> tuple[int | None, int | None]:
    """Return the lowest and the highest value that the broker allows for a group setting; None: no limit."""
    low, high = _BOUNDS.get(name, (None, None))
    return (
        None if low is None else int(broker_text(_bound_name(name, "min"), broker)),
        None if high is None else int(broker_text(_bound_name(name, "max"), broker)),
    )


def _assignor_name(protocol: str, entry: str) -> str | None:
    names_by_class = _ASSIGNORS[protocol]
    return entry if entry in names_by_class.values() else names_by_class.get(entry.removeprefix(_PACKAGE))


def assignors_of(protocol: str, broker: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names of a protocol's configured assignors; all built-in ones if none of them is configured."""
    names = [
        _assignor_name(protocol, entry)
        for entry in entries(broker_text(f"group.{protocol}.assignors", broker))
    ]
    return tuple(name for name in names if name) or tuple(_ASSIGNORS[protocol].values())


def check_group_protocols(broker: Mapping[str, str]) -> tuple[str, ...]:
    """Check these settings against each other, and return warnings. Raises: ConfigError."""
    for name in _BOUNDS:
        low, high = bounds_of(name, broker)
        if low is not None and high is not None and low > high:
            why = f"must not be greater than {_bound_name(name, 'max')}, which is {high}"
            raise ConfigError(_bound_name(name, "min"), str(low), why)
    for protocol in GROUP_PROTOCOLS:
        session, heartbeat = f"group.{protocol}.session.timeout.ms", f"group.{protocol}.heartbeat.interval.ms"
        if int(broker_text(session, broker)) <= int(broker_text(heartbeat, broker)):
            why = f"must be greater than {heartbeat}, which is {broker_text(heartbeat, broker)}"
            raise ConfigError(session, broker_text(session, broker), why)
    return tuple(
        f"group.{protocol}.assignors: {entry} is skipped, because this broker loads no classes"
        for protocol in GROUP_PROTOCOLS
        for entry in entries(broker.get(f"group.{protocol}.assignors", ""))
        if _assignor_name(protocol, entry) is None
    )
