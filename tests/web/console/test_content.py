"""Formats, masks and filters."""

import asyncio
import json

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.errors import RafkaError
from rafka.web.console.records.content import FORMATS, ContentDecoder
from rafka.web.console.records.filters import parse_filter
from rafka.web.console.rendering import json_tokens

ORDER = {"total": 120.5, "id": 2**63 + 1, "city": "Köln", "paid": False, "count": "12", "a b": 1,
         "items": [{"sku": "A1"}, {"sku": "B2", "tags": ["gift"]}], "note": "costs $5"}  # fmt: skip


def shown(value, form="auto", masks=(), headers=()):
    async def without_registry(_data):
        raise RafkaError("no registry")

    row = b"alice", value, (("trace-id", b"x1"), ("trace-id", b"x2"), *headers), 1000, 7
    return asyncio.run(ContentDecoder(without_registry, masks, "auto", form).record(2, row))


@pytest.mark.parametrize(
    ("value", "form", "kind", "text"),
    [
        (None, "json", "null", ""),
        (b"", "auto", "text", ""),
        (b"{cut", "auto", "text", "{cut"),
        (b'\xef\xbb\xbf{"a": 1.10}', "auto", "JSON", '{"a": 1.10}'),
        (b"[" * 100_000, "auto", "text", "[" * 100_000),
        (b"\0\0\0\0\7a", "auto", "hex", "00 00 00 00 07 61"),
        (b"\xffa", "text", "text", r"\xffa"),
        (b"ab", "hex", "hex", "61 62"),
        (msgpack.packb({1: [b"\xff", None]}), "auto", "MessagePack", '{"1": ["ff", null]}'),
        (
            b"\x08\x96\x01\x12\x02hi\x1a\x02\x08\x01\x08\x02",
            "protobuf",
            "Protobuf",
            '{"1": [150, 2], "2": "hi", "3": {"1": 1}}',
        ),
    ],
    ids=range(10),
)
def test_a_value_is_decoded(value, form, kind, text):
    assert shown(value, form).value[:2] == (kind, text)


@given(st.binary(min_size=1, max_size=30), st.sampled_from(list(FORMATS)))
def test_any_bytes_are_shown_in_any_format(value, form):
    assert shown(value, form).value.text


@given(
    st.recursive(
        st.text() | st.integers() | st.none(),
        lambda one: st.lists(one) | st.dictionaries(st.text(), one),
        max_leaves=6,
    )
)
def test_indented_json_is_that_of_the_standard_library(data):
    tokens = json_tokens(json.dumps(data), is_indented=True)
    assert "".join(text for _, text in tokens) == json.dumps(data, indent=2, ensure_ascii=False)


@pytest.mark.parametrize("form", ["auto", "hex", "text"])
@pytest.mark.parametrize(
    "value",
    [
        b'{"a": [{"EMail": {"b": "secret"}}]}',
        rb'{"\u0065mail": "secret"}',
        b'{"a": {"email": "secret"}, "a": 1}',
        b'{"email": "secret", "cut',
        json.dumps({"payload": '{"email": "secret"}'}).encode(),
        json.dumps({"payload": r'{"\u0065mail": "secret"}'}).encode(),
        json.dumps({"payload": json.dumps([r'{"e\u004Dail": "secret"}'])}).encode(),
        json.dumps({"payload": r'"{\"\u005cu0065mail\": \"secret\"}"'}).encode(),
        rb'{"\u0065mail": "secret", "cut',
        b"%65mail=secret",
        b'<field name="&#101;mail">secret</field>',
        msgpack.packb({b"email": "secret"}),
        msgpack.packb({"payload": msgpack.packb({"email": "secret"})}),
        b"\0\0\0\0\1\x0csecret",
    ],
)
def test_a_masked_field_is_nowhere_in_a_shown_record(value, form):
    text = repr(shown(value, form, {"email", "trace-id"}, [("copy", value)]))
    assert [one for one in ("secret", b"secret".hex(" "), "x1", "alice") if one in text] == ["alice"]


@pytest.mark.parametrize(
    "name",
    [
        "__connect.errors.exception.message",
        "__streams.errors.stacktrace",
        "kafka_dlt-key-exception-message",
        "kafka_exception-stacktrace",
    ],
)
def test_a_mask_hides_the_exception_of_a_dead_letter(name):
    headers = [(name, b"cannot parse 'secret'")]
    assert "secret" in repr(shown(b"", headers=headers))
    assert "secret" not in repr(shown(b"", masks={"email"}, headers=headers))


HOLD = """
KÖLN|$5|alice|trace-id=x2|"city"|"total": 120.5|$.total > 100|value.total<=120.5|$.id == 9223372036854775809
$.items[*].sku == "B2"|$.items[-1].tags contains gift|$..sku = 'A1'|$["a b"]|$.count > 9|$.paid == false|not $.paid
key == alice and (offset > 9 or partition == 2)|headers.trace-id == x1|$.city matches "^K.l"|$.count matches "\\d+"
not "pear" and "gift"|offset == 7 or offset == 1 and size < 0|$.city != "Bonn"|value contains sku
"""
FAIL = """
pear|not found|keyboard|$.total > 200|$.missing|$.missing != 1|$.id == 9223372036854775808|$.items[2]|$.paid == 0
$.city > 5|$.items.sku|key == "ALICE"|$.city matches "^l"|timestamp < 1000
"""


@pytest.mark.parametrize(("filters", "holds"), [(HOLD, True), (FAIL, False)], ids=["hold", "fail"])
def test_filters(filters, holds):
    record = shown(json.dumps(ORDER).encode())
    texts = filters.strip().replace("\n", "|").split("|")
    assert [text for text in texts if parse_filter(text)(record) != holds] == []


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("$.total >", "a number or a text at its end"),
        ("$.a == 1 b", "before “b”"),
        ("$[?(@.a)]", "an index"),
        ("(" * 100 + "$.a", "nested"),
        ("x" * 1001, "longer"),
    ],
    ids=range(5),
)
def test_a_mistake_in_a_filter_is_named(text, problem):
    with pytest.raises(RafkaError, match=problem):
        parse_filter(text)


def test_filters_that_backtracking_would_never_finish():
    assert not parse_filter('value matches "(a+)+b"')(shown(b"a" * 5000))
    assert not parse_filter("$" + "..*" * 50 + ".b")(shown(b"[" * 200 + b"]" * 200))
