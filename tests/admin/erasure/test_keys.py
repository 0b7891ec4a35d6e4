"""Files of keys, and the rules by which two spellings are one key."""

import json
from itertools import product
from unittest.mock import ANY

import pytest

from rafka.admin.erasure.documents import DocumentIndex, SchemaRules, flattened
from rafka.admin.erasure.matching import KeyMatch, KeyMatcher, WantedKey
from rafka.admin.erasure.search import SAMPLE_KEYS_MAX, KeySample
from rafka.cli.erasure.key_file import keys_in_file
from rafka.common.formats.stream import InputError

DOCUMENTS = ['{"id":7}', '{"id":8}']


@pytest.mark.parametrize(
    ("name", "content", "column", "expected"),
    [
        ("k.txt", b"u7\n\n  Zo\xc3\xab \n", None, ["u7", "Zoë"]),
        ("k.txt", b"\xef\xbb\xbfu7\r\nu8", None, ["u7", "u8"]),
        ("k.txt", b"u7\ru8\r", None, ["u7", "u8"]),
        ("k.txt", b"Doe, Jane\n007\n", None, ["Doe, Jane", "007"]),
        ("k.txt", b'{"id":7}\n{"id":8}\n', None, DOCUMENTS),
        ("k.txt", b'["u7"]\n', None, ['["u7"]']),
        ("k.csv", b'u7;\r\n"Doe, Jane";\r\n;\r\n', None, ["u7", "Doe, Jane"]),
        ("k.csv", b'"{""id"":7}"\n"{""id"":8}"\n', None, DOCUMENTS),
        ("k.csv", b"sep=;\nName;ID\nAda;u7\n;\nBo; u8\n", "id", ["u7", "u8"]),
        ("k.csv", b"id\nu7\nu8\n", "id", ["u7", "u8"]),
        ("k.txt", "\u200bu7\n\u202a+49 30\u202c\n\u200e\n".encode(), None, ["u7", "+49 30"]),
        ("k.csv", b'id,name\n="007",Ada\n', "id", ["007"]),
        ("k.json", b'["u7"]\n["u8"]\n', None, ['["u7"]', '["u8"]']),
        ("k.json", b'["u7", 8]', None, ["u7", "8"]),
        ("k.json", b'{"id":7}\n{"id":8}\n', None, DOCUMENTS),
        ("<stdin>", json.dumps([{"id": 7}, {"id": 8}], indent=2).encode(), None, DOCUMENTS),
        ("<stdin>", b'[{"id": "u7", "name": "Ada"}]', "id", ["u7"]),
        ("k.jsonl", b'{"id": "u7", "name": "Ada"}\n{"id": 8}\n', "id", ["u7", "8"]),
    ],
)
def test_a_file_of_keys_is_read_as_it_was_saved(name, content, column, expected):
    assert [key for _, key in keys_in_file(name, content, column, None)] == expected


@pytest.mark.parametrize(
    ("name", "content", "column", "advice"),
    [
        ("k.csv", b"id,name\nu7,Ada\n", None, "--key-column"),
        ("k.txt", b"u7\tAda\n", None, "--key-column"),
        ("k.csv", b"id,name\nu7,Bo\n,Ada\n", "id", "has no key"),
        ("k.csv", b"4.71123E+11\n", None, "rounded"),
        ("k.txt", b"Ada Zo\xeb\n", None, "--encoding"),
        ("k.xlsx", b"PK\x03\x04", None, "workbook"),
        ("k.rtf", b"{\\rtf1\\ansi\n\\f0 Ada}", None, "plain text"),
        ("k.json", b'[\n "Ada",\n "Bo",\n]', None, "not valid JSON"),
        ("k.json", b'["Ada", null]', None, "null"),
    ],
)
def test_a_file_that_would_erase_the_wrong_keys_is_refused_without_quoting_it(name, content, column, advice):
    with pytest.raises(InputError, match=advice) as refusal:
        keys_in_file(name, content, column, None)
    assert "Ada" not in str(refusal.value)


