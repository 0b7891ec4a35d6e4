"""Concatenated JSON is cut at the same places however it arrives."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.formats.http_error import HttpError
from rafka.web.rest.framing import ObjectFramer

TEXTS = st.text('{}"\\aé\n', max_size=5)


@given(
    st.lists(
        st.dictionaries(TEXTS, TEXTS | st.dictionaries(TEXTS, TEXTS, max_size=1), max_size=2), max_size=3
    ),
    st.integers(1, 20),
)
def test_any_chunks_give_the_objects(objects, size):
    data, framer = "\r\n".join(map(json.dumps, objects)).encode("utf-8-sig"), ObjectFramer(1000)
    assert [
        json.loads(one) for at in range(0, len(data), size) for one in framer.feed(data[at : at + size])
    ] == objects
    framer.finish()


@pytest.mark.parametrize(("data", "status"), [(b"[{}]", 400), (b"{},{}", 400), (b'{"' + b"a" * 10, 413)])
def test_a_stream_that_cannot_be_cut_is_refused(data, status):
    with pytest.raises(HttpError) as raised:
        list(ObjectFramer(10).feed(data))
    assert raised.value.status == status
