"""Recognises the APPENDs that programs send, without cutting them into items.

    tag APPEND [topic/0] [SEQUENCE id epoch n] {5+}␍␊value (TIME 17 KEY {1+}␍␊k VALUE NIL HEADERS (…)) …␍␊
       └─────────── the target ────────────┘

They have keywords in capitals, single spaces, literals that do not wait, and no other option. A client repeats its
target, which is therefore compared instead of read. The scanner refuses nothing: it leaves whatever is unusual or wrong
to the `CommandReader`.
"""

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from rafka.core.config.setting import INT32_MAX
from rafka.core.plain_produce import PlainHead
from rafka.core.shape import value
from rafka.net.native.arguments import PartitionName
from rafka.net.native.connection import NativeConnection
from rafka.net.native.primitives import has_at
from rafka.net.native.scanned_records import NO_TIME, ScannedRecord
from rafka.net.native.syntax import EPOCH_MAX, ITEMS_MAX, RECORDS_MAX, TAG

if TYPE_CHECKING:
    from mypy_extensions import i64  # an int that mypyc keeps in a register

COMMAND_BYTES_MAX: Final = 128 << 10
_DIGITS_MAX: Final = 18
_RECORD_ITEMS: Final = 9
"""The most items of a record without those of its headers, and of a command without its records."""
_SPACE, _OPEN, _BRACE = 0x20, 0x28, 0x7B
_ZERO, _NINE, _H, _K, _T = 0x30, 0x39, 0x48, 0x4B, 0x54
_IN_TAG: Final = bytes([re.fullmatch(TAG, bytes([byte])) is not None for byte in range(256)])
_match: Final[Callable[[bytes, int], re.Match[bytes] | None]] = re.compile(
    rb"(%b)( APPEND (?:([\w.-]{1,249})/(\d{1,9}) )?(?:SEQUENCE (\d{1,18}) (\d{1,5}) )?)" % TAG
).match


class _Unusual(Exception):
    """The command is not for the scanner."""


@value
class AppendTarget:
    """What a client's APPENDs repeat. text: as sent; producer, epoch: -1 without SEQUENCE."""

    text: bytes
    head: PlainHead
    producer: int
    epoch: int


@value
class ScannedAppend:
    """One command. sequence: -1 without SEQUENCE; size: its bytes on the wire."""

    tag: bytes
    target: AppendTarget
    sequence: int
    records: list[ScannedRecord]
    size: int


