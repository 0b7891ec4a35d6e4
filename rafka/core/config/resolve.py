"""Resolves a setting's value from its layers, in this order of precedence:

    1 topic, 2 this broker while running, 3 all brokers while running, 4 static (file, command line), 5 default

For a topic setting with several broker synonyms the order of the synonyms comes before the order of the
layers: log.retention.ms from any layer wins over log.retention.hours from any.

Sources: `ConfigEntry.ConfigSource`, `ConfigHelper` and `ServerTopicConfigSynonyms` of Kafka 4.4.
"""

from collections.abc import Mapping
from functools import lru_cache

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.log import (
    INDEX_BYTES,
    UNPACK_BYTES,
    UNPACK_BYTES_HIGH,
    UNPACK_LIMIT,
    UNPACK_RATIO,
    VALIDATION_BUILD,
    LogConfig,
)
from rafka.core.config.racks import LEADER_RACK, MIN_RACKS, limited
from rafka.core.config.remote.tiering import DISKLESS_DEFAULTS, is_diskless, local_retention, tiering_of
from rafka.core.config.restoring import RESTORE_MARK, restore_mark_in
from rafka.core.config.security.encryption import KEY_IDS
from rafka.core.config.setting import Setting, entries
from rafka.core.config.sources import DEFAULT, DYNAMIC_ALL_BROKERS, DYNAMIC_BROKER, DYNAMIC_TOPIC, STATIC
from rafka.core.config.throttled import (
    FOLLOWER_RATE,
    FOLLOWER_REPLICAS,
    LEADER_RATE,
    LEADER_REPLICAS,
    quota_of,
)
from rafka.core.config.topic import (
    MIRROR_DRILL,
    MIRROR_STATE,
    MIRRORING,
    NEVER,
    READ_ONLY,
    RECEIPTS,
    SCHEMA_VALIDATION,
    STOPPING,
    TOPIC_SETTINGS,
    is_preserved,
    policies,
)
from rafka.core.shape import evolve, value

_MS_PER_UNIT = {
    "log.retention.minutes": 60_000,
    "log.retention.hours": 3_600_000,
    "log.roll.hours": 3_600_000,
    "log.roll.jitter.hours": 3_600_000,
}


@value
class Layers:
    """The broker's settings by layer; all values canonical."""

    this_broker: Mapping[str, str]
    all_brokers: Mapping[str, str]
    static: Mapping[str, str]

    def merged(self) -> dict[str, str]:
        """Return the value in effect of every setting that some layer has."""
        return {**self.static, **self.all_brokers, **self.this_broker}


@value
class Origin:
    """The value that one layer has for a setting."""

    name: str
    """The name of the setting, or of the synonym that has the value."""
    value: str
    source: int
    """The number of the layer, such as DYNAMIC_TOPIC or STATIC."""


def broker_origins(setting: Setting, layers: Layers) -> list[Origin]:
    """Return all values of a broker setting, the effective value first."""
    name = setting.name
    origins = [
        Origin(name, layer[name], source)
        for source, layer in (
            (DYNAMIC_BROKER, layers.this_broker),
            (DYNAMIC_ALL_BROKERS, layers.all_brokers),
            (STATIC, layers.static),
        )
        if name in layer
    ]
    if setting.default is not None:
        origins.append(Origin(name, setting.default, DEFAULT))
    return origins


def broker_number(name: str, layers: Layers) -> int:
    """Return the effective value of a numeric broker setting."""
    return int(broker_origins(BROKER_SETTINGS[name], layers)[0].value)


def topic_origins(setting: Setting, own: Mapping[str, str], layers: Layers) -> list[Origin]:
    """Return all values of a topic setting, the effective value first. `own` has the topic's overrides."""
    origins = [Origin(setting.name, own[setting.name], DYNAMIC_TOPIC)] if setting.name in own else []
    defaults: list[Origin] = []
    for synonym in setting.synonyms:
        for origin in broker_origins(BROKER_SETTINGS[synonym], layers):
            (defaults if origin.source == DEFAULT else origins).append(origin)
    if setting.name in DISKLESS_DEFAULTS and is_diskless(own):
        return [*origins, Origin(setting.name, DISKLESS_DEFAULTS[setting.name], DEFAULT)]
    return origins + defaults[:1]


