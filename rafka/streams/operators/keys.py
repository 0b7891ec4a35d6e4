"""The keys of windowed results, and the bytes of keys for which the user has named no format."""

from typing import Any, Generic, TypeVar

import msgspec

from rafka.serdes.plain import dump_model

K_co = TypeVar("K_co", covariant=True)
_as_json = msgspec.json.Encoder(order="deterministic", enc_hook=dump_model).encode
"""Encodes JSON with sorted sets and dicts. A set's order differs between processes, and a key's partition must not."""


class Windowed(msgspec.Struct, Generic[K_co], frozen=True):
    """A key in a window. The bounds are in ms; sliding and session windows include their end."""

    key: K_co
    start: int
    end: int


def natural_bytes(key: Any) -> bytes:
    """Return a string as UTF-8, bytes as they are, and any other key as JSON."""
    if type(key) is str:
        return key.encode()
    return key if type(key) is bytes else _as_json(key)


def natural_placing(key: Any) -> bytes:
    """Return the bytes whose hash gives a key's partition. All windows of a key are in the partition of that key."""
    return natural_bytes(key.key if type(key) is Windowed else key)