class AppendScanner:
    """The scanner of one connection.

    target: that of the last APPEND, or None if another command may have changed its meaning.
    is_cut: whether the last scan has failed in a usual APPEND whose end has yet to come.
    wall_ms: the time of records without one; set by the caller.
    """

    __slots__ = ("_at", "_buffer", "_connection", "_end_max", "_items", "is_cut", "target", "wall_ms")

    def __init__(self, connection: NativeConnection) -> None:
        self.target: AppendTarget | None = None
        self.is_cut = False
        self.wall_ms = 0
        self._connection = connection
        self._buffer = b""
        self._at = self._end_max = self._items = 0

    def scan(self, buffer: bytes, start: int, bytes_max: int) -> ScannedAppend | None:
        """Return the command at a position, if it is a whole and usual APPEND."""
        self._buffer, self._at, self.is_cut = buffer, start, False
        self._end_max = start + min(bytes_max, COMMAND_BYTES_MAX)
        try:
            tag = self._tag_and_known_target()
            if tag is None:
                tag = self._tag_and_target()
            append = None if tag is None else self._rest(tag, start)
        except (_Unusual, IndexError):
            self.is_cut = len(buffer) <= self._at + _DIGITS_MAX and b"\n" not in buffer[self._at :]
            append = None
        self._buffer = b""
        return append

    def _tag_and_known_target(self) -> bytes | None:
        """Return the tag. It must end with a digit, which no reserved word does."""
        buffer, target = self._buffer, self.target
        if target is None:
            return None
        start: i64 = self._at
        at = start
        while at < start + 32 and _IN_TAG[buffer[at]]:
            at += 1
        end = at + len(target.text)
        if at == start or not _ZERO <= buffer[at - 1] <= _NINE or not has_at(buffer, at, target.text):
            return None
        if target.producer < 0 and buffer[end] != _OPEN and buffer[end] != _BRACE:
            return None  # a longer target begins like this one
        self._at = end
        return buffer[start:at]

    def _tag_and_target(self) -> bytes | None:
        found, connection = _match(self._buffer, self._at), self._connection
        if found is None:
            return None
        tag, text, topic, number, producer, epoch = found.groups()
        if self.target is None or self.target.text != text:
            partition = PartitionName(topic.decode(), int(number)) if topic else connection.selected
            if partition is None or int(epoch or 0) > EPOCH_MAX:
                return None
            head = connection.produce_head(partition)
            self.target = AppendTarget(text, head, int(producer or -1), int(epoch or -1))
        self._at = found.end()
        return tag

    def _rest(self, tag: bytes, start: int) -> ScannedAppend:
        target, sequence = self.target, -1
        assert target is not None
        if target.producer >= 0:
            sequence = self._number()
            self._expect(b" ")
        self._items = _RECORD_ITEMS
        records = [self._record(needs_time=sequence >= 0)]
        while self._buffer[self._at] == _SPACE and len(records) < RECORDS_MAX:
            self._at += 1
            records.append(self._record(needs_time=sequence >= 0))
        if sequence > INT32_MAX or self._at > self._end_max:
            raise _Unusual
        self._expect(b"\r\n")
        return ScannedAppend(tag, target, sequence, records, self._at - start)

    def _record(self, *, needs_time: bool) -> ScannedRecord:
        record = ScannedRecord()
        self._count(_RECORD_ITEMS)
        if self._buffer[self._at] == _OPEN:
            self._fields(record)
        else:
            record.value = self._literal()
        if record.time == NO_TIME:
            if needs_time:
                raise _Unusual
            record.time = self.wall_ms
        return record

    def _fields(self, record: ScannedRecord) -> None:
        buffer, seen = self._buffer, 0
        while True:
            self._at += 1
            initial = buffer[self._at]
            bit = 1 << (initial & 31)
            if seen & bit:
                raise _Unusual
            seen |= bit
            if initial == _T:
                self._expect(b"TIME ")
                record.time = self._number()
            elif initial == _K:
                self._expect(b"KEY ")
                record.key = self._literal_or_nil()
            elif initial == _H:
                self._expect(b"HEADERS ")
                record.headers = self._headers()
            else:
                self._expect(b"VALUE ")
                record.value = self._literal_or_nil()
            if buffer[self._at] != _SPACE:
                self._expect(b")")
                return

    def _headers(self) -> list[tuple[bytes, bytes | None]]:
        headers: list[tuple[bytes, bytes | None]] = []
        while self._buffer[self._at] == (_SPACE if headers else _OPEN):
            self._at += 1
            self._count(2)
            name = self._literal()
            if not name.isascii():
                raise _Unusual
            self._expect(b" ")
            headers.append((name, self._literal_or_nil()))
        if not headers:
            raise _Unusual
        self._expect(b")")
        return headers

    def _literal_or_nil(self) -> bytes | None:
        if self._buffer[self._at] == _BRACE:
            return self._literal()
        self._expect(b"NIL")
        return None

    def _literal(self) -> bytes:
        self._expect(b"{")
        size = self._number()
        if self._at + size > self._end_max - 4:
            raise _Unusual
        self._expect(b"+}\r\n")
        start = self._at
        self._at += size
        return self._buffer[start : self._at]  # if it is cut, the next step fails

    def _number(self) -> int:
        start: i64 = self._at
        number: i64 = 0
        buffer, at = self._buffer, start
        while _ZERO <= (byte := buffer[at]) <= _NINE and at - start < _DIGITS_MAX:
            number = 10 * number + byte - _ZERO
            at += 1
        if at == start:
            raise _Unusual
        self._at = at
        return number

    def _expect(self, word: bytes) -> None:
        if not has_at(self._buffer, self._at, word):
            raise _Unusual
        self._at += len(word)

    def _count(self, items: int) -> None:
        self._items += items
        if self._items > ITEMS_MAX:
            raise _Unusual
