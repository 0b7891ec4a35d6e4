"""Reads all settings that the metadata has for a broker."""

from rafka.core.config.resource_types import BROKER
from rafka.core.metadata.image import Image
from rafka.core.stored.config_record import ConfigRecord


def stored_settings(image: Image) -> dict[str, str]:
    """Return this broker's settings in the metadata, including those that only Kafka obeys there."""
    stored: dict[str, str] = {}
    for resource in ("", str(image.node_id)):  # the broker's own settings override those of all brokers
        stored |= image.broker_configs.get(resource, {})
        stored |= {
            record.name: record.value or ""
            for record in image.carried.values()
            if isinstance(record, ConfigRecord)
            and (record.resource_type, record.resource_name) == (BROKER, resource)
        }
    return stored