@pytest.mark.parametrize(
    ("key", "verdict"),
    [
        (b'{ "shop": "a",\n "id": 7 }', "same"),
        (b'{"id":7.0,"shop":"\\u0061","note":null}', "same"),
        (b'{"id":"7","shop":"a"}', "same"),
        (b'{"schema":{},"payload":{"id":7,"shop":"a"}}', "same"),
        (b'{"id":7,"shop":"a","day":3}', "similar"),
        (b'{"id":7}', "similar"),
        (b'{"id":"07","shop":"a"}', "other"),
        (b'{"id":7,"shop":"b"}', "other"),
        (b'{"id":7,"shop":"a"', "other"),
        (b"\xff\xfe", "other"),
    ],
)
def test_a_document_matches_its_spellings_and_no_other_key(key, verdict):
    wanted = [WantedKey(b'{"id":7,"shop":"a"}', "line 1")]
    match = KeyMatcher(wanted, None, is_exact=False).match("t", key, ())
    assert ("same" if match.positions else "similar" if match.is_similar else "other") == verdict
    assert not KeyMatcher(wanted, None, is_exact=True).match("t", key, ()).positions


def test_a_renamed_field_and_an_added_default_do_not_change_a_key():
    fields = [
        {"name": "customer", "type": "string", "aliases": ["id"]},
        {"name": "region", "type": "string", "default": "eu"},
    ]
    rules = SchemaRules.of({"type": "record", "name": "Key", "fields": fields})
    index = DocumentIndex([flattened({"customer": "c", "region": "eu"})], rules)
    assert index.positions_of(flattened({"id": "c"})) == [0]
    assert index.positions_of(flattened({"customer": "c", "region": "us"})) == []


SPELLINGS = [
    *(b"", b"7", b"8", b" 7", b'"7"', b"[7]", b"\xff", b"\x0b7", b"\0\0\0\0\1x", b"{", b"{}"),
    *(
        b'{"id":7}',
        b'{"id":8}',
        b'{ "id": "7" }',
        b'{"id":"\\u0037"}',
        b'{"id":7.0}',
        b'{"id":-0}',
        b'{"id":true}',
    ),
    *(b'{"id":null}', b'{"no":7}', b'{"id":8,"id":7}', b'{"id":7,"shop":1}', b'{"shop":1,"id":8}'),
    *(b'{"schema":"s","payload":7}', b'{"id":"\\ud800"}', b'{"id":"\xff"}', b'{"id":%d}' % 10**30),
]


@pytest.mark.parametrize("is_exact", [False, True])
@pytest.mark.parametrize("wanted", [b"7", b'{"id":7}', b'{"id":7,"shop":1}', b'{"id":0}'])
def test_a_batch_is_sifted_as_its_keys_would_be_compared_one_by_one(wanted, is_exact):
    matcher = KeyMatcher([WantedKey(wanted, "key 1")], None, is_exact=is_exact)
    sifted_count = 0
    for keys in product(SPELLINGS, repeat=2):
        rows = [(key, b"", (), 0, offset) for offset, key in enumerate(keys)]
        candidates, identities = matcher.sift(rows)
        others = [matcher.match("t", row[0], ()) for row in rows if row not in candidates]
        assert others == [KeyMatch(identity, ANY) for identity in identities], keys
        assert not any(match.positions for match in others), keys
        sifted_count += len(others)
    assert sifted_count > 20


def test_a_key_whose_schema_is_named_in_a_header_is_never_sifted_out():
    rows = [(b"\x0e", b"", (("__key_schema_id", b"\0\0\0\0\1"),), 0, 0)]
    assert KeyMatcher([WantedKey(b"7", "key 1")], None, is_exact=False).sift(rows) == (rows, [])


def test_samples_of_different_sizes_tell_kept_keys_from_new_ones():
    def sample_of(numbers):
        sample = KeySample()
        sample.add(f"key {number}" for number in numbers)
        return sample

    origin = sample_of(range(3 * SAMPLE_KEYS_MAX))
    assert len(origin.hashes) <= SAMPLE_KEYS_MAX
    assert sample_of(range(500)).foreign_share([origin]) == 0
    assert sample_of(range(-500, 0)).foreign_share([origin]) == 1
