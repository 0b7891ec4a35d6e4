"""The settings of tiered and diskless topics: the broker's, and the rules among a topic's own.

A tiered topic moves old segments to the object store. A diskless topic commits new records there too: first in
bundles, which are objects that several partitions share, and later in extents, which hold one partition each.

Sources: KIP-405, KIP-950, KIP-1150, KIP-1241.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.combinations import TopicKind, conflicts_of
from rafka.core.config.log import Tiering
from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.setting import ConfigType, Setting, entries
from rafka.core.errors import ConfigError

IS_TIERED: Final = "remote.storage.enable"
DISKLESS: Final = "diskless.enable"
COPY_DISABLE: Final = "remote.log.copy.disable"
DELETE_ON_DISABLE: Final = "remote.log.delete.on.disable"
FORK_OF: Final = "fork.of"
"""The setting in a CreateTopics request that names the topic to fork. It is not stored as a setting."""
SYSTEM_ENABLE: Final = "remote.log.storage.system.enable"
TASK_INTERVAL: Final = "remote.log.manager.task.interval.ms"
UPLOADS: Final = "remote.log.manager.copier.thread.pool.size"
CHUNK_BYTES: Final = "remote.log.chunk.bytes"
CACHE_BYTES: Final = "remote.fetch.cache.bytes"
ORPHAN_INTERVAL: Final = "remote.log.orphan.check.interval.ms"
COMMIT_INTERVAL: Final = "produce.commit.interval.ms"
BUNDLE_BYTES: Final = "produce.buffer.max.bytes"
TAIL_INTERVAL: Final = "diskless.upload.interval.ms"
TAIL_BYTES: Final = 64 << 20
"""After so many bytes in bundles, a diskless partition uploads an extent without waiting for TAIL_INTERVAL."""
CACHED_MS: Final = 3_600_000
"""The local retention of a diskless topic that sets none."""
DISKLESS_DEFAULTS: Final = {IS_TIERED: "true", "segment.bytes": str(TAIL_BYTES)}
"""The defaults of a diskless topic. Its segments are small, because the local cache shrinks only by whole segments."""
_AS_WHOLE: Final = -2
"""The value of a local.retention setting that means: the same limit as for the whole log."""

TIERING_ROWS: Final = (
    Setting(
        SYSTEM_ENABLE,
        ConfigType.BOOLEAN,
        "false",
        f"If true, the node refuses to start without {STORE_URL}. "
        "Unlike in Kafka, tiered topics work without this setting. They need only the URL.",
    ),
    Setting(
        TASK_INTERVAL,
        ConfigType.LONG,
        "30000",
        "How often a leader looks for segments to upload, and for expired ones in the object store.",
        low=1,
    ),
    Setting(UPLOADS, ConfigType.INT, "10", "How many segments a broker uploads at once.", low=1),
    Setting(
        CHUNK_BYTES,
        ConfigType.INT,
        str(4 << 20),
        "The size of the parts in which an uploaded segment is checked and read. Rafka only.",
        low=1,
        high=64 << 20,
    ),
    Setting(
        CACHE_BYTES,
        ConfigType.LONG,
        str(128 << 20),
        "The size of the memory cache for records that were read from the object store. Rafka only.",
        low=1,
    ),
    Setting(
        ORPHAN_INTERVAL,
        ConfigType.LONG,
        "21600000",
        "How often the object store is listed, to delete objects that failed uploads have left behind. "
        "Rafka only.",
        low=1,
    ),
    Setting(
        COMMIT_INTERVAL,
        ConfigType.INT,
        "250",
        "The minimum time between two uploads of a bundle of diskless partitions. A full bundle is "
        "uploaded earlier.",
        low=1,
        high=5_000,
    ),
    Setting(
        BUNDLE_BYTES,
        ConfigType.INT,
        str(32 << 20),
        "The size at which a bundle is full. A bundle is one object with new records of a broker's "
        "diskless partitions.",
        low=1,
        high=256 << 20,
    ),
    Setting(
        TAIL_INTERVAL,
        ConfigType.LONG,
        "300000",
        "New records of diskless partitions first go into objects that several partitions share "
        "(bundles). At this interval, each partition's records are uploaded again as an object of their "
        "own, so that the bundles can be deleted. Rafka only.",
        low=1,
    ),
)


def is_tiered(own: Mapping[str, str]) -> bool:
    """Return whether a topic with these overrides is tiered, as every diskless one is."""
    return own.get(IS_TIERED) == "true" or is_diskless(own)


def is_diskless(own: Mapping[str, str]) -> bool:
    """Return whether a topic with these overrides is diskless."""
    return own.get(DISKLESS) == "true"


def check_system(given: Mapping[str, str]) -> None:
    """Raise ConfigError if a broker's settings ask for tiered storage and name no store."""
    if given.get(SYSTEM_ENABLE) == "true" and STORE_URL not in given:
        raise ConfigError(SYSTEM_ENABLE, "true", f"set {STORE_URL} to a bucket or a directory")


def check_tiering(values: Mapping[str, str]) -> None:
    """Raise ConfigError if the effective settings of a tiered topic contradict each other."""
    if not is_tiered(values):
        return
    if "compact" in entries(values["cleanup.policy"]):
        name, kind = (DISKLESS, TopicKind.DISKLESS) if is_diskless(values) else (IS_TIERED, TopicKind.TIERED)
        if conflicts := conflicts_of({kind, TopicKind.COMPACTED}):
            raise ConfigError(name, "true", conflicts[0].reason)
    for unit in ("ms", "bytes"):
        name, whole = f"local.retention.{unit}", max(int(values[f"retention.{unit}"]), -1)
        local = local_retention(values, unit)
        if whole >= 0 and not 0 <= local <= whole:
            raise ConfigError(name, values[name], f"it must not exceed retention.{unit}, which is {whole}")
        if values[COPY_DISABLE] == "true" and local != whole and not is_diskless(values):
            why = f"with {COPY_DISABLE}=true new records stay on the disks; set it to {_AS_WHOLE}"
            raise ConfigError(name, values[name], why)
        lag = f"remote.copy.lag.{unit}"
        if 0 <= local < int(values[lag]):
            raise ConfigError(lag, values[lag], f"it must not exceed {name}, which is {local}")


def local_retention(values: Mapping[str, str], unit: str) -> int:
    """Return the limit on a tiered log's local part, in "ms" or "bytes"; -1: none."""
    local = int(values[f"local.retention.{unit}"])
    if local != _AS_WHOLE:
        return local
    whole = _whole_retention(values, unit)
    return CACHED_MS if unit == "ms" and is_diskless(values) and not 0 <= whole < CACHED_MS else whole


def tiering_of(values: Mapping[str, str]) -> Tiering | None:
    """Return what a topic's effective settings say of the object store; None if it is not tiered."""
    if not is_tiered(values):
        return None

    def lag(unit: str) -> int:
        configured = int(values[f"remote.copy.lag.{unit}"])
        return local_retention(values, unit) if configured < 0 else configured

    return Tiering(
        _whole_retention(values, "ms"),
        _whole_retention(values, "bytes"),
        values[COPY_DISABLE] != "true",
        lag("ms"),
        lag("bytes"),
    )


def _whole_retention(values: Mapping[str, str], unit: str) -> int:
    return max(int(values[f"retention.{unit}"]), -1) if "delete" in entries(values["cleanup.policy"]) else -1
