"""The typed settings of one partition's log, which `resolve.py` builds."""

from typing import TYPE_CHECKING

from rafka.core.config.throttled import Quota
from rafka.core.shape import field, value
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.config.security.erasures import Erasures

INT64_MAX = (1 << 63) - 1
SEGMENT_BYTES_MIN = 1 << 20
"""The smallest valid segment.bytes. The simulator goes below it to roll often, without limiting batches."""
DECOMPRESSED_BYTES_MAX = 2_147_483_639
"""The default of max.decompressed.message.bytes, which stands for no limit."""
UNPACK_LIMIT = "batch.unpack.max.bytes"
"""The setting that bounds the size of a record that the broker decompresses, and of a batch that it recompresses."""
UNPACK_BYTES = 64 << 20
"""The default of UNPACK_LIMIT. It rises to UNPACK_RATIO times the message.max.bytes that the broker started with."""
UNPACK_RATIO = 32
UNPACK_BYTES_HIGH = 256 << 20
"""The highest valid UNPACK_LIMIT, at which its default stops rising too."""
INDEX_BYTES = 10 << 20
VALIDATION_BUILD = "record.validation.build"


@value
class Hold:
    """A named limit on a log's retention and compaction.

    A feature that must process records before they disappear owns a hold, and advances it with `Log.move_hold`.
    """

    name: str
    keep_from: int = 0
    """No record from this offset on is deleted."""
    compact_to: int = 0
    """No batch from this offset on is changed."""
    needs_originals: bool = False
    """Whether the owner must read each batch as its leader appended it.

    A follower that received some batches compacted, or not at all, then stays out of the ISR until `keep_from` has
    passed them.
    """


RECEIPTS_HOLD = Hold("receipts", needs_originals=True)
"""Keeps batches until they are in the hash tree behind receipts, the signed proofs that a record is at an offset."""
TIER_HOLD = Hold("tier")
POINT_HOLD = Hold("consistent point", keep_from=INT64_MAX)
"""A consistent point has an offset for each mirrored partition, such that no transaction is torn.

A failover may truncate the log to that offset, so no later record may replace an earlier one.
"""
DRILL_HOLD = Hold("drill", keep_from=INT64_MAX)
"""A drill is a rehearsed failover, which is undone afterwards.

The records written during it will be truncated, so they must not replace copied ones. This hold never moves.
"""
PRESERVATION_HOLD = Hold("legal hold", keep_from=INT64_MAX)
"""Stops compaction, and never moves. Retention is switched off instead, since a tiered log still drops local files."""


@value
class Tiering:
    """The settings of a tiered topic, whose older records are in the object store."""

    retention_ms: int
    """The time limit of the whole log, including its part in the store; -1 means none."""
    retention_bytes: int
    """The size limit of the whole log; -1 means none."""
    copies: bool = True
    """Whether segments are still uploaded."""
    lag_ms: int = 0
    """A closed segment is uploaded once it is this old. With -1, its age does not count."""
    lag_bytes: int = -1
    """A closed segment is also uploaded once this many bytes follow it. With -1, that size does not count."""


