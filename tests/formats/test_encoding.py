import pytest

from rafka.formats.encoding import MARK, UTF8, WIDE, EncodingError, decode, to_utf8


@pytest.mark.parametrize("text", ["a=1", "city=São Paulo 🌍\r\nb=2\r\n", "Привет\nмир\n", "東京\n大阪\n"])
@pytest.mark.parametrize("mark", ["", MARK])
@pytest.mark.parametrize("encoding", [UTF8, *WIDE])
def test_unicode_is_read_with_or_without_a_mark(text, mark, encoding):
    data = (mark + text).encode(encoding)
    assert decode(data) == text
    chunks = [bytes([byte]) for byte in data] if mark else [data]
    assert b"".join(to_utf8(chunks)) == text.encode()


@pytest.mark.parametrize(
    "data", [b"", b"\xff\n", bytes(range(256)), b"\0\0\0\0\x01avro\n", b"./one\0./two\0", b"key\0value\n" * 9]
)
def test_a_binary_stream_is_unchanged(data):
    assert b"".join(to_utf8([data])) == data


def test_a_short_line_does_not_wait_for_more_input():
    chunks = iter([b"a\n", b"b\n"])
    assert next(to_utf8(chunks)) == b"a\n"
    assert list(chunks) == [b"b\n"]


def test_an_invalid_file_is_refused_with_its_line():
    with pytest.raises(EncodingError, match="line 3 is not valid UTF-8"):
        decode("a\r\nb\ré".encode("cp1252"))


@pytest.mark.parametrize("damage", [b"\x00\xdcb\0", b"b"])
def test_the_text_before_an_invalid_byte_is_delivered(damage):
    stream = to_utf8([f"{MARK}a\n".encode("utf-16-le") + damage])
    assert next(stream) == b"a\n"
    with pytest.raises(EncodingError, match="UTF-16-LE"):
        next(stream)


def test_a_code_page_is_converted_when_named():
    assert b"".join(to_utf8(["5 €".encode("cp1252")], "cp1252")) == "5 €".encode()
