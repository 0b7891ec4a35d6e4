"""The broker settings of the scrub, which checks stored records in the background."""

from typing import Final

from rafka.core.config.setting import ConfigType, Setting

LOG_INTERVAL: Final = "log.scrub.interval.ms"
LOG_RATE: Final = "log.scrub.bytes.per.second"
STORE_INTERVAL: Final = "remote.log.scrub.interval.ms"
STORE_RATE: Final = "remote.log.scrub.bytes.per.second"
STORE_PERCENT: Final = "remote.log.scrub.percent"
_DAY_MS: Final = 86_400_000

SCRUB_ROWS: Final = (
    Setting(
        LOG_INTERVAL,
        ConfigType.LONG,
        str(7 * _DAY_MS),
        "How often a broker begins to check all its replicas' segments for corruption. 0 turns this off. Rafka only.",
        low=0,
    ),
    Setting(
        LOG_RATE,
        ConfigType.LONG,
        str(4 << 20),
        "The most that the check of segments reads per second. A batch counts as at least 1 KiB. Rafka only.",
        low=1 << 10,
    ),
    Setting(
        STORE_INTERVAL,
        ConfigType.LONG,
        str(30 * _DAY_MS),
        "How often a broker begins to check the objects of the tiered partitions that it leads. 0 turns this off. "
        "Rafka only.",
        low=0,
    ),
    Setting(
        STORE_RATE,
        ConfigType.LONG,
        str(1 << 20),
        "The most that the check of objects downloads per second. A request counts as at least 1 MiB. Rafka only.",
        low=1 << 10,
    ),
    Setting(
        STORE_PERCENT,
        ConfigType.INT,
        "1",
        "The share of each object that one check downloads: at least one chunk, and every byte at 100. Rafka only.",
        low=1,
        high=100,
    ),
)
