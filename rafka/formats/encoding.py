"""Detects and decodes the encodings in which editors, spreadsheets and shells save text: UTF-8, UTF-16 or UTF-32.

A byte-order mark decides. Without one, UTF-16 and UTF-32 are recognised by the NUL bytes in their ASCII characters.
Legacy code pages cannot be told from each other, so they are never guessed.
"""

import codecs
from collections.abc import Iterable, Iterator
from itertools import chain

from rafka.core.errors import RafkaError

UTF8 = "utf-8"
WIDE = ("utf-32-le", "utf-32-be", "utf-16-le", "utf-16-be")
"""UTF-32 comes first: its little-endian mark begins with that of UTF-16."""
MARK = "\ufeff"
MARK_BYTES_MAX = 4
SAMPLE_BYTES = 4096


class EncodingError(RafkaError):
    """Bytes that are not valid in the encoding of their file."""


def detect(head: bytes) -> str:
    """Return the codec of a file that begins with these bytes; UTF-8 also for data that is not text."""
    if b"\0" not in head[:SAMPLE_BYTES] and not head.startswith((codecs.BOM_LE, codecs.BOM_BE)):
        return UTF8
    start = head.partition(b"\0")[0]
    if start.isascii() and b"\r\n" in start:  # Windows PowerShell's >> appends UTF-16 to any file
        return UTF8
    marked = (name for name in WIDE if head.startswith(MARK.encode(name)))
    unmarked = (name for name in WIDE if _is_text(head[:SAMPLE_BYTES], name))
    return next(chain(marked, unmarked), UTF8)


def _is_text(sample: bytes, encoding: str) -> bool:
    """Whether a sample has no control characters in an encoding, and either lines or mostly ASCII."""
    try:
        text = codecs.getincrementaldecoder(encoding)().decode(sample)
    except UnicodeError:
        return False
    if any(char < " " and char not in "\t\n\r\f\x1b" for char in text):
        return False
    plain = sum(map(str.isascii, text))
    return 2 * plain > len(text) > 1 or 2 * text.count("\n") > sample.count(b"\n")


def decode(data: bytes) -> str:
    """Return the text of a whole file without its byte-order mark. Raises EncodingError, which names the line."""
    encoding = detect(data)
    try:
        return data.decode(encoding).removeprefix(MARK)
    except UnicodeDecodeError as error:
        line = len((data[: error.start].decode(encoding) + ".").encode().splitlines())
        raise EncodingError(f"line {line} is not valid {encoding.upper()}: save the file as UTF-8") from error


def to_utf8(chunks: Iterable[bytes], encoding: str | None = None) -> Iterator[bytes]:
    """Convert a stream to UTF-8 without a byte-order mark, as its chunks arrive. An `encoding` of None is detected.

    A stream that is detected as UTF-8 is not checked, so binary data passes. Any other raises EncodingError at an
    invalid byte, after the text before it was yielded.
    """
    rest = iter(chunks)
    head = b""
    for chunk in rest:
        head += chunk
        if len(head) >= MARK_BYTES_MAX or (head.isascii() and b"\n" in head):
            break
    codec = encoding or detect(head)
    if encoding is None and codec == UTF8:
        yield head.removeprefix(codecs.BOM_UTF8)
        yield from rest
        return
    for number, text in enumerate(_decoded(chain([head], rest), codec)):
        yield (text if number else text.removeprefix(MARK)).encode()


def _decoded(chunks: Iterable[bytes], encoding: str) -> Iterator[str]:
    decoder = codecs.getincrementaldecoder(encoding)()
    try:
        for chunk in chunks:
            state = decoder.getstate()
            try:
                yield decoder.decode(chunk)
            except UnicodeDecodeError as error:
                decoder.setstate(state)
                yield decoder.decode(chunk[: error.start - len(error.object)])
                raise
        yield decoder.decode(b"", final=True)
    except UnicodeError as error:
        raise EncodingError(f"the text is not valid {encoding.upper()}") from error
