"""Tolerant replacements for some of the AMQP field decoders of the library pamqp.

RabbitMQ passes on strings that are not UTF-8 and timestamps that are not seconds, and pamqp would end the
connection at them. Such a message would block its queue, or be redelivered until the queue drops it.

Like pamqp's own, each decoder returns the number of bytes that it has consumed, and the value.
"""

from datetime import UTC, datetime
from typing import Any

from pamqp import decode


def _short_string(data: bytes) -> tuple[int, str]:
    end = 1 + data[0]
    return end, data[1:end].decode(errors="surrogateescape")


def _timestamp(data: bytes) -> tuple[int, datetime | int]:
    """Publishers also write milliseconds and nanoseconds. Those stay numbers."""
    number = int.from_bytes(data[:8], signed=True)
    return 8, datetime.fromtimestamp(number, UTC) if 0 <= number < 1 << 32 else number


def _table(data: bytes) -> tuple[int, dict[str, Any]]:
    position, end, table = 4, 4 + int.from_bytes(data[:4]), {}
    while position < end:
        name_bytes, name = _short_string(data[position : position + 256])
        value_bytes, table[name] = decode.embedded_value(data[position + name_bytes : end])
        position += name_bytes + value_bytes
    return end, table


def install() -> None:
    """Install these decoders in pamqp, for the whole process."""
    decode.METHODS.update(shortstr=_short_string, timestamp=_timestamp, table=_table)
    decode.TABLE_MAPPING.update({b"T": _timestamp, b"F": _table})
