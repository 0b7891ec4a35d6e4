"""Records that are decoded at once equal those that are decoded one by one."""

from itertools import product

import attrs
import pytest

from rafka.connect import ConnectRecord, RejectedRecord, records
from rafka.connect.pipeline.topics import READERS, TopicDecoder, TopicSourceSettings
from rafka.connect.records import RecordOrigin, from_json, from_json_each

VALID = [b'{"a":1.50,"a":[1e2,0.1]}', b" 0.12345678901234567890123\n", b"null", b'"NaN"', b'"\\ud800"', b"{}"]
ODD = [b"", b"NaN", b"[-Infinity]", b"1,2", b"1,NaN,2", b"[1", b"1]", b'"a', b'a"', b'"\\', b"\xff", b"1e999"]
ODD += [b"\xef\xbb\xbf{}", b"1,2,3", b"1],[2"]


def outcome(read, documents):
    try:
        return [(type(one), str(one)) for one in read(documents)]
    except RejectedRecord as error:
        return str(error)


def origin(key, value):
    return RecordOrigin("t", 1, 2, 3, key, value, (("name", b"content"),))


def test_no_document_reaches_into_its_neighbours():
    short = (documents for count in range(4) for documents in product(VALID + ODD, repeat=count))
    for documents in (*short, [b"{}", b"[" * 200_000]):
        assert outcome(from_json_each, documents) == outcome(lambda some: map(from_json, some), documents)


def test_valid_documents_are_parsed_once(monkeypatch):
    monkeypatch.delattr(records, "from_json")
    assert from_json_each(VALID) == list(map(from_json, VALID))


@pytest.mark.parametrize(("form", "key_form"), list(product(READERS, repeat=2)))
def test_records_are_equal_in_every_field(form, key_form):
    decode = TopicDecoder(TopicSourceSettings(topic=("t",), key_format=key_form), form)
    polled = [origin(key, value) for key, value in product([None, *VALID], repeat=2)]
    for fast, general in zip(decode.at_once(polled), map(decode, polled), strict=True):
        assert type(fast) is ConnectRecord
        assert attrs.astuple(fast, recurse=False) == attrs.astuple(general, recurse=False)


def test_rejections_and_types_are_left_to_the_general_path():
    settings, good = TopicSourceSettings(topic=("t",)), origin(None, b"{}")
    assert TopicDecoder(settings, "json").at_once([good, origin(None, b"{")]) is None
    assert TopicDecoder(settings, "json", is_link=True).at_once([good]) is None
    assert TopicDecoder(settings, "connect").at_once([good]) is None
