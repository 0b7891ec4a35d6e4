"""The broker settings of client quotas. Source: `QuotaConfig` and `SocketServerConfigs` of Kafka 4.4."""

from typing import Final

from rafka.core.config.setting import INT32_MAX, ConfigType, Setting

QUOTA_ROWS: Final = (
    Setting(
        "quota.window.size.seconds",
        ConfigType.INT,
        "1",
        "The seconds of unused quota that a client saves for a burst.",
        low=1,
    ),
    Setting(
        "controller.quota.window.num",
        ConfigType.INT,
        "11",
        "The windows of unused controller_mutation_rate that a client saves for a burst.",
        low=1,
    ),
    Setting(
        "controller.quota.window.size.seconds", ConfigType.INT, "1", "The length of such a window.", low=1
    ),
    Setting(
        "max.connection.creation.rate",
        ConfigType.INT,
        str(INT32_MAX),
        "The maximum number of new client connections per second.",
        low=1,
        dynamic=True,
    ),
)
