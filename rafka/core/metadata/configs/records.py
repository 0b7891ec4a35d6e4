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
    """Apply a ConfigRecord to `configs`, and return whether the setting now has a value there.

    `configs` has the overrides of each resource of one type, by resource name. `settings` is the table of that
    type's valid settings, or None to accept any. The setting is removed if its value is null or invalid, if the
    table does not know it, or if it is per listener.
    """
    overrides = configs.get(record.resource_name, {})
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
        overrides.pop(record.name, None)
    else:
        overrides[record.name] = text
        configs[record.resource_name] = overrides
    if not overrides:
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
