"""The messages of the plug-in pgoutput, in version 1 of its protocol, where only committed transactions are sent.

Source: PostgreSQL's manual, "Logical Replication Message Formats".
"""

from enum import Enum
from struct import unpack_from
from typing import Literal, NamedTuple, TypeAlias

EPOCH_MS = 946_684_800_000
"""PostgreSQL counts microseconds from the year 2000."""


class Toasted(Enum):
    """A large value that an update has left as it was, and that the log therefore does not repeat."""

    UNCHANGED = 0


WalTuple: TypeAlias = list[bytes | Toasted | None]


class WalBegin(NamedTuple):
    commit_lsn: int
    time_ms: int
    xid: int


class WalCommit(NamedTuple):
    end_lsn: int


class WalColumn(NamedTuple):
    name: str
    type_oid: int
    is_identity: bool


class WalRelation(NamedTuple):
    """A table's columns from here on. identity: "d" if changes name rows by the primary key, "f" if by all columns."""

    oid: int
    schema: str
    name: str
    identity: str
    columns: list[WalColumn]


class WalChange(NamedTuple):
    """old: None if an update has left the identity as it was."""

    op: Literal["c", "u", "d"]
    oid: int
    old: WalTuple | None
    new: WalTuple | None


class WalTruncate(NamedTuple):
    oids: tuple[int, ...]


class WalNote(NamedTuple):
    """A call of pg_logical_emit_message within a transaction."""

    prefix: bytes
    content: bytes


WalMessage: TypeAlias = WalBegin | WalCommit | WalRelation | WalChange | WalTruncate | WalNote
OPS: dict[bytes, Literal["c", "u", "d"]] = {b"I": "c", b"U": "u", b"D": "d"}


def _string(data: bytes, at: int) -> tuple[bytes, int]:
    end = data.index(0, at)
    return data[at:end], end + 1


def _tuple(data: bytes, at: int) -> tuple[WalTuple, int]:
    (count,), at = unpack_from("!H", data, at), at + 2
    values: WalTuple = []
    for _ in range(count):
        kind, at = data[at], at + 1
        if kind == ord("t"):
            end = at + 4 + int.from_bytes(data[at : at + 4])
            values.append(data[at + 4 : end])
            at = end
        else:
            values.append(Toasted.UNCHANGED if kind == ord("u") else None)
    return values, at


def _relation(data: bytes) -> WalRelation:
    schema, at = _string(data, 5)
    name, at = _string(data, at)
    (identity, count), at = unpack_from("!cH", data, at), at + 3
    columns = []
    for _ in range(count):
        flags = data[at]
        column, at = _string(data, at + 1)
        columns.append(WalColumn(column.decode(), int.from_bytes(data[at : at + 4]), bool(flags & 1)))
        at += 8
    return WalRelation(int.from_bytes(data[1:5]), schema.decode(), name.decode(), identity.decode(), columns)


def parse_message(data: bytes) -> WalMessage | None:
    """Return a message; None for one that says nothing about rows."""
    match data[:1]:
        case b"I" | b"U" | b"D" as letter:
            old, at = _tuple(data, 6) if data[5] in b"KO" else (None, 5)
            new = None if letter == b"D" else _tuple(data, at + 1)[0]
            return WalChange(OPS[letter], int.from_bytes(data[1:5]), old, new)
        case b"B":
            lsn, time_us, xid = unpack_from("!QqI", data, 1)
            return WalBegin(lsn, EPOCH_MS + time_us // 1000, xid)
        case b"C":
            return WalCommit(int.from_bytes(data[10:18]))
        case b"R":
            return _relation(data)
        case b"T":
            return WalTruncate(unpack_from(f"!{int.from_bytes(data[1:5])}I", data, 6))
        case b"M" if data[1] & 1:
            prefix, at = _string(data, 10)
            return WalNote(prefix, data[at + 4 :])
    return None
