"""Every topic setting that Kafka 4.4 documents, and Rafka's own `flush`, `record.validation` and `encryption.*`.

A setting that only tunes something absent here is accepted, and its text says that it has no effect.

A topic's own value wins; without one the broker's settings under `synonyms` decide, then the default.
A new setting also needs a row in `transfers.py`, which says what becomes of it in a mirror, a restore and a fork.

`flush` says when a batch may be acknowledged: `fsync`, once it is synced, or `os`, once it is written. Kafka's
flush.messages and flush.ms set a bound on how much may lie unsynced, in records or in time. Rafka obeys any such
bound by syncing before it acknowledges: every bound but "none" (2^63 - 1) makes the topic `fsync`. Together with an
explicit `flush=os` on the same topic it is a contradiction, and refused.

Sources: `TopicConfig`, `LogConfig` and `ServerTopicConfigSynonyms` of Kafka 4.4.
"""

from collections.abc import Mapping

from rafka.core.config.combinations import TopicKind
from rafka.core.config.log import DECOMPRESSED_BYTES_MAX, SEGMENT_BYTES_MIN
from rafka.core.config.racks import TOPIC_RACK_ROWS
from rafka.core.config.remote.tiering import DISKLESS, check_tiering, is_diskless, is_tiered
from rafka.core.config.restoring import RESTORE_MARK, RESTORE_MARK_ROW
from rafka.core.config.security.encryption import ENCRYPTION_KEY, TOPIC_ENCRYPTION_ROWS
from rafka.core.config.setting import INT32_MAX, INT64_MAX, ConfigType, Setting, entries, table
from rafka.core.config.throttled import (
    FOLLOWER_RATE,
    FOLLOWER_REPLICAS,
    LEADER_RATE,
    LEADER_REPLICAS,
    wrong_with_replicas,
)
from rafka.core.errors import ConfigError

NEVER = str(INT64_MAX)
RECEIPTS = "receipts"
READ_ONLY = "read.only"
LEGAL_HOLD = "legal.hold"
PRESERVE = "preserve"
"""The value of LEGAL_HOLD that stops every deletion of records."""
NO_ERASURE = "no-erasure"
"""The value of LEGAL_HOLD that stops only erasures.

It is stored and described as true, which the previous release's brokers and mirrors understand.
"""
MIRROR_NAME, MIRROR_STATE = "mirror.name", "mirror.state"
MIRROR_SOURCE, MIRROR_ORIGINS = "mirror.source.topic.id", "mirror.origins"
MIRROR_DRILL = "mirror.drill"
MIRRORING, STOPPING, STOPPED = "mirroring", "stopping", "stopped"
MIRROR_MARKS = {
    MIRROR_DRILL: "True while the topic has failed over for a drill, which suspends its retention and compaction.",
    MIRROR_NAME: "The mirror that has copied the topic.",
    MIRROR_ORIGINS: "The ids of the clusters through which the copied records have come.",
    MIRROR_SOURCE: "The id of the topic that was copied, in hexadecimal.",
    MIRROR_STATE: "The topic's state: mirroring, stopping (in a failover) or stopped (accepts writes).",
}
"""The settings that only the controller writes, with their documentation."""
SHOWN_IF_SET = frozenset((RECEIPTS, READ_ONLY, LEGAL_HOLD, DISKLESS, RESTORE_MARK, *MIRROR_MARKS))
"""The settings that are described only if they are set, so that tools do not copy them to Apache Kafka, which lacks
them.
"""
SCHEMA_VALIDATION = {f"confluent.{side}.schema.validation": side for side in ("key", "value")}
CODECS = ("uncompressed", "zstd", "lz4", "snappy", "gzip", "producer")


def _gzip_level(text: str) -> str | None:
    return "Value must be between 1 and 9, or -1" if text == "0" else None


