"""Rewrites a request as people type it for `nc`, or as a small script sends it, into one that h11 accepts.

    typed                                          rewritten
    no Host header, or several                     localhost, or the first
    more spaces in the request line                one
    bytes in the path that are not visible ASCII   percent-encoded UTF-8; what is not UTF-8 counts as Latin-1

A GET needs no version (HTTP/0.9), and the end of the input may stand for its empty line. Its headers that are
malformed or announce a body are left out. No other method is helped so far, since its body must be whole.
"""

import re
from string import punctuation
from typing import Final
from urllib.parse import quote

import attrs

HEAD_END: Final = re.compile(rb"\n\r?\n")
FOLD: Final = re.compile(rb"\n[ \t]")
"""Matches the start of a line that continues the previous header."""
PLAIN_HEADER: Final = re.compile(
    rb"(?i)(?!content-length:|transfer-encoding:)[-!#$%&'*+.^`|~\w]+:[^\0\r\v\f]*"
)
"""Matches a well-formed header that does not announce a body."""


@attrs.frozen
class RewrittenRequest:
    """A request in a form that h11 accepts."""

    data: bytes
    """The rewritten request line and headers, followed by all bytes that came after them."""
    wants_head: bool
    """False for HTTP/0.9, whose response is only a body."""


def rewritten(received: bytes, *, is_at_end: bool) -> RewrittenRequest | None:
    """Rewrite the request at the start of `received`, or return None if there is no complete one.

    `is_at_end` says that the client has ended its input.
    """
    head, *rest = HEAD_END.split(received, maxsplit=1)
    line, _, block = head.partition(b"\n")
    words = line.split()
    is_get = words[:1] == [b"GET"]
    is_complete = bool(rest) or (is_get and is_at_end)
    has_valid_line = len(words) == 3 or (is_get and len(words) == 2)
    if not (is_complete and has_valid_line):
        return None
    method, target, version = words if len(words) == 3 else [*words, b"HTTP/1.0"]
    headers = [
        header
        for header in FOLD.sub(b" ", block.replace(b"\r\n", b"\n")).rstrip(b"\r").split(b"\n")
        if header
    ]
    if is_get and len(plain := list(filter(PLAIN_HEADER.fullmatch, headers))) < len(headers):
        headers = [*plain, b"Connection: close"]  # where the next request begins is not known
    host = next(filter(_is_host, headers), b"Host: localhost")
    lines = [
        b" ".join([method, _encoded(target), version]),
        host,
        *(header for header in headers if not _is_host(header)),
    ]
    return RewrittenRequest(b"\r\n".join([*lines, b"", b"".join(rest)]), len(words) == 3)


def _is_host(header: bytes) -> bool:
    return header[:5].lower() == b"host:"


def _encoded(target: bytes) -> bytes:
    try:
        text = target.decode()
    except UnicodeDecodeError:
        text = target.decode("latin-1")
    return quote(text, safe=punctuation).encode()
