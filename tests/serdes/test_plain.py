"""The formats without a registry."""

import dataclasses

import attrs
import msgspec
import pytest

from rafka.serdes import BYTES, INT32, INT64, JSON, TEXT, Unreadable, Unwritable, serde_of


@dataclasses.dataclass
class AsDataclass:
    amount: int


@attrs.frozen
class AsAttrs:
    amount: int


class AsStruct(msgspec.Struct):
    amount: int


@pytest.mark.parametrize(
    ("serde", "value", "data"),
    [
        (BYTES, b"\xff", b"\xff"),
        (TEXT, "é", b"\xc3\xa9"),
        (INT32, -2, b"\xff\xff\xff\xfe"),
        (INT64, 258, b"\0\0\0\0\0\0\1\2"),
        (JSON, {"a": [1, None, "é"]}, '{"a":[1,null,"é"]}'.encode()),
        *((serde_of(kind), kind(3), b'{"amount":3}') for kind in (AsDataclass, AsAttrs, AsStruct)),
    ],
)
def test_a_value_and_its_bytes(serde, value, data):
    assert (serde.encoder("topic")(value), serde.decode(data)) == (data, value)


@pytest.mark.parametrize(
    ("serde", "data", "cause"),
    [
        (INT64, b"1", "has 8 bytes, not 1"),
        (JSON, b"\0\0\0\0\1\2", "schema registry"),
        (serde_of(AsAttrs), b'{"amount": "3"}', r"Expected `int`, got `str` - at `\$.amount`"),
    ],
)
def test_unreadable_bytes_are_refused_with_the_cause(serde, data, cause):
    with pytest.raises(Unreadable, match=cause):
        serde.decode(data)


@pytest.mark.parametrize(("serde", "value"), [(BYTES, 3), (TEXT, 3), (INT32, "3"), (INT32, 1 << 31)])
def test_a_value_of_another_type_is_not_converted(serde, value):
    with pytest.raises(Unwritable):
        serde.encode(value)


def test_json_may_start_with_a_byte_order_mark():
    assert JSON.decode(b'\xef\xbb\xbf{"a": 1}\r') == {"a": 1}
