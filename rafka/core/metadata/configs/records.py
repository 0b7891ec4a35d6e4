"""Applies ConfigRecords to the settings of resources, and builds them. Source: Kafka's `ConfigurationDelta`."""

from collections.abc import Mapping
from contextlib import suppress

from rafka.core.config.setting import Setting
from rafka.core.errors import ConfigError
from rafka.core.message import Message
from rafka.core.stored.config_record import ConfigRecord


def fold_config(
    configs: dict[str, dict[str, str]], settings: Mapping[str, Setting] | None, record: ConfigRecord
) -> bool:
    """Set a setting, or remove it if it is null, unsupported or a listener's. Return whether it is set."""
    own = configs.get(record.resource_name, {})
    text = record.value if settings is None else None  # without a table, any value is kept
    if (
        settings
        and (setting := settings.get(record.name))
        and not setting.per_listener
        and record.value is not None
    ):
        with suppress(ConfigError):
            text = setting.parse(record.value)
    if text is None:
        own.pop(record.name, None)
    else:
        own[record.name] = text
        configs[record.resource_name] = own
    if not own:
        configs.pop(record.resource_name, None)
    return text is not None


def config_changes(
    kind: int, name: str, before: Mapping[str, str], after: Mapping[str, str]
) -> list[Message]:
    """Return the records that change a resource's settings from `before` into `after`, sorted by name."""
    return [
        ConfigRecord(resource_type=kind, resource_name=name, name=key, value=after.get(key))
        for key in sorted({**before, **after})
        if before.get(key) != after.get(key)
    ]
