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
    """The header by which the partition's leader chains an audit entry to the record before it."""

    previous: str
    """The key of the previous record; "" for the first."""
    previous_ms: int
    """The timestamp of the previous record; 0 for the first."""
    writer: str
    """The entry's sender, as the leader saw it."""
    retention_ms: int
    """The topic's retention when the entry was appended."""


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
    """Return a record's link; None if it has none, or if a field of it is missing or has the wrong type."""
    fields = list(map(parse_object(dict(record.headers).get(LINK)).get, AuditLink._fields))
    return AuditLink._make(fields) if list(map(type, fields)) == [str, int, str, int] else None


def head_of(record: Record) -> str:
    """Return the text by which `rafka audit verify --head` recognises a record."""
    return f"{record.offset}:{hash_of(record)}"
