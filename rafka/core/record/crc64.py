"""CRC-64/XZ, for the running checksum over a log's batch headers (`log/formats/chain.py`).

It continues from a previous value, so a batch costs one call. "123456789" gives 0x995DC9BBDF1939FA. Source: the xz
file format, section 5; ECMA-182.
"""

from collections.abc import Callable

from fastcrc import crc64

from rafka.core.types import Buffer

_xz = crc64.xz
summed: Callable[[Buffer, int], int] = _xz
"""Continues the CRC in the second argument over the first: the native function, without a wrapper's call."""


def crc64_from(former: int, data: Buffer) -> int:
    """Continue the unsigned CRC `former` (0 at the start) over `data`."""
    return int(_xz(data, former))
