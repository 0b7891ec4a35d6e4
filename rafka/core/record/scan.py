"""A fast pass over a batch that only says whether it is valid; `validate.py` and `stream.py` find out what is wrong.

`batch.py` describes the format of the header, and `builder.py` that of the records.
"""

from rafka.core.types import Buffer
from rafka.speedups import hot

UNUSUAL = -1
"""The result for a batch that this pass cannot confirm to be valid."""
NULL = 1
"""The varint of -1, the length of a null field."""


@hot
def count_items(
    data: Buffer,
    start: int,
    count: int,
    latest: int,
    items_max: int,
    needs_keys: bool,
    earliest: int = -(1 << 63),
) -> int:
    """Return the number of records and record headers from `start` to the end of `data`.

    The result is UNUSUAL unless all of the following hold:

    - There are `count` readable records, and their offset deltas count up from 0.
    - Their largest timestamp delta is `latest`, and none is below `earliest`.
    - Every record has a key, if `needs_keys` is true.
    - No varint has more than five bytes.
    - The number is at most `items_max`.
    """
    if not 0 < count <= items_max:
        return UNUSUAL
    at, items, has_latest = start, count, False
    try:
        # Most numbers stay in zigzag form: the value is `raw >> 1`, and an odd number is negative.
        for index in range(count):
            # Most varints have one or two bytes. Reading those inline halves the cost.
            if (size := data[at]) < 0x80:
                at += 1
            elif (more := data[at + 1]) < 0x80:
                size, at = size - 0x80 + (more << 7), at + 2
            else:
                size, at = _raw(data, at)
            end = at + (size >> 1)
            # After the attributes byte come the timestamp delta, the offset delta, and the lengths of key and
            # value.
            if (time := data[at + 1]) < 0x80:
                at += 2
            else:
                time, at = _raw(data, at + 1)
            if (delta := data[at]) < 0x80:
                at += 1
            elif (more := data[at + 1]) < 0x80:
                delta, at = delta - 0x80 + (more << 7), at + 2
            else:
                delta, at = _raw(data, at)
            if (key := data[at]) < 0x80:
                at += 1
            else:
                key, at = _raw(data, at)
            at += key >> 1
            if (value := data[at]) < 0x80:
                at += 1 + (value >> 1)
            elif (more := data[at + 1]) < 0x80:
                value += (more << 7) - 0x80
                at += 2 + (value >> 1)
            else:
                value, at = _raw(data, at)
                at += value >> 1
            if (time := time >> 1 ^ -(time & 1)) == latest:
                has_latest = True
            if (
                not earliest <= time <= latest
                or delta != index + index
                or size & 1
                or (value & 1 and value != NULL)
            ):
                return UNUSUAL
            if key & 1 and (needs_keys or key != NULL):
                return UNUSUAL
            # The number of headers, which is usually 0.
            if data[at]:
                headers, at = _skip_headers(data, at, items_max - items)
                items += headers
            else:
                at += 1
            if at != end:
                return UNUSUAL
    except (IndexError, ValueError):
        return UNUSUAL
    return items if has_latest and at == len(data) else UNUSUAL


@hot
def _skip_headers(data: Buffer, at: int, count_max: int) -> tuple[int, int]:
    """Return the number of a record's headers, and their end."""
    raw, at = _raw(data, at)
    if raw & 1 or raw >> 1 > count_max:
        raise ValueError("the number of headers")
    for _ in range(raw >> 1):
        key, at = _raw(data, at)
        value, at = _raw(data, at + (key >> 1))
        if key & 1 or (value & 1 and value != NULL):
            raise ValueError("a negative length")
        at += value >> 1
    return raw >> 1, at


@hot
def _raw(data: Buffer, at: int) -> tuple[int, int]:
    """Read a varint without undoing its zigzag: the lowest bit is the sign."""
    raw = shift = 0
    while (byte := data[at]) >= 0x80:
        if shift == 28:
            raise ValueError("a long varint")
        raw |= byte - 0x80 << shift
        shift += 7
        at += 1
    return raw | byte << shift, at + 1
