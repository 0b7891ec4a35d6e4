"""The arguments of a command, read from left to right. Every method raises BadCommand."""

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
    """The offset of the next record. previous: the hash of the record before it, or b""."""

    offset: int
    previous: bytes = b""

    def __str__(self) -> str:
        return f"{self.offset}@{self.previous.hex()}" if self.previous else str(self.offset)


class Arguments:
    """selected: the partition of a command that names none."""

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
        """Take any item. what: its description, for errors."""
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
        self._at += is_there
        return is_there

    def options(self, *keywords: str) -> Iterator[str]:
        """Take keywords in any order, each at most once, for as long as there are any."""
        left = list(keywords)
        while isinstance(item := self.peek(), str) and (found := item.upper()) in left:
            left.remove(found)
            self._at += 1
            yield found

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
        """Take a partition, or return the selected one. is_before_name: a name with a slash may follow."""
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
        found: list[bytes] = []
        while self or not found:
            text = self.atom("a record's hash")
            found.append(
                bytes.fromhex(text) if _HASH.fullmatch(text) else _expected("64 hexadecimal digits", text)
            )
        return found

    def time(self) -> int:
        """Take a time, and return it in milliseconds since 1970."""
        what = "a time in milliseconds, or such as 2026-01-31T12:00:00Z,"
        text = self.atom(what)
        found = None if text.isdecimal() else _DATE_TIME.fullmatch(text)
        if found is None:
            return number_of(text, what, 0, INT64_MAX)
        year, month, day, *clock = map(int, found.groups()[:6])
        if year < 1970 or not 0 < day <= monthrange(year, month)[1]:
            _expected("a date since 1970", text)
        zone = found[8] or "+00"
        minutes = int(zone) * 60 + int(zone[0] + (found[9] or "0"))
        milliseconds = int(f"{found[7] or ''}000"[:3])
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
    found = _PARTITION.fullmatch(text) or _expected(what, text)
    return PartitionName(found[1], int(found[2]))


def position_of(text: str) -> HashedPosition:
    """Read a position."""
    found = _POSITION.fullmatch(text) or _expected("an offset, or offset@hash,", text)
    if found[2] and not int(found[1]):
        raise BadCommand("no record comes before offset 0: leave the hash out")
    return HashedPosition(int(found[1]), bytes.fromhex(found[2] or ""))


def _expected(what: str, item: Item) -> NoReturn:
    kinds: dict[type, str] = {bytes: "a string", list: "a list"}
    shown = item[:80] if isinstance(item, str) else kinds.get(type(item), "NIL")
    raise BadCommand(f"expected {what.removesuffix(',')}, not {shown}")
