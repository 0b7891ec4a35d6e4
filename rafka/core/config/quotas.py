"""The broker settings of client quotas. Source: `QuotaConfig` and `SocketServerConfigs` of Kafka 4.4."""

from typing import Final

from rafka.core.config.setting import INT32_MAX, ConfigType, Setting

QUOTA_ROWS: Final = (
    Setting(
        "quota.window.size.seconds",
        ConfigType.INT,
        "1",
        "How many seconds of unused quota a client can save for a burst.",
        low=1,
    ),
    Setting(
        "controller.quota.window.num",
        ConfigType.INT,
        "11",
        "A client can save its unused controller_mutation_rate quota for a burst. This is the number of "
        "time windows whose quota it can save.",
        low=1,
    ),
    Setting(
        "controller.quota.window.size.seconds",
        ConfigType.INT,
        "1",
        "The length of the time windows that controller.quota.window.num counts.",
        low=1,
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