@hot
@value
class LogConfig:
    """A log's configuration: topic settings, resolved against the broker's defaults.

    The names are those of Kafka's topic settings, with underscores. Times are in ms, sizes are in bytes, and -1
    means no limit.
    """

    flush_fsync: bool = True
    """Whether a batch is synced before it is acknowledged (`flush=fsync`), or only written (`flush=os`)."""
    segment_bytes: int = 1 << 30
    segment_ms: int = 7 * 24 * 3600 * 1000
    segment_index_bytes: int = INDEX_BYTES
    index_interval_bytes: int = 4096
    retention_ms: int = 7 * 24 * 3600 * 1000
    retention_bytes: int = -1
    cleanup_delete: bool = True
    cleanup_compact: bool = False
    delete_retention_ms: int = 24 * 3600 * 1000
    min_compaction_lag_ms: int = 0
    max_compaction_lag_ms: int = INT64_MAX
    min_cleanable_dirty_ratio: float = 0.5
    file_delete_delay_ms: int = 60_000
    max_message_bytes: int = 1_048_588
    compression_type: str = "producer"
    """producer, uncompressed, gzip, snappy, lz4 or zstd."""
    compression_gzip_level: int = -1
    compression_lz4_level: int = 9
    compression_zstd_level: int = 3
    message_timestamp_type: str = "CreateTime"
    message_timestamp_before_max_ms: int = INT64_MAX
    message_timestamp_after_max_ms: int = 3_600_000
    min_insync_replicas: int = 1
    """With fewer replicas in sync an acks=all produce is refused with NOT_ENOUGH_REPLICAS."""
    min_insync_racks: int = 1
    """The same for the racks of the replicas in sync. It is already capped by min.insync.racks.limit."""
    preferred_leader_rack: str = ""
    leader_quota: Quota | None = None
    """The throttle on followers that fetch from this replica; None: unlimited."""
    follower_quota: Quota | None = None
    """The throttle on this replica's fetches from its leader."""
    segment_jitter_ms: int = 0
    max_decompressed_message_bytes: int = DECOMPRESSED_BYTES_MAX
    record_validation: str = "auto"
    """auto, full or header. The checks of schema ids make it full."""
    key_schema_validation: bool = False
    value_schema_validation: bool = False
    encryption_key_ids: tuple[str, ...] = ()
    """The ids of the topic's keys. The first encrypts new batches. If there is none, the log is not encrypted."""
    receipts: bool = False
    tiering: Tiering | None = None
    """If it is set, `retention_ms` and `retention_bytes` concern only the local files."""
    is_diskless: bool = False
    """Whether a record is committed once it is in the object store. The local files are then a cache, and not
    synced.
    """
    unpack_bytes_max: int = UNPACK_BYTES
    """The broker's UNPACK_LIMIT. It is fixed at the start, so no client can raise a running broker's bounds."""
    is_reading_cheap: bool = False
    """Whether reading every record is cheap, because the record scan is compiled (the broker's VALIDATION_BUILD)."""
    is_read_only: bool = False
    is_mirrored: bool = False
    """Whether the leader copies the log from another cluster, with its leader epochs and start. It is then
    read-only. A restore that keeps the offsets of a topic fills its logs in the same way.
    """
    is_restoring: bool = False
    """Whether only the client that restores the topic may use it. For all others, the log is also read-only."""
    erasures: "Erasures | None" = None
    """The topic's erasures, a list that grows in place; None until the first erasure."""
    is_in_drill: bool = False
    """Whether the topic has failed over for a drill, and must be able to return to the copied records."""
    is_preserved: bool = False
    """Whether the topic has `legal.hold=preserve`, under which no record may be deleted."""

    reads_all: bool = field(init=False, repr=False)
    """The records of every produced batch are read, whatever its header says."""
    checks_schemas: bool = field(init=False, repr=False)
    """The schema id of every produced key or value is checked."""
    stamps_time: bool = field(init=False, repr=False)
    """Batches get the broker's time (LogAppendTime)."""
    keeps_codec: bool = field(init=False, repr=False)
    """Batches are stored in their producer's compression."""
    shares_batches: bool = field(init=False, repr=False)
    """Several APPEND commands from one connection of Rafka's native protocol may be stored as one batch.

    One refused command would fail the whole batch, so this is off where the connection cannot foresee a refusal.
    """

    @property
    @hot
    def holds(self) -> tuple[Hold, ...]:
        """The holds that these settings require, at the offsets that apply after each start until their owners move
        them.
        """
        holds: tuple[Hold, ...] = (RECEIPTS_HOLD,) if self.receipts else ()
        if self.tiering is not None:
            holds += (TIER_HOLD,)
        if self.is_in_drill:
            holds += (DRILL_HOLD,)
        elif self.is_mirrored:
            holds += (POINT_HOLD,)
        if self.is_preserved:
            holds += (PRESERVATION_HOLD,)
        return holds

    def deletes_at_once(self, age_ms: int) -> bool:
        """Return whether retention would delete a record that arrives with a timestamp of this age."""
        limit_ms = (self.tiering or self).retention_ms
        return self.cleanup_delete and not self.stamps_time and 0 <= limit_ms < age_ms

    def __attrs_post_init__(self) -> None:
        modes = ("full", "auto") if self.is_reading_cheap else ("full",)
        checks_schemas = self.key_schema_validation or self.value_schema_validation
        stamps_time = self.message_timestamp_type == "LogAppendTime"
        limits_age = self.message_timestamp_before_max_ms != INT64_MAX
        derived = {
            "reads_all": self.cleanup_compact or self.record_validation in modes,
            "checks_schemas": checks_schemas,
            "stamps_time": stamps_time,
            "keeps_codec": self.compression_type == "producer",
            "shares_batches": not (self.is_read_only or checks_schemas or stamps_time or limits_age),
        }
        for name, is_set in derived.items():
            object.__setattr__(self, name, is_set)
