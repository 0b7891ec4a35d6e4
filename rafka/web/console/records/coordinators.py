"""Decodes the records of the coordinators' internal topics, such as `__consumer_offsets`, to JSON values.

A key is an int16 record type followed by a message. A value is an int16 version followed by the message for the
key's type.
"""

from base64 import urlsafe_b64encode
from typing import Any

from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC
from rafka.core.errors import RemoteProtocolError
from rafka.core.message import Message, decode
from rafka.core.message.field import fields_of
from rafka.core.message.lazy import load
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE, TRANSACTION_STATE
from rafka.core.stored import table

COORDINATOR_TOPICS = {
    OFFSETS_TOPIC: (table.GROUP_KEYS, table.GROUP_VALUES),
    TRANSACTION_STATE: (table.TRANSACTION_KEYS, table.TRANSACTION_VALUES),
    SHARE_GROUP_STATE: (table.SHARE_KEYS, table.SHARE_VALUES),
}


def coordinator_message(topic: str, key: bytes, value: bytes | None = None) -> tuple[str, object]:
    """Return a label and the fields of a value, or else of its key. Raises ValueError."""
    keys, values = COORDINATOR_TOPICS[topic]
    if (record_type := int.from_bytes(key[:2])) not in keys:
        raise ValueError(f"{record_type} is no known type of record")
    name = keys[record_type].removesuffix("Key")
    if value is None:
        return "key", _fields(keys[record_type], 0, key[2:]) | {"type": name}
    return name, _fields(values[record_type], int.from_bytes(value[:2]), value[2:])


def _fields(name: str, version: int, data: bytes) -> Any:
    message = load("rafka.core.stored", name)
    if version not in message.VERSIONS:
        raise ValueError(f"version {version} of {name} is not known")
    try:
        return _plain(decode(message, version, data), version)
    except RemoteProtocolError as error:
        raise ValueError(str(error)) from error


def _plain(item: object, version: int, kind: str = "") -> object:
    """Convert a message or one of its fields to JSON values. `kind` is the field's type in the message's schema."""
    match item:
        case Message():
            fields = (field for field in fields_of(type(item), version) if field.present)
            return {field.name: _plain(getattr(item, field.name), version, field.kind) for field in fields}
        case list():
            return [_plain(element, version, kind) for element in item]
        case bytes() | memoryview():
            return urlsafe_b64encode(item).decode().rstrip("=") if kind.endswith("uuid") else item.hex(" ")
        case _:
            return item
