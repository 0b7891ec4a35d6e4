"""cordoned.log.dirs (KIP-1066): the data directories that get no new partitions. Existing partitions stay.

Entries are names of directories as log.dirs has them, or as DescribeLogDirs shows them; "*" stands for all of
them, and must be the only entry. A broker whose directories are all cordoned is left out when new partitions
are placed.

Source: `ServerLogConfigs` and `KafkaConfig.validateCordonedLogDirs` of Kafka 4.4, and its responses.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.setting import entries

CORDONED: Final = "cordoned.log.dirs"
ALL: Final = "*"


def names_of(data_dir: str, static: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names that stand for the data directory: its full path, and log.dirs as the start-up settings have
    it.
    """
    configured = static.get("log.dirs")
    return (data_dir,) if configured is None else (data_dir, configured)


def wrong_with_cordon(text: str, names: tuple[str, ...]) -> str | None:
    """Return the error in a canonical value, or None. `names` is the result of `names_of`."""
    directories = entries(text)
    if ALL in directories and len(directories) > 1:
        return f"When {CORDONED} is set to {ALL}, it must not contain other values"
    missing = [entry for entry in directories if entry != ALL and entry not in names]
    if not missing:
        return None
    return (
        f"All entries in {CORDONED} must be present in log.dirs or log.dir, here {names[0]}. "
        f"Missing entries : {', '.join(missing)}"
    )


def is_cordoned(text: str, names: tuple[str, ...]) -> bool:
    """Whether a canonical value cordons the data directory."""
    return any(entry == ALL or entry in names for entry in entries(text))
