"""Two small functions that every APPEND calls. Compiled modules call their twins in `tools/native/twins.c` instead."""

from binascii import hexlify
from hashlib import sha256


def has_at(data: bytes, position: int, word: bytes) -> bool:
    """Return whether a word lies at a position, which is not negative."""
    return data.startswith(word, position)


def sha256_digits(data: bytes) -> bytes:
    """Return the SHA-256 in hexadecimal."""
    return hexlify(sha256(data).digest())
