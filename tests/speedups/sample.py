"""Hot code that exercises the translator. It is compiled as `rafka.core.sample`, in a package of its own.

`sample_calls.py` calls each public function with all combinations of the values that its annotations allow.
"""

from array import array
from collections import defaultdict
from copy import deepcopy
from pickle import dumps, loads
from struct import Struct
from traceback import extract_tb
from typing import Any, Final

from rafka.core.shape import field, mutable, value
from rafka.speedups import hot

SIGNED: Final = Struct(">bhiq")
UNSIGNED: Final = Struct("<BHIQ")
PAIR: Final = Struct(">hB")
MASK: Final = (1 << 64) - 1
LOWEST: Final = -(1 << 63)


@value
class Plain:
    number: int
    name: str | None = None


@hot
@mutable
class Account:
    total: int = 0
    is_open: bool = True
    entries: list[int] = field(factory=list)
    limits: dict[int, int] = field(factory=dict)
    parent: "Account | None" = None

    @hot
    def add(self, amount: int = 1) -> int:
        self.total += amount
        self.entries.append(amount)
        return self.total

    @hot
    def limit(self, key: int) -> int:
        return self.limits[key]

    @property
    @hot
    def is_empty(self) -> bool:
        return self.is_open and not self.total

    def title(self) -> str:
        return "account"


@hot
@mutable
class Savings(Account):
    rate: int = 2

    def title(self) -> str:
        return f"savings {super().title()}"


class Interpreted(Account):
    note = ""


# Integers


@hot
def sums_and_bits(first: int, second: int) -> object:
    return first + second, first - second, -first, ~first, first & second, first | second, first ^ second


@hot
def quotients(first: int, second: int) -> object:
    return first // second, first % second, first / second, first // 7, first % -7


@hot
def product(first: int, second: int) -> int:
    return first * second


@hot
def doubled_often(number: int) -> int:
    for _ in range(130):
        number += number
    return number


@hot
def left_shift(number: int, count: int) -> int:
    return number << min(count, 200)


@hot
def right_shift(number: int, count: int) -> int:
    return number >> count


@hot
def constants(number: int) -> object:
    return number & MASK, number == LOWEST, number + LOWEST, number * 1_000_000, -LOWEST, PAIR.size


@hot
def comparisons(first: int, second: int) -> object:
    return (
        first < second,
        0 <= first <= second,
        first in (1, second),
        min(first, second),
        max(first, second, 3),
    )


@hot
def conversions(number: int) -> object:
    return bool(number), not number, int(number), float(number), number.bit_length(), f"<{number}>"


@hot
def absolute(number: int) -> int:
    return abs(number)


@hot
def quotient_and_remainder(first: int, second: int) -> object:
    return divmod(first, second)


@hot
def ranges(start: int) -> object:
    numbers = [number + 1 for number in range(start, start + 2)]
    for number in range(start, start + 3):
        numbers.append(number)
    for number in range(start, start - 4, -2):
        numbers.append(number)
    return numbers


@hot
def mixed_with_truth(number: int, is_set: bool) -> object:
    return number + is_set, number or is_set, is_set and number, number or 5, number if is_set else is_set


# Indexes


@hot
def buffer_item(data: bytes, index: int) -> int:
    return data[index]


@hot
def scanned_item(data: bytes, index: int) -> int:
    """A loop with this many reads gets the buffer's address."""
    total = 0
    for _ in range(2):
        total += data[index] + data[0] + data[-1] - data[0] - data[-1]
    return total


@hot
def prefixes(data: bytes, position: int) -> object:
    return [data.startswith(word, position) for word in (b"", b"\x01\xff", b"\0", b"\0\0", (b"\x80", b"a"))]


@hot
def array_item(index: int) -> int:
    return array("q", [LOWEST, 5])[index]


@hot
def array_append(number: int, is_signed: bool) -> object:
    numbers = array("q" if is_signed else "I")
    for count in range(9):
        numbers.append(count)
        numbers.append(number)
    return numbers


@hot
def list_items(numbers: list[int], index: int) -> object:
    numbers[index] += 1
    return numbers[index], numbers


@hot
def list_removal(numbers: list[int], index: int) -> object:
    return numbers.pop(index), numbers


@hot
def buffer_slice(data: bytes, start: int, end: int) -> object:
    part = data[start:end]
    return (
        type(part),
        bytes(part),
        len(part),
        bytes(data[start:end]),
        bytes(data[start:]),
        bytes(data[:end:2]),
    )


@hot
def _tail(data: memoryview, start: int) -> object:
    return data[start:].tolist(), data[start:].nbytes, bytes(data[start:]), data[start]


def unusual_views(start: int) -> object:
    view = memoryview(bytes(range(200, 208)))
    return [_tail(other, start) for other in (view[::2], view[::-1], view.cast("b"), view.cast("H"))]


