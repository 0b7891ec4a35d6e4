"""Reads the arguments of a native protocol command from left to right.

An argument is an `Item`: an atom (an unquoted word, as `str`), a quoted string (`bytes`), a list in parentheses, or
NIL (None).

Taking an argument that is missing or malformed raises BadCommand. The parameter `what` describes the expected
argument for that message. It may end with a comma, which is needed when more words follow and is otherwise removed.
"""

import re
from calendar import monthrange, timegm
from collections.abc import Iterator
from typing import Final, NamedTuple, NoReturn

from rafka.core.config.setting import INT32_MAX, INT64_MAX
from rafka.net.native.syntax import BadCommand, Item

NAME_BYTES_MAX: Final = 1000
_A_PARTITION: Final = "a partition such as orders/0,"
_PARTITION: Final = re.compile(r"([\w.-]{1,249})/(\d{1,9})", re.ASCII)
_POSITION: Final = re.compile(r"(\d{1,18})(?:@([0-9a-fA-F]{64}))?")
_HASH: Final = re.compile(r"[0-9a-fA-F]{64}")
_DATE_TIME: Final = re.compile(
    r"(\d{4})-(0[1-9]|1[0-2])-(\d\d)T([01]\d|2[0-3]):([0-5]\d):([0-5]\d|60)(?:\.(\d+))?(?:Z|([+-]\d\d):([0-5]\d))",
    re.IGNORECASE,
)


class PartitionName(NamedTuple):
    """A partition, by the name under which the client knows its topic."""

    topic: str
    number: int

    def __str__(self) -> str:
        return f"{self.topic}/{self.number}"


class HashedPosition(NamedTuple):
    """A client's position in a log: the offset of the next record to read."""

    offset: int
    previous: bytes = b""
    """The hash of the record before that offset, which proves that the client has seen the same log; b"" if
    unknown.
    """

    def __str__(self) -> str:
        return f"{self.offset}@{self.previous.hex()}" if self.previous else str(self.offset)


