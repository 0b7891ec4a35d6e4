"""The parser of responses."""

import pytest

from rafka.native.errors import BrokenProtocol
from rafka.native.machine.responses import LINE_BYTES_MAX, ResponseParser

STREAM = [
    (
        b"* OK [CAPABILITY RAFKA1 AUTH=PLAIN] ready\r\n",
        ("*", "OK", ["CAPABILITY", "RAFKA1", "AUTH=PLAIN"], "ready"),
    ),
    (
        b'* c1 record 7 NIL "a \\"b\\" \\\\" ({4}\r\n\r\n{} "") {0}\r\n 2\r\n',
        ("c1", "RECORD", ["7", None, b'a "b" \\', [b"\r\n{}", b""], b"", "2"], ""),
    ),
    (
        b"c2 NO [REFERRAL 2 {3}\r\n::1 7] go there\r\n",
        ("c2", "NO", ["REFERRAL", "2", b"::1", "7"], "go there"),
    ),
    (b"c3 BAD a literal looks like {5}\r\n", ("c3", "BAD", [], "a literal looks like {5}")),
    (b"c4 OK\n", ("c4", "OK", [], "")),
    (b"+ YQ==\r\n", ("+", "", [], "YQ==")),
    (b"* BYE logged out\r\n", ("*", "BYE", [], "logged out")),
]
BYTES = b"".join(data for data, _ in STREAM)


@pytest.mark.parametrize("step", [1, 2, 7, len(BYTES)])
def test_a_stream_reads_the_same_however_it_is_cut(step):
    parser = ResponseParser()
    found = [one for at in range(0, len(BYTES), step) for one in parser.feed(BYTES[at : at + step])]
    assert [(one.tag, one.name, one.items, one.text) for one in found] == [fields for _, fields in STREAM]
    assert [one.size for one in found] == [len(data) for data, _ in STREAM]


@pytest.mark.parametrize(
    "data",
    [
        b"HTTP/1.1 400 Bad Request\r\n",
        b"* c1 RECORD (1\r\n",
        b"* c1 RECORD 1)\r\n",
        b'* c1 RECORD "open\r\n',
        b"c1 OK [NEXT 1\r\n",
        b"* c1 X " + b"(" * 33 + b")" * 33 + b"\r\n",
        b"* c1 RECORD {999999999999}\r\n",
        b"x" * (LINE_BYTES_MAX + 1),
    ],
    ids=lambda data: repr(data[:24]),
)
def test_what_breaks_the_grammar_or_a_limit_is_refused(data):
    with pytest.raises(BrokenProtocol):
        list(ResponseParser().feed(data))


def test_damage_raises_nothing_else():
    refused = 0
    for at in range(len(BYTES)):
        for junk in b' "\\()[]{}\n\0\xff9':
            try:
                list(ResponseParser().feed(BYTES[:at] + bytes([junk]) + BYTES[at + 1 :]))
            except BrokenProtocol:
                refused += 1
    assert refused > len(BYTES)
