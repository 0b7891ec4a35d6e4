"""Cuts the end of a Produce request with one topic into its partitions' batches. `produce.py` has the format."""

from struct import Struct
from struct import error as StructError  # noqa: N812  # an exception by its usual spelling

from rafka.core.plain_produce import PlainBatch
from rafka.speedups import hot

_int = Struct(">i").unpack_from
_two_ints = Struct(">ii").unpack_from


@hot
def split_partitions(
    frame: memoryview, at: int, is_flexible: bool, count_max: int
) -> list[PlainBatch] | None:
    """Return the index and the records of each partition in the array that begins at `at`.

    The result is None unless the array has 1 to `count_max` partitions, none with null records or tagged fields, and
    only empty tagged sections follow it.
    """
    batches: list[PlainBatch] = []
    try:
        if is_flexible:
            count, at = _compact_length(frame, at)
        else:
            (count,) = _int(frame, at)
            at += 4
        if not 0 < count <= count_max:
            return None
        while len(batches) < count:
            if is_flexible:
                (index,) = _int(frame, at)
                length, start = _compact_length(frame, at + 4)
                at = start + length + 1
                if length < 0 or frame[at - 1]:
                    return None
            else:
                index, length = _two_ints(frame, at)
                start = at + 8
                at = start + length
                if length < 0:
                    return None
            batches.append((index, frame[start : start + length]))
    except (StructError, IndexError):
        return None
    if is_flexible:  # the tagged sections of the topic and of the request
        return batches if at + 2 == len(frame) and not frame[at] and not frame[at + 1] else None
    return batches if at == len(frame) else None


@hot
def _compact_length(frame: memoryview, at: int) -> tuple[int, int]:
    """Return a length and the position after it. The length is -1 for null, and if it has more than five bytes."""
    number = shift = 0
    while (byte := frame[at]) >= 0x80:
        if shift == 28:
            return -1, at + 1
        number |= byte - 0x80 << shift
        shift += 7
        at += 1
    return (number | byte << shift) - 1, at + 1