TOPIC_SETTINGS: dict[str, Setting] = table(
    Setting(
        "cleanup.policy",
        ConfigType.LIST,
        "delete",
        "What happens to old segments: they are deleted, compacted by key, or both. An empty list keeps "
        "them.",
        choices=("compact", "delete"),
        synonyms=("log.cleanup.policy",),
    ),
    Setting(
        "compression.gzip.level",
        ConfigType.INT,
        "-1",
        "The gzip level if compression.type is gzip: 1 to 9, or -1 for gzip's default.",
        low=-1,
        high=9,
        check=_gzip_level,
        synonyms=("compression.gzip.level",),
    ),
    Setting(
        "compression.lz4.level",
        ConfigType.INT,
        "9",
        "The lz4 level if compression.type is lz4. As in Kafka, 9 selects the fast compressor.",
        low=1,
        high=17,
        synonyms=("compression.lz4.level",),
    ),
    Setting(
        "compression.type",
        ConfigType.STRING,
        "producer",
        "The codec that batches are stored with; `producer` keeps the producer's codec.",
        choices=CODECS,
        synonyms=("compression.type",),
    ),
    Setting(
        "compression.zstd.level",
        ConfigType.INT,
        "3",
        "The zstd level if compression.type is zstd.",
        low=-131072,
        high=22,
        synonyms=("compression.zstd.level",),
    ),
    *(
        Setting(
            name,
            ConfigType.BOOLEAN,
            "false",
            f"Whether a record's {side} must be null or start with a registered schema id. As in Confluent Server.",
        )
        for name, side in SCHEMA_VALIDATION.items()
    ),
    Setting(
        "delete.retention.ms",
        ConfigType.LONG,
        "86400000",
        "How long compaction keeps a tombstone, so that lagging consumers still see the deletion.",
        low=0,
        synonyms=("log.cleaner.delete.retention.ms",),
    ),
    *TOPIC_ENCRYPTION_ROWS,
    *TOPIC_RACK_ROWS,
    Setting(
        "errors.deadletterqueue.group.enable",
        ConfigType.BOOLEAN,
        "false",
        "Whether share groups may use this topic as a dead letter queue.",
    ),
    Setting(
        DISKLESS,
        ConfigType.BOOLEAN,
        "false",
        "Whether records are acknowledged once they are in the object store at remote.storage.url, "
        "instead of being replicated. It can be set only when the topic is created.",
    ),
    Setting(
        "file.delete.delay.ms",
        ConfigType.LONG,
        "60000",
        "How long the files of a deleted segment stay on disk.",
        low=0,
        synonyms=("log.segment.delete.delay.ms",),
    ),
    Setting(
        "flush",
        ConfigType.STRING,
        "fsync",
        "When a batch may be acknowledged: after it is synced to disk (fsync), or after it is written to "
        "the page cache (os). Rafka only.",
        choices=("fsync", "os"),
        synonyms=("flush",),
    ),
    Setting(
        "flush.messages",
        ConfigType.LONG,
        NEVER,
        "In Kafka, the maximum number of unsynced records. In Rafka, any value but the default acts as "
        "flush=fsync, so every batch is synced.",
        low=1,
        synonyms=("log.flush.interval.messages",),
    ),
    Setting(
        "flush.ms",
        ConfigType.LONG,
        NEVER,
        "In Kafka, the maximum time that records stay unsynced. In Rafka, any value but the default acts "
        "as flush=fsync, so every batch is synced.",
        low=0,
        synonyms=("log.flush.interval.ms",),
    ),
    Setting(
        FOLLOWER_REPLICAS,
        ConfigType.LIST,
        "",
        f"The follower replicas throttled by {FOLLOWER_RATE}: partition:broker,…, or * for all.",
        check=wrong_with_replicas,
    ),
    Setting(
        "index.interval.bytes",
        ConfigType.INT,
        "4096",
        "The number of log bytes between two index entries.",
        low=0,
        synonyms=("log.index.interval.bytes",),
    ),
    Setting(
        LEADER_REPLICAS,
        ConfigType.LIST,
        "",
        f"The leader replicas throttled by {LEADER_RATE}: partition:broker,…, or * for all.",
        check=wrong_with_replicas,
    ),
    Setting(
        LEGAL_HOLD,
        ConfigType.BOOLEAN,
        "false",
        "With preserve, no record is deleted: retention and compaction stop, and `rafka erase`, trims and the "
        "topic's deletion are refused. With no-erasure, only `rafka erase` is refused. That kind is shown as true, "
        "which cannot place a hold. Rafka only.",
        choices=("false", "true", NO_ERASURE, PRESERVE),
    ),
    Setting(
        "local.retention.bytes",
        ConfigType.LONG,
        "-2",
        "How many bytes of a tiered partition stay on local disks. -2 means retention.bytes, and -1 "
        "means no limit.",
        low=-2,
        synonyms=("log.local.retention.bytes",),
    ),
    Setting(
        "local.retention.ms",
        ConfigType.LONG,
        "-2",
        "How long a tiered partition's records stay on local disks. -2 means retention.ms, and -1 means "
        "no limit.",
        low=-2,
        synonyms=("log.local.retention.ms",),
    ),
    Setting(
        "max.compaction.lag.ms",
        ConfigType.LONG,
        NEVER,
        "The longest time that a record stays ineligible for compaction, even if no further record is written.",
        low=1,
        synonyms=("log.cleaner.max.compaction.lag.ms",),
    ),
    Setting(
        "max.decompressed.message.bytes",
        ConfigType.INT,
        str(DECOMPRESSED_BYTES_MAX),
        "The largest decompressed size of one record in a produced, compressed batch.",
        low=1,
        high=DECOMPRESSED_BYTES_MAX,
        synonyms=("max.decompressed.message.bytes",),
    ),
    Setting(
        "max.message.bytes",
        ConfigType.INT,
        "1048588",
        "The maximum size of a record batch, as it is stored.",
        low=0,
        synonyms=("message.max.bytes",),
    ),
    Setting(
        "message.timestamp.after.max.ms",
        ConfigType.LONG,
        "3600000",
        "How far a record's timestamp may be ahead of the broker's clock.",
        low=0,
        synonyms=("log.message.timestamp.after.max.ms",),
    ),
    Setting(
        "message.timestamp.before.max.ms",
        ConfigType.LONG,
        NEVER,
        "How far a record's timestamp may be behind the broker's clock.",
        low=0,
        synonyms=("log.message.timestamp.before.max.ms",),
    ),
    Setting(
        "message.timestamp.type",
        ConfigType.STRING,
        "CreateTime",
        "The timestamp of a record: the producer's (CreateTime) or the broker's (LogAppendTime).",
        choices=("CreateTime", "LogAppendTime"),
        synonyms=("log.message.timestamp.type",),
    ),
    Setting(
        "min.cleanable.dirty.ratio",
        ConfigType.DOUBLE,
        "0.5",
        "The fraction of a log that must be uncompacted before compaction starts.",
        low=0,
        high=1,
        synonyms=("log.cleaner.min.cleanable.ratio",),
    ),
    Setting(
        "min.compaction.lag.ms",
        ConfigType.LONG,
        "0",
        "The shortest time that a record stays uncompacted.",
        low=0,
        synonyms=("log.cleaner.min.compaction.lag.ms",),
    ),
    Setting(
        "min.insync.replicas",
        ConfigType.INT,
        "1",
        "The minimum number of in-sync replicas for a produce with acks=all to be accepted.",
        low=1,
        synonyms=("min.insync.replicas",),
    ),
    *(
        Setting(name, ConfigType.STRING, "", f"{text} Set by `rafka mirror`. Rafka only.")
        for name, text in MIRROR_MARKS.items()
    ),
    Setting(
        "preallocate",
        ConfigType.BOOLEAN,
        "false",
        "Whether a new segment file is allocated at full size. No effect: segment files grow as they fill.",
        synonyms=("log.preallocate",),
    ),
    Setting(
        READ_ONLY,
        ConfigType.BOOLEAN,
        "false",
        "Whether produce requests are refused with POLICY_VIOLATION. Open transactions can still commit "
        "or abort. Rafka only.",
    ),
    Setting(
        RECEIPTS,
        ConfigType.STRING,
        "off",
        "Whether each partition keeps a hash tree, which can prove that a record is in the log. It "
        "implies flush=fsync. Rafka only.",
        choices=("on", "off"),
    ),
    Setting(
        "record.validation",
        ConfigType.STRING,
        "auto",
        "Which produced batches the broker checks record by record. With full, the broker checks every "
        "batch. With auto, the broker checks every batch if it runs the compiled build, "
        "and otherwise as many as it can in 3 % of one core's time. With header, the broker checks a batch "
        "only if another setting needs the check, or if the batch's header looks wrong, for example in its "
        "timestamps. Rafka only.",
        choices=("auto", "full", "header"),
        synonyms=("record.validation",),
    ),
    Setting(
        "remote.copy.lag.bytes",
        ConfigType.LONG,
        "-1",
        "A tiered segment is uploaded once this many bytes have been written after it. -1 means "
        "local.retention.bytes.",
        low=-1,
        synonyms=("log.remote.copy.lag.bytes",),
    ),
    Setting(
        "remote.copy.lag.ms",
        ConfigType.LONG,
        "0",
        "A tiered segment is uploaded once its records are this old. -1 means local.retention.ms.",
        low=-1,
        synonyms=("log.remote.copy.lag.ms",),
    ),
    Setting(
        "remote.log.copy.disable",
        ConfigType.BOOLEAN,
        "false",
        "Whether a tiered topic stops uploading segments. Segments that are already uploaded can still "
        "be read.",
    ),
    Setting(
        "remote.log.delete.on.disable",
        ConfigType.BOOLEAN,
        "false",
        "Allows switching remote.storage.enable off, which deletes the records in the object store.",
    ),
    Setting(
        "remote.storage.enable",
        ConfigType.BOOLEAN,
        "false",
        "Whether old segments move to the object store at remote.storage.url.",
    ),
    RESTORE_MARK_ROW,
    Setting(
        "retention.bytes",
        ConfigType.LONG,
        "-1",
        "The size above which a partition's oldest segments are deleted. A negative value means no limit.",
        synonyms=("log.retention.bytes",),
    ),
    Setting(
        "retention.ms",
        ConfigType.LONG,
        "604800000",
        "The age above which segments are deleted. -1 means no limit.",
        low=-1,
        synonyms=("log.retention.ms", "log.retention.minutes", "log.retention.hours"),
    ),
    Setting(
        "segment.bytes",
        ConfigType.INT,
        "1073741824",
        "The size at which a log starts its next segment.",
        low=SEGMENT_BYTES_MIN,
        high=INT32_MAX,
        synonyms=("log.segment.bytes",),
    ),
    Setting(
        "segment.index.bytes",
        ConfigType.INT,
        "10485760",
        "The maximum size of a segment's index. A full index rolls the segment. Whatever a topic sets, the "
        "broker uses at most 10 MiB. To raise this cap, start the broker with a larger "
        "log.index.size.max.bytes.",
        low=4,
        synonyms=("log.index.size.max.bytes",),
    ),
    Setting(
        "segment.jitter.ms",
        ConfigType.LONG,
        "0",
        "The largest random amount subtracted from segment.ms, so that partitions do not all roll at once.",
        low=0,
        synonyms=("log.roll.jitter.ms", "log.roll.jitter.hours"),
    ),
    Setting(
        "segment.ms",
        ConfigType.LONG,
        "604800000",
        "The age at which a log starts its next segment, even if it is not full.",
        low=1,
        synonyms=("log.roll.ms", "log.roll.hours"),
    ),
    Setting(
        "unclean.leader.election.enable",
        ConfigType.BOOLEAN,
        "false",
        "Whether an out-of-sync replica may become the leader when no in-sync replica is available. It "
        "has no effect on a partition with one replica.",
        synonyms=("unclean.leader.election.enable",),
    ),
)


