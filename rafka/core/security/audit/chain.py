"""The hash chain of the audit topic.

A record's key is the SHA-256, in hex, of four lines: its offset, its timestamp, its header `link` and its value. The
link names the key of the record before it, so the last key covers the whole log.
"""

import json
from hashlib import sha256
from typing import Final, NamedTuple

from rafka.core.record.builder import Record
from rafka.core.security.audit.entry import parse_object

LINK: Final = "link"


class AuditLink(NamedTuple):
    """What the partition's leader adds to an entry.

    previous, previous_ms: the key and timestamp of the record before, or "" and 0. writer: the entry's sender, as the
    leader saw it. retention_ms: the topic's retention at the time.
    """

    previous: str
    previous_ms: int
    writer: str
    retention_ms: int


def chained(offset: int, time_ms: int, link: AuditLink, entry: bytes) -> Record:
    """Return the record of an entry."""
    headers = ((LINK, json.dumps(link._asdict(), separators=(",", ":")).encode()),)
    return Record(
        hash_of(Record(None, entry, headers, time_ms, offset)).encode(), entry, headers, time_ms, offset
    )


def hash_of(record: Record) -> str:
    """Return the key that a record must have."""
    link = dict(record.headers).get(LINK) or b""
    return sha256(
        b"%d\n%d\n%b\n%b" % (record.offset, record.timestamp or 0, link, record.value or b"")
    ).hexdigest()


def link_of(record: Record) -> AuditLink | None:
    """Return a record's link; None if it has none."""
    fields = list(map(parse_object(dict(record.headers).get(LINK)).get, AuditLink._fields))
    return AuditLink._make(fields) if list(map(type, fields)) == [str, int, str, int] else None


def head_of(record: Record) -> str:
    """Return the text by which `rafka audit verify --head` recognises a record."""
    return f"{record.offset}:{hash_of(record)}"
