"""Broker settings that Kafka can change at run time and that have no effect here.

They are accepted at start (`unserved.py` has the reasons), so AlterConfigs accepts them too. A value is
checked, stored and described: tools read back their changes, and Apache Kafka brokers in the same cluster
obey it.

Source: the settings that DescribeConfigs of Kafka 4.4 does not mark read-only.
"""

from typing import Final

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.setting import ConfigType, Setting

_ROWS: Final = (
    # name, type, lowest value
    ("background.threads", ConfigType.INT, 1),
    ("group.coordinator.cached.buffer.max.bytes", ConfigType.INT, 0),
    ("log.cleaner.io.buffer.load.factor", ConfigType.DOUBLE, None),
    ("log.cleaner.io.buffer.size", ConfigType.INT, 0),
    ("log.cleaner.threads", ConfigType.INT, 0),
    ("metric.reporters", ConfigType.LIST, None),
    ("num.io.threads", ConfigType.INT, 1),
    ("num.network.threads", ConfigType.INT, 1),
    ("num.recovery.threads.per.data.dir", ConfigType.INT, 1),
    ("share.coordinator.cached.buffer.max.bytes", ConfigType.INT, 0),
    ("strict.mode.enable", ConfigType.BOOLEAN, None),  # Rafka's own; the previous release obeys it
    ("transaction.partition.verification.enable", ConfigType.BOOLEAN, None),
)
INERT_SETTINGS: Final = {
    name: Setting(name, kind, None, "Accepted for compatibility; it has no effect.", low=low, dynamic=True)
    for name, kind, low in _ROWS
}
STORED_SETTINGS: Final = BROKER_SETTINGS | INERT_SETTINGS
"""Every broker setting that the metadata image keeps."""
