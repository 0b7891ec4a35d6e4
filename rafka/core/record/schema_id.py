"""Confluent's wire format: a key or value starts with a zero byte and the id of its schema in four bytes."""

from typing import Final

SCHEMAS_TOPIC: Final = "_schemas"
PREFIX_BYTES: Final = 5


def schema_id_of(data: bytes) -> int | None:
    """Return the id at the start of a key or value; None if it is not in the wire format."""
    return int.from_bytes(data[1:PREFIX_BYTES]) if len(data) >= PREFIX_BYTES and data[0] == 0 else None


def schema_prefix(schema_id: int) -> bytes:
    """Return the bytes that precede data of this schema."""
    return schema_id.to_bytes(PREFIX_BYTES)
