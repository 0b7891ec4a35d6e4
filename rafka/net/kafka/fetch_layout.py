"""The layouts of the usual Fetch messages, which `fetch.py` and `fetch_client.py` describe."""

from struct import Struct

from rafka.core.message.wire import put_uvarint
from rafka.speedups import hot

ID_HEAD = Struct(">iiibii")
TOPIC_ID = Struct(">16s")
ID_PARTITION = Struct(">iiqiqiB")
"""A partition of a flexible request, with the size of its tagged section."""
REPLICA_STATE = Struct(">BBBiqB")
"""A follower's tagged section: one field, its tag and size, the replica's id and epoch, and no further tags."""
RESPONSE_HEAD = Struct(">ihi")
PLAIN_PARTITION = Struct(">ihqqqBi")
"""A partition of a flexible response without aborted transactions, up to its records."""
NO_TAGS = b"\0"
INT32 = Struct(">i")
_BYTE = Struct(">B")
_TWO_BYTES = Struct(">BB")
_THREE_BYTES = Struct(">BBB")


@hot
def length_bytes(count: int, *, flexible: bool) -> bytes:
    """Encode the length of an array or of bytes; -1 is null."""
    return uvarint(count + 1) if flexible else INT32.pack(count)


@hot
def uvarint(number: int) -> bytes:
    """Encode an unsigned varint."""
    if number < 0x80:
        return _BYTE.pack(number)
    if number < 0x4000:
        return _TWO_BYTES.pack(number & 0x7F | 0x80, number >> 7)
    if number < 0x20_0000:
        return _THREE_BYTES.pack(number & 0x7F | 0x80, number >> 7 & 0x7F | 0x80, number >> 14)
    out = bytearray()
    put_uvarint(out, number)
    return bytes(out)