def in_topic_units(origin: Origin) -> str:
    """Return an origin's value in the unit of the topic setting: hours and minutes as milliseconds."""
    factor = _MS_PER_UNIT.get(origin.name)
    return origin.value if factor is None else str(max(int(origin.value) * factor, -1))


def topic_value(setting: Setting, own: Mapping[str, str], layers: Layers) -> tuple[str, int]:
    """Return the effective value of a topic setting, and its source."""
    origins = topic_origins(setting, own, layers)
    if origins and origins[0].source != DEFAULT:
        return in_topic_units(origins[0]), origins[0].source
    assert setting.default is not None, "a topic setting always has a value"
    return (DISKLESS_DEFAULTS if is_diskless(own) else {}).get(setting.name, setting.default), DEFAULT


def topic_defaults(layers: Layers) -> Mapping[str, tuple[str, int]]:
    """Return the `topic_value` of each setting for a topic without overrides. Cheap enough for every topic."""
    return _defaults(
        *(tuple(layer.items()) for layer in (layers.this_broker, layers.all_brokers, layers.static))
    )


def inherited_values(own: Mapping[str, str], layers: Layers) -> Mapping[str, tuple[str, int]]:
    """Return the `topic_value` of at least those settings that a topic does not override."""
    if not is_diskless(own):
        return topic_defaults(layers)
    changed = {name: topic_value(TOPIC_SETTINGS[name], own, layers) for name in DISKLESS_DEFAULTS}
    return {**topic_defaults(layers), **changed}


@lru_cache(maxsize=16)
def _defaults(*items: tuple[tuple[str, str], ...]) -> Mapping[str, tuple[str, int]]:
    layers = Layers(*map(dict, items))
    return {name: topic_value(setting, {}, layers) for name, setting in TOPIC_SETTINGS.items()}


def effective(own: Mapping[str, str], layers: Layers) -> dict[str, str]:
    """Return the effective values of all settings of a topic."""
    return {name: text for name, (text, _) in inherited_values(own, layers).items()} | dict(own)


def syncs(own: Mapping[str, str], values: Mapping[str, str]) -> bool:
    """Whether a batch must be synced before it is acknowledged; see `topic.py` for the rule."""
    if "flush" in own:
        return own["flush"] == "fsync"
    if own.get(RECEIPTS) == "on":
        return True
    bounded = values["flush.messages"] != NEVER or values["flush.ms"] != NEVER
    return bounded or values["flush"] == "fsync"


def implied_unpack_bytes(message_bytes_max: int) -> int:
    """Return the default of UNPACK_LIMIT that goes with a limit on the size of a compressed batch."""
    return min(max(UNPACK_BYTES, UNPACK_RATIO * message_bytes_max), UNPACK_BYTES_HIGH)


def _unpack_bytes_max(static: Mapping[str, str]) -> int:
    """Return UNPACK_LIMIT. An operator who starts a broker for large messages need not set it too."""
    return int(static.get(UNPACK_LIMIT, implied_unpack_bytes(int(static.get("message.max.bytes", 0)))))