def check_together(own: Mapping[str, str], effective: Mapping[str, str]) -> None:
    """Check the settings of a topic that depend on each other. Raises ConfigError for conflicting values.

    `own` has the topic's overrides, and `effective` has the overrides together with the defaults. Both are
    canonical.
    """
    check_tiering(effective)
    least, most = effective["min.compaction.lag.ms"], effective["max.compaction.lag.ms"]
    if int(least) > int(most):
        why = (
            f"conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})"
        )
        raise ConfigError("min.compaction.lag.ms", least, why)
    for name in ("flush.messages", "flush.ms"):
        if own.get("flush") == "os" and own.get(name, NEVER) != NEVER:
            why = f"flush=os leaves records unsynced without bound; remove {name}, or set flush=fsync"
            raise ConfigError(name, own[name], why)
    if own.get("flush") == "os" and own.get(RECEIPTS) == "on":
        raise ConfigError(
            RECEIPTS, "on", "a receipt is for a synced record; remove flush=os, or set flush=fsync"
        )


def is_held(settings: Mapping[str, str]) -> bool:
    """Return whether a topic is under either kind of legal hold."""
    return settings.get(LEGAL_HOLD) in ("true", NO_ERASURE, PRESERVE)


def with_named_hold(settings: Mapping[str, str]) -> dict[str, str]:
    """Return stored settings as a request must give them to place their legal hold on another topic."""
    return {**settings, LEGAL_HOLD: NO_ERASURE} if settings.get(LEGAL_HOLD) == "true" else dict(settings)


def is_preserved(settings: Mapping[str, str]) -> bool:
    """Return whether a topic is under the legal hold that stops every deletion of records."""
    return settings.get(LEGAL_HOLD) == PRESERVE


def kinds_in(settings: Mapping[str, str]) -> set[TopicKind]:
    """Return the kinds of a topic that its settings show. They do not show a fork, a tenant or topic bounds."""
    shown = {
        TopicKind.COMPACTED: "compact" in entries(settings.get("cleanup.policy", "")),
        TopicKind.TIERED: is_tiered(settings),
        TopicKind.DISKLESS: is_diskless(settings),
        TopicKind.ENCRYPTED: bool(settings.get(ENCRYPTION_KEY)),
        TopicKind.RECEIPTS: settings.get(RECEIPTS) == "on",
        TopicKind.MIRRORED: settings.get(MIRROR_STATE) in (MIRRORING, STOPPING),
        TopicKind.HELD: is_held(settings),
    }
    return {kind for kind, is_shown in shown.items() if is_shown}


def policies(text: str) -> tuple[bool, bool]:
    """Return (deletes, compacts) of a cleanup.policy."""
    parts = entries(text)
    return "delete" in parts, "compact" in parts