def released_view(is_released: bool) -> object:
    view = memoryview(bytearray(3))
    if is_released:
        view.release()
    return buffer_item(view, 1), buffer_slice(view, 1, 2)


@hot
def list_slice(numbers: list[int], bound: int) -> object:
    head = numbers[:bound]
    del numbers[bound:]
    return head, numbers


@hot
def list_slice_between(numbers: list[int], start: int, end: int) -> object:
    """The difference of the bounds may not fit 64 bits."""
    return numbers[start:end]


@hot
def slice_that_assigns_its_bound(data: bytes, numbers: list[int], start: int) -> object:
    return bytes(data[start : (start := start + 2)]), numbers[start : (start := start - 1) + 2]


# Structs


@hot
def packed(number: int) -> object:
    results: list[object] = []
    for place in range(8):
        numbers = [number if index == place % 4 else 0 for index in range(4)]
        try:
            if place < 4:
                data = SIGNED.pack(numbers[0], numbers[1], numbers[2], numbers[3])
            else:
                data = UNSIGNED.pack(numbers[0], numbers[1], numbers[2], numbers[3])
            results.append((data, SIGNED.unpack_from(data), UNSIGNED.unpack_from(data)))
        except Exception as error:
            results.append(type(error))
    return results


@hot
def unpacked(data: bytes, position: int) -> object:
    return PAIR.unpack_from(data, max(-99, min(position, 99)))


@hot
def unpacked_by_keyword(data: bytes) -> object:
    return PAIR.unpack_from(data, offset=1)


@hot
def packed_into(position: int) -> object:
    data = bytearray(5)
    PAIR.pack_into(data, max(-99, min(position, 99)), -2, 255)
    return data


# None


@hot
def optional_number(number: int | None) -> int | None:
    return number + 1 if number else number


@hot
def optional_pair(is_set: bool) -> tuple[int, int] | None:
    if is_set:
        return 1, 2
    return None


@hot
def bare_return(is_set: bool) -> Any:
    if is_set:
        return
    return 1


@hot
def field_of_none(account: Account) -> int:
    return account.parent.total


@hot
def method_of_none(account: Account) -> int:
    return account.parent.add()


@hot
def narrowed(item: object) -> object:
    if isinstance(item, Account):
        return item.total, item.is_empty
    return item.number if isinstance(item, Plain) else item


# The order of evaluation


@hot
def _pair(first: int, second: int) -> tuple[int, int]:
    return first, second


@hot
def truth_of_a_pair(account: Account) -> object:
    found = "yes" if _pair(account.add(), 0) else "no"
    return found, not _pair(0, 0), bool(_pair(0, 0)), account.total


@hot
def order_of_operands(account: Account) -> object:
    return account.total + account.add(), account.total < account.add(), min(account.total, account.add())


@hot
def _with_new_entries(account: Account) -> list[int]:
    account.entries = [5]
    return account.entries


@hot
def order_of_objects(account: Account) -> object:
    return account.entries + _with_new_entries(account), account.entries is _with_new_entries(account)


@hot
def order_of_an_update(account: Account) -> int:
    account.total += account.add()
    return account.total


@hot
def order_of_arguments(account: Account) -> object:
    return _pair(account.total, account.add()), [account.total, account.add()]


@hot
def order_of_keywords(account: Account) -> object:
    return _pair(first=account.total, second=account.add()), _pair(second=account.total, first=1)


@hot
def order_of_results(account: Account) -> tuple[int, int]:
    return account.total, account.add()


@hot
def order_of_assignments(account: Account, plain: Plain) -> object:
    number = 7
    number, account.total = account.total, number
    plain.number = account.limits[account.add()] = account.add()
    plain.number += (number := number + 1)
    return number, account, plain


@hot
def short_circuits(account: Account, is_set: bool) -> object:
    return is_set and account.add(), is_set or account.add(), 0 < account.add() < 2 < account.add(), account


# Classes, as the interpreter sees them


@hot
def _constructed(number: int) -> Account:
    return Account(number, parent=Account())


def fields(number: int) -> object:
    account = _constructed(number)
    account.total -= 1
    return account, account.add(), account.add(2), account.add(amount=3), account.is_empty, Savings().title()


def subclass_of_dict() -> object:
    """A field may refuse a subclass, but must not treat it as a plain dict."""
    try:
        account = Account(limits=defaultdict(int))
    except TypeError:
        return 0
    return account.limit(1)


def copies(account: Account) -> object:
    account.parent = account
    add = loads(dumps(Account.add))
    return [(copy, add(copy), copy.parent is copy) for copy in (loads(dumps(account)), deepcopy(account))]


