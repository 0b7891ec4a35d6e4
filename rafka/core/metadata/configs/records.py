"""Applies a ConfigRecord to the settings of one type of resource. Source: Kafka's `ConfigurationDelta`."""

from collections.abc import Mapping
from contextlib import suppress

from rafka.core.config.setting import Setting
from rafka.core.errors import ConfigError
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