def log_config(own: Mapping[str, str], layers: Layers) -> LogConfig:
    """Return the configuration of a topic's logs. `own` has the topic's overrides."""
    values = effective(own, layers)
    deletes, compacts = policies(values["cleanup.policy"])
    is_mirrored = values[MIRROR_STATE] in (MIRRORING, STOPPING)
    is_in_drill = values[MIRROR_DRILL] == "true"
    # A topic has this mark while it is being filled from a backup.
    restore = restore_mark_in(values[RESTORE_MARK])
    checks_keys, checks_values = (values[name] == "true" for name in SCHEMA_VALIDATION)
    tiering = tiering_of(values)
    # A legal hold stops every deletion. A mirrored log follows its source's start offset, and after a drill, a trial
    # failover, it must be able to do so again.
    if is_preserved(values) or is_mirrored or is_in_drill:
        deletes = False
        # Local retention goes on, because it deletes only what the object store has.
        tiering = None if tiering is None else evolve(tiering, retention_ms=-1, retention_bytes=-1)
    # The log's own retention concerns the disk. For a tiered topic, `tiering` has the limits of the whole topic.
    if tiering is None:
        retention_ms = int(values["retention.ms"])
        retention_bytes = max(int(values["retention.bytes"]), -1)
    else:
        retention_ms = local_retention(values, "ms")
        retention_bytes = local_retention(values, "bytes")
        deletes = True
        compacts = False
    # A segment's indexes are loaded whole.
    index_bytes_max = max(INDEX_BYTES, int(layers.static.get("log.index.size.max.bytes", 0)))

    def number(name: str) -> int:
        return int(values[name])

    def rate(name: str) -> str:
        return broker_origins(BROKER_SETTINGS[name], layers)[0].value

    return LogConfig(
        flush_fsync=syncs(own, values) and not is_diskless(values),
        segment_bytes=number("segment.bytes"),
        segment_ms=number("segment.ms"),
        segment_jitter_ms=number("segment.jitter.ms"),
        segment_index_bytes=min(number("segment.index.bytes"), index_bytes_max),
        index_interval_bytes=number("index.interval.bytes"),
        retention_ms=retention_ms,
        retention_bytes=retention_bytes,
        cleanup_delete=deletes,
        cleanup_compact=compacts,
        tiering=tiering,
        is_diskless=is_diskless(values),
        delete_retention_ms=number("delete.retention.ms"),
        min_compaction_lag_ms=number("min.compaction.lag.ms"),
        max_compaction_lag_ms=number("max.compaction.lag.ms"),
        min_cleanable_dirty_ratio=float(values["min.cleanable.dirty.ratio"]),
        file_delete_delay_ms=number("file.delete.delay.ms"),
        max_message_bytes=number("max.message.bytes"),
        max_decompressed_message_bytes=number("max.decompressed.message.bytes"),
        record_validation="full" if checks_keys or checks_values else values["record.validation"],
        key_schema_validation=checks_keys,
        value_schema_validation=checks_values,
        encryption_key_ids=entries(values[KEY_IDS]),
        receipts=values[RECEIPTS] == "on",
        is_read_only=is_mirrored or restore is not None or values[READ_ONLY] == "true",
        is_mirrored=is_mirrored or (restore is not None and restore.keeps_offsets),
        is_restoring=restore is not None,
        is_in_drill=is_in_drill,
        is_preserved=is_preserved(values),
        unpack_bytes_max=_unpack_bytes_max(layers.static),
        is_reading_cheap=layers.static.get(VALIDATION_BUILD) == "compiled",
        compression_type=values["compression.type"],
        compression_gzip_level=number("compression.gzip.level"),
        compression_lz4_level=number("compression.lz4.level"),
        compression_zstd_level=number("compression.zstd.level"),
        message_timestamp_type=values["message.timestamp.type"],
        message_timestamp_before_max_ms=number("message.timestamp.before.max.ms"),
        message_timestamp_after_max_ms=number("message.timestamp.after.max.ms"),
        min_insync_replicas=number("min.insync.replicas"),
        min_insync_racks=limited(number(MIN_RACKS), layers.all_brokers),
        preferred_leader_rack=values[LEADER_RACK],
        leader_quota=quota_of(values[LEADER_REPLICAS], rate(LEADER_RATE)),
        follower_quota=quota_of(values[FOLLOWER_REPLICAS], rate(FOLLOWER_RATE)),
    )
