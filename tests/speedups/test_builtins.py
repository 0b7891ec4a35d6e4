"""The C that replaces generic calls gives CPython's results and errors. It is reached through compiled modules."""

import re
import struct
from array import array
from random import Random

import pytest

from rafka.core.message.wire import read_uvarint
from rafka.core.record.batch import Header, check, place
from rafka.core.record.builder import build_batch
from rafka.core.types import MonoNs, Now, WallMs
from rafka.net.server import Server

LAYOUT = ">qiibIhiqqqhii"
FIELDS = (
    "base_offset length leader_epoch magic crc attributes last_offset_delta base_timestamp max_timestamp "
    "producer_id producer_epoch base_sequence count"
)


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except (struct.error, TypeError, ValueError, IndexError, BufferError) as error:
        # Python 3.15 numbers the arguments of struct.pack_into and Struct.pack_into differently.
        return type(error), re.sub(r"argument \d", "argument", str(error))


def released(data):
    with memoryview(data) as view:
        return view


def header_fields(data, position):
    header = Header(data, position)
    return tuple(getattr(header, name) for name in FIELDS.split())


@pytest.mark.parametrize(
    "kind", [bytes, bytearray, memoryview, released, lambda data: memoryview(data + data)[::2]]
)
@pytest.mark.parametrize("position", [0, 3, 4, -61, -1, -65, 1 << 62])
def test_a_struct_is_unpacked_as_struct_does_it(kind, position):
    for data in (Random(1).randbytes(64), b"\xff" * 64, b"\x7f" * 64, b"\x80" * 64):
        expected = outcome(struct.unpack_from, LAYOUT, kind(data), position)
        assert outcome(header_fields, kind(data), position) == expected


@pytest.mark.parametrize("offset", [0, -1, (1 << 62) - 1, 1 << 62, -(1 << 63), 1 << 63])
@pytest.mark.parametrize("epoch", [-(1 << 31), (1 << 31) - 1, 1 << 31])
@pytest.mark.parametrize(("kind", "size"), [(bytearray, 16), (bytearray, 15), (bytes, 16)])
def test_a_struct_is_packed_as_struct_does_it(offset, epoch, kind, size):
    ours, theirs = memoryview(kind(size)), memoryview(kind(size))
    expected = outcome(struct.pack_into, ">qii", theirs, 0, offset, size - 12, epoch)
    assert (outcome(place, ours, offset, epoch), ours) == (expected, theirs)


def test_views_with_an_offset_a_stride_or_another_format_are_indexed_by_their_items():
    batch = build_batch([b"value"], timestamp=1)
    assert check(memoryview(b"abc" + batch)[1:], 2).count == 1
    assert read_uvarint(memoryview(b"\1\2\3")[::2], 1) == (3, 2)
    assert read_uvarint(memoryview(b"\1\2\3"), -1) == (3, 0)
    assert read_uvarint(memoryview(array("H", [1, 2])), 1) == (2, 2)
    assert outcome(read_uvarint, memoryview(b"\x81"), 0)[0] is IndexError
    assert outcome(read_uvarint, released(b"\1"), 0)[0] is ValueError


def test_a_method_that_changes_after_its_first_call_is_looked_up_again():
    calls = []

    class Base:
        __slots__ = ()

        def tick(self, _now):
            calls.append("old")

    class Part(Base):
        __slots__ = ()

    server, now = Server(Part(), Part()), Now(MonoNs(0), WallMs(0))
    server.tick(now)
    Base.tick = lambda *_: calls.append("new")
    server.tick(now)
    assert calls == ["old", "old", "new", "new"]
