"""The quick way to build a Protobuf message gives what the library's JSON parser gives."""

import math
import warnings
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from google.protobuf import json_format
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.serdes.schema_data import reader_of, writer_of
from rafka.serdes.schemas.protobuf.schema import ProtobufSchema
from rafka.serdes.schemas.protobuf.usual import usual_message
from rafka.serdes.schemas.source import SchemaSource

SOURCE = SchemaSource(
    "PROTOBUF",
    """syntax = "proto3";
    import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto";
    import "google/protobuf/wrappers.proto";
    message M {
      int32 i = 1; uint64 u = 2; double d = 3; float f = 4; bool b = 5; string s = 6; bytes raw = 7; E e = 8; M m = 9;
      repeated sint64 longs = 10; repeated M many = 11; map<string, int32> counts = 12; map<int32, string> names = 13;
      map<string, M> parts = 14; oneof choice { string x = 15; M y = 16; } optional int32 o = 17;
      google.protobuf.Timestamp t = 18; google.protobuf.Value v = 19; google.protobuf.Int32Value w = 20;
      repeated bytes blobs = 21; repeated E states = 22; int32 self = 23; map<bool, bytes> flags = 24;
    }
    enum E { A = 0; B = 1; }""",
)
(DESCRIPTOR,) = ProtobufSchema(SOURCE).top_messages
TIMES = [
    "2026-02-28T23:59:59Z",
    "2026-02-30T00:00:00Z",
    "0001-01-01T00:00:00.5Z",
    "1969-12-31T23:59:59.000000001Z",
]
SCALARS = st.sampled_from(
    [
        None,
        True,
        0,
        1,
        -1,
        1 << 31,
        1 << 64,
        10**400,
        0.0,
        1.0,
        0.1,
        1e39,
        "",
        "1",
        "B",
        "é",
        "\ud800",
        "YWI=",
        "+/8=",
        "YWI",
        *TIMES,
    ]
)
NAMES = st.sampled_from([field.name for field in DESCRIPTOR.fields])
CONTENTS = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(NAMES, inner, max_size=2),
    max_leaves=3,
)
USUAL = {
    "i": 1, "u": 1 << 63, "d": 2, "f": 0.1, "b": True, "s": "é", "raw": "+/8=", "e": "B", "m": {"i": 0}, "longs": [-1],
    "many": [{"s": "a"}], "counts": {"a": 1}, "y": {"x": ""}, "o": 0, "t": TIMES[3], "states": ["A"], "blobs": [""],
}  # fmt: skip


def require_as_parsed(value):
    if (message := usual_message(value, DESCRIPTOR)) is not None:
        # From Python 3.15 on, the parser warns about standard base64, which Rafka itself never passes to it.
        with warnings.catch_warnings(action="ignore", category=FutureWarning):
            parsed = json_format.ParseDict(value, type(message)())
        assert message.SerializeToString(deterministic=True) == parsed.SerializeToString(deterministic=True)
    return message


def test_every_usual_kind_of_field_is_built_as_it_is_parsed():
    assert require_as_parsed(USUAL) is not None
    assert require_as_parsed({"x": "a", "y": {"i": 1}}) is None


@settings(max_examples=150, deadline=None)
@given(CONTENTS)
def test_any_content_of_any_field_is_built_as_it_is_parsed_or_not_at_all(content):
    for field in DESCRIPTOR.fields:
        for wrapped in (content, [content], {"k": content}):
            require_as_parsed({field.name: wrapped})


@dataclass
class Order:
    t: datetime
    s: Decimal
    raw: bytes
    blobs: tuple[bytes, ...]
    names: dict[int, str]


def test_a_serde_writes_pythons_own_values():
    order = Order(datetime(2026, 5, 1, tzinfo=UTC), Decimal("1.50"), b"\xfb\xff", (b"\xfb",), {7: "a"})
    read = reader_of(SOURCE, None)(writer_of(SOURCE, None)(order))
    assert [read[name] for name in vars(order)] == [order.t, "1.50", order.raw, [b"\xfb"], {7: "a"}]


@pytest.mark.parametrize("other", [{}, {"w": 1}], ids=["usual", "parsed"])
def test_a_serde_writes_numbers_that_json_lacks(other):
    read = reader_of(SOURCE, None)(writer_of(SOURCE, None)({"d": math.nan, "f": -math.inf} | other))
    assert math.isnan(read["d"])
    assert read["f"] == -math.inf
