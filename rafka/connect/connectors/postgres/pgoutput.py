"""The messages of the plug-in pgoutput, in version 1 of its protocol, where only committed transactions are sent.

Source: PostgreSQL's manual, "Logical Replication Message Formats".
"""

from enum import Enum
from struct import Struct, unpack_from
from typing import Any, Literal, NamedTuple, TypeAlias

from rafka.speedups import hot

EPOCH_US = 946_684_800_000_000
"""PostgreSQL counts microseconds from the year 2000."""
HEADER = 25
"""The bytes of the streaming protocol before a message of the plug-in."""


class Toasted(Enum):
    """A large value that an update has left as it was, and that the log therefore does not repeat."""

    UNCHANGED = 0


WalTuple: TypeAlias = list[str | Toasted | None]


class WalBegin(NamedTuple):
    """The start of a transaction."""

    commit_lsn: int
    time_us: int
    xid: int


class WalCommit(NamedTuple):
    """The end of a transaction."""

    end_lsn: int


class WalColumn(NamedTuple):
    """A column in a Relation message. `is_identity` says whether it is part of the replica identity."""

    name: str
    type_oid: int
    modifier: int
    is_identity: bool


class WalRelation(NamedTuple):
    """A table's columns, which apply to all its following changes."""

    oid: int
    schema: str
    name: str
    identity: str
    """The replica identity. With "f", changes identify rows by all columns; otherwise by those with `is_identity`."""
    columns: list[WalColumn]


class WalChange(NamedTuple):
    """An insert ("c"), an update ("u") or a delete ("d") of one row."""

    op: Literal["c", "u", "d"]
    oid: int
    old: WalTuple | None
    """The old row or its identity; None for an insert, and for an update that has not changed the identity."""
    new: WalTuple | None
    lsn: int


class WalTruncate(NamedTuple):
    """A TRUNCATE of these tables."""

    oids: tuple[int, ...]


class WalNote(NamedTuple):
    """A call of pg_logical_emit_message within a transaction."""

    prefix: bytes
    content: bytes


class WalKeepalive(NamedTuple):
    """A keepalive message of the server."""

    sent_lsn: int
    """Every transaction that committed before this position has been sent."""
    wants_reply: bool


WalMessage: TypeAlias = WalBegin | WalCommit | WalRelation | WalChange | WalTruncate | WalNote | WalKeepalive
OPS: dict[int, str] = {ord("I"): "c", ord("U"): "u", ord("D"): "d"}
# The first byte of a message.
KEEPALIVE = ord("k")
BEGIN = ord("B")
COMMIT = ord("C")
NEW_ROW = ord("N")
# The first byte of a value in a row.
AS_TEXT = ord("t")
AS_UNCHANGED = ord("u")
BEGIN_FIELDS = Struct("!xQqI")
COMMIT_FIELDS = Struct("!10xQ")
CHANGE_HEAD = Struct("!xQ17xI")
"""The LSN in the streaming header, and the table's oid after the message's type byte."""
UNCHANGED = Toasted.UNCHANGED
NEW_TUPLE: Any = tuple.__new__
"""Makes a named tuple of all its fields, without the cost of its constructor."""


def _string(data: bytes, position: int) -> tuple[bytes, int]:
    end = data.index(0, position)
    return data[position:end], end + 1


@hot
def _tuple(data: bytes, position: int) -> tuple[list[Any], int]:
    count = data[position] << 8 | data[position + 1]
    position = position + 2
    values: list[Any] = []
    for _ in range(count):
        kind = data[position]
        if kind == AS_TEXT:
            start = position + 5
            position = start + (
                data[start - 4] << 24 | data[start - 3] << 16 | data[start - 2] << 8 | data[start - 1]
            )
            values.append(data[start:position].decode())
        else:
            position += 1
            values.append(UNCHANGED if kind == AS_UNCHANGED else None)
    return values, position


def _relation(data: bytes) -> WalRelation:
    schema, position = _string(data, 5)
    name, position = _string(data, position)
    identity, count = unpack_from("!cH", data, position)
    position = position + 3
    columns = []
    for _ in range(count):
        flags = data[position]
        column, position = _string(data, position + 1)
        type_oid, modifier = unpack_from("!Ii", data, position)
        columns.append(WalColumn(column.decode(), type_oid, modifier, bool(flags & 1)))
        position += 8
    return WalRelation(int.from_bytes(data[1:5]), schema.decode(), name.decode(), identity.decode(), columns)


@hot
def _change(op: str, data: bytes) -> Any:
    lsn, oid = CHANGE_HEAD.unpack_from(data, 0)
    position = HEADER + 5  # after the type byte and the oid
    old: Any = None
    new: Any = None
    if data[position] != NEW_ROW:  # the old row's key, or the whole old row
        old, position = _tuple(data, position + 1)
    if op != "d":
        new, position = _tuple(data, position + 1)
    return NEW_TUPLE(WalChange, (op, oid, old, new, lsn))


@hot
def parse_message(data: bytes) -> Any:
    """Return a WalMessage of the replication stream; None for one that says nothing about rows."""
    if data[0] == KEEPALIVE:
        return WalKeepalive._make(unpack_from("!Q8x?", data, 1))
    letter = data[HEADER]
    if letter in OPS:
        return _change(OPS[letter], data)
    if letter == BEGIN:
        lsn, time_us, xid = BEGIN_FIELDS.unpack_from(data, HEADER)
        return NEW_TUPLE(WalBegin, (lsn, EPOCH_US + time_us, xid))
    if letter == COMMIT:
        return NEW_TUPLE(WalCommit, COMMIT_FIELDS.unpack_from(data, HEADER))
    return _rare_message(data[HEADER:])


def _rare_message(data: bytes) -> WalMessage | None:
    match data[:1]:
        case b"R":
            return _relation(data)
        case b"T":
            return WalTruncate(unpack_from(f"!{int.from_bytes(data[1:5])}I", data, 6))
        # A logical message. Its lowest flag says that it is part of a transaction.
        case b"M" if data[1] & 1:
            prefix, position = _string(data, 10)
            return WalNote(prefix, data[position + 4 :])
    return None