def traceback() -> object:
    try:
        return method_of_none(Account(parent=Account(entries=None)))
    except AttributeError as error:
        return [(frame.filename, frame.name, frame.line) for frame in extract_tb(error.__traceback__)]


# Cheaper forms of Python's operations


@hot
def joined(first: bytes, second: bytes) -> object:
    return b"".join([first]), b"".join([first, second]), b"-".join([first, second]), b"".join((first, second))


@hot
def joined_with_anything(number: int | None) -> object:
    return b"".join([b"a", array("q", [1]) if number else number])


@hot
def word_of_view(index: int) -> int:
    words: memoryview = memoryview(bytes(range(240, 253)))[1:].cast("I")
    return words[index]


@hot
def refilled(count: int) -> object:
    items: list[object] = []
    popped = []
    for _ in range(2):
        for index in range(max(min(count, 64), 0)):
            items.append([index])
        popped.append((items.pop(), len(items)))
        items.clear()
    return popped, items


@hot
def _use(item: Any) -> object:
    item.number += 1
    return item.number, item.title()


def changing_classes() -> object:
    """Let the same places in compiled code meet several classes, and a class that changes."""

    class Slotted:
        __slots__ = ("number",)

        def title(self) -> str:
            return "first"

    class Open(Slotted):
        pass

    slotted, shadowed = Slotted(), Open()
    slotted.number = shadowed.number = 0
    results = [_use(shadowed)]
    shadowed.title = lambda: "own"
    results += [_use(shadowed), _use(slotted)]
    Slotted.title = lambda _: "second"
    results.append(_use(slotted))
    Slotted.__setattr__ = lambda *_: None
    results.append(_use(slotted))
    Slotted.number = property(lambda _: -1)
    return [*results, _use(slotted)]


@hot
def concatenated(first: bytes, second: bytes) -> object:
    return first + second, first + b"", b"\0" + second, first


@hot
def concatenated_with_anything(data: bytes, number: int | None) -> object:
    return data + (array("q", [1]) if number else number)


@hot
def extended(data: bytes, more: bytes) -> object:
    """A bytearray grows in place, past its allocation, while bytes are replaced."""
    original = data
    for _ in range(9):
        data += more
    return data, original


@hot
def extended_after_a_deletion(more: bytes, is_exported: bool) -> object:
    data: bytearray = bytearray(b"abcdefgh")
    del data[:2]
    view = memoryview(data if is_exported else b"")
    data += more
    return data, bytes(view)


@hot
def copied(data: bytes) -> object:
    return bytes(data)


@hot
def _length(item: Any) -> int:
    return len(item)


@hot
def _truth(item: Any) -> object:
    return not item, 1 if item else 0


class _Contrary(bytes):
    """Its methods contradict its content, so a shortcut that takes it for plain bytes gives another result."""

    def __len__(self) -> int:
        return 0

    def __radd__(self, other: object) -> bytes:
        return b"added"

    def __bytes__(self) -> bytes:
        return b"converted"


def _unusual_buffers() -> list[Any]:
    view, released = memoryview(bytes(range(8))), memoryview(b"gone")
    released.release()
    return [
        view[:0],
        view[::-2],
        view.cast("H"),
        view.cast("B", (2, 4)),
        released,
        array("q", [1]),
        _Contrary(b"a"),
    ]


def _outcome(function: Any, *arguments: object) -> object:
    try:
        return function(*arguments)
    except (TypeError, ValueError, BufferError) as error:
        return type(error)


def copies_of_unusual_buffers() -> object:
    return [_outcome(copied, data) for data in _unusual_buffers()]


def sums_of_unusual_buffers() -> object:
    return [
        (_outcome(concatenated, b"x", data), _outcome(extended, bytearray(b"x"), data))
        for data in _unusual_buffers()
    ]


def lengths_and_truths(is_empty: bool) -> object:
    numbers = [] if is_empty else [0, 1]
    containers = [kind(numbers) for kind in (bytes, bytearray, tuple, list, set, dict.fromkeys)]
    others = [array("q", numbers), memoryview(bytes(numbers)), None, is_empty, -len(numbers), Plain(0)]
    return [
        (_outcome(_length, item), _outcome(_truth, item)) for item in containers + others + _unusual_buffers()
    ]


class Titled:
    """A base without fields, which need not be hot."""

    __slots__ = ()

    def title(self) -> str:
        return f"{type(self).__name__} {self.doubled()}"


@hot
class Tally(Titled):
    __slots__ = ("count", "owner")

    @hot
    def __init__(self, count: int) -> None:
        self.count = count
        self.owner: object = self  # a cycle, which the garbage collector must find

    @hot
    def doubled(self) -> int:
        return self.count + self.count


@hot
def plain_base(number: int) -> object:
    tally = Tally(number)
    tally.count += 1
    return tally.title(), isinstance(tally, Titled), deepcopy(tally).doubled()