class Arguments:
    """A cursor over a command's arguments. `selected` is the partition that applies if the command names none."""

    __slots__ = ("_at", "_items", "_selected")

    def __init__(self, items: list[Item], selected: PartitionName | None = None) -> None:
        self._items = items
        self._at = 0
        self._selected = selected

    def __bool__(self) -> bool:
        return self._at < len(self._items)

    def end(self) -> None:
        """Check that nothing is left."""
        if self._at < len(self._items):
            _expected("no more", self.peek())

    def peek(self) -> Item:
        """Return the next item without taking it; None at the end."""
        return self._items[self._at] if self._at < len(self._items) else None

    def item(self, what: str) -> Item:
        """Take the next item, of any type. `what` describes it for error messages."""
        if self._at == len(self._items):
            raise BadCommand(f"{what} is missing")
        self._at += 1
        return self._items[self._at - 1]

    def atom(self, what: str) -> str:
        """Take an atom."""
        item = self.item(what)
        return item if isinstance(item, str) else _expected(what, item)

    def has(self, keyword: str) -> bool:
        """Take the next item if it is this keyword."""
        item = self.peek()
        is_there = isinstance(item, str) and item.upper() == keyword
        if is_there:
            self._at += 1
        return is_there

    def options(self, *keywords: str) -> Iterator[str]:
        """Take keywords in any order, each at most once, for as long as there are any."""
        unused = list(keywords)
        while isinstance(item := self.peek(), str) and (keyword := item.upper()) in unused:
            unused.remove(keyword)
            self._at += 1
            yield keyword

    def inner(self, what: str) -> "Arguments":
        """Take a list."""
        item = self.item(what)
        return Arguments(item) if isinstance(item, list) else _expected(f"{what} in parentheses", item)

    def number(self, what: str, low: int = 0, high: int = INT32_MAX) -> int:
        """Take a number within bounds."""
        return number_of(self.atom(what), what, low, high)

    def data(self, what: str) -> bytes | None:
        """Take a string or NIL."""
        item = self.item(what)
        return item if item is None or isinstance(item, bytes) else _expected(f"{what} in quotes", item)

    def name(self, what: str) -> str:
        """Take an atom, or a string of UTF-8."""
        item = self.item(what)
        if not isinstance(item, str | bytes) or not 0 < len(item) <= NAME_BYTES_MAX:
            _expected(f"{what} of 1 to {NAME_BYTES_MAX} bytes", item)
        return item if isinstance(item, str) else text_of(item, what)

    def partition(self, *, is_before_name: bool = False) -> PartitionName:
        """Take a partition, or return the selected one if none is named.

        Set `is_before_name` if the next argument may be a name that has a slash, but is not a partition.
        """
        item = self.peek()
        is_named = isinstance(item, str) and "/" in item
        if self._selected is None:
            what = f"{_A_PARTITION} or a SELECT before,"
            return partition_of(self.atom(what), what)
        if is_named and (not is_before_name or _PARTITION.fullmatch(str(item))):
            return partition_of(self.atom(_A_PARTITION))
        return self._selected

    def position(self) -> HashedPosition:
        """Take a position."""
        return position_of(self.atom("a position"))

    def hashes(self) -> list[bytes]:
        """Take one hash or more, up to the end."""
        digests: list[bytes] = []
        while self or not digests:
            text = self.atom("a record's hash")
            digests.append(
                bytes.fromhex(text) if _HASH.fullmatch(text) else _expected("64 hexadecimal digits", text)
            )
        return digests

    def time(self) -> int:
        """Take a time, and return it in milliseconds since 1970."""
        what = "a time in milliseconds, or such as 2026-01-31T12:00:00Z,"
        text = self.atom(what)
        matched = None if text.isdecimal() else _DATE_TIME.fullmatch(text)
        if matched is None:
            return number_of(text, what, 0, INT64_MAX)
        # Groups 1 to 6 are the date and the time, 7 is the fraction of a second, and 8 and 9 are the zone's offset.
        year, month, day, *clock = map(int, matched.groups()[:6])
        if year < 1970 or not 0 < day <= monthrange(year, month)[1]:
            _expected("a date since 1970", text)
        zone = matched[8] or "+00"
        # The minutes of the offset take the sign of its hours, even in -00:30.
        minutes = int(zone) * 60 + int(zone[0] + (matched[9] or "0"))
        milliseconds = int(f"{matched[7] or ''}000"[:3])
        return max((timegm((year, month, day, *clock)) - minutes * 60) * 1000 + milliseconds, 0)


def number_of(text: str, what: str, low: int = 0, high: int = INT64_MAX) -> int:
    """Read a number within bounds."""
    number = int(text) if text.isdecimal() and len(text) <= 19 else _expected(what, text)
    return number if low <= number <= high else _expected(f"{what} from {low} to {high}", text)


def text_of(data: bytes, what: str) -> str:
    """Read UTF-8."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise BadCommand(f"{what} must be UTF-8") from None


def partition_of(text: str, what: str = _A_PARTITION) -> PartitionName:
    """Read a partition's name."""
    matched = _PARTITION.fullmatch(text) or _expected(what, text)
    return PartitionName(matched[1], int(matched[2]))


def position_of(text: str) -> HashedPosition:
    """Read a position."""
    matched = _POSITION.fullmatch(text) or _expected("an offset, or offset@hash,", text)
    if matched[2] and not int(matched[1]):
        raise BadCommand("no record comes before offset 0: leave the hash out")
    return HashedPosition(int(matched[1]), bytes.fromhex(matched[2] or ""))


def _expected(what: str, item: Item) -> NoReturn:
    kinds: dict[type, str] = {bytes: "a string", list: "a list"}
    shown = item[:80] if isinstance(item, str) else kinds.get(type(item), "NIL")
    raise BadCommand(f"expected {what.removesuffix(',')}, not {shown}")
