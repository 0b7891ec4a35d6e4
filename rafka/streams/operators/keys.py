"""The keys of windowed results, and the bytes of keys for which the user has named no format."""

from enum import Enum
from operator import is_
from typing import Any, Generic, TypeVar

import msgspec

from rafka.serdes.plain import dump_model

K_co = TypeVar("K_co", covariant=True)
key_as_json = msgspec.json.Encoder(order="deterministic", enc_hook=dump_model).encode
"""Encodes JSON with sorted sets and dicts. A set's order differs between processes, and a key's partition must not."""


class Windowed(msgspec.Struct, Generic[K_co], frozen=True):
    """A key in a window. The bounds are in ms; sliding and session windows include their end."""

    key: K_co
    start: int
    end: int


def plain_key(key: Any) -> Any:
    """Return a key with each instance of a subclass of str, int or bytes, such as a StrEnum, as the plain value.

    A key without such parts is returned as the same object.
    """
    kind = type(key)
    if kind in (str, int, bytes, bool):
        return key
    if kind is list or kind is tuple or kind is dict:
        parts = list(key.values() if kind is dict else key)
        plain_parts = list(map(plain_key, parts))
        if all(map(is_, parts, plain_parts)):
            return key
        return dict(zip(key, plain_parts, strict=True)) if kind is dict else kind(plain_parts)
    if isinstance(key, str):
        return str.__str__(key)
    if isinstance(key, int):
        return int.__int__(key)
    return bytes(memoryview(key)) if isinstance(key, bytes) else key


def natural_bytes(key: Any) -> bytes:
    """Return a string as UTF-8, bytes as they are, and any other key as JSON."""
    if isinstance(key, str):
        return key.encode()
    if isinstance(key, bytes | int):
        key = plain_key(key)
    return key if type(key) is bytes else key_as_json(key)


def natural_placing(key: Any) -> bytes:
    """Return the bytes whose hash gives the partition of a key's state. All windows of a key are in that partition.

    A member of an enum is placed as JSON even if it is a string, because existing stores have its state there.
    """
    if type(key) is Windowed:
        key = key.key
    return key_as_json(key) if type(key) is not str and isinstance(key, Enum) else natural_bytes(key)


def output_placing(key: Any) -> bytes:
    """Return the bytes whose hash gives a key's partition in one of the user's topics."""
    return natural_placing(key) if type(key) is Windowed else natural_bytes(key)
