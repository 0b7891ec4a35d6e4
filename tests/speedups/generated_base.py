"""What the functions of `grammar.py` work with. They are appended to this file, which becomes `rafka.core.sample`.

Nearly everything here has a side effect, and changes what another operand reads. A wrong order therefore shows.
"""

from array import array
from reprlib import recursive_repr
from struct import Struct
from typing import Final, cast  # noqa: F401

from rafka.speedups import hot

PAIR: Final = Struct(">hB")
LIMIT: Final = 3
EVENTS: Final[list[str]] = []
tick_count = 0


def note(number: int) -> int:
    EVENTS.append(f"note {number!r}")
    return number


def keep(*things: object, **named: object) -> object:
    EVENTS.append(f"keep {things!r} {named!r}")
    return things


def tick() -> int:
    global tick_count
    tick_count += 1
    return tick_count


@hot
class Box:
    number: int
    flag: bool
    items: list[int]
    table: dict[int, int]
    data: bytes
    child: "Box"
    thing: object

    def __init__(self, number: int, child: "Box | None" = None) -> None:
        self.number, self.flag, self.thing = number, False, None
        self.items, self.table = [number, 1, 2, 3], {0: 1, 1: number, 2: 0}
        self.data = bytes(range(5))
        self.child = child or self

    @recursive_repr()
    def __repr__(self) -> str:
        return repr(
            (self.number, self.flag, self.items, self.table, self.data, self.thing, self.child.number)
        )

    def replace(self) -> int:
        """Give every field a new value. The old ones are freed, unless the caller holds them."""
        EVENTS.append(f"replace {self!r}")
        self.number, self.flag, self.thing = self.number + 1, not self.flag, [len(EVENTS)]
        self.items, self.table = [len(EVENTS), *self.items[:4]], {0: len(EVENTS), 1: 2, 2: 1}
        self.data = bytes([len(EVENTS) % 256]) + self.data[:5]
        self.child = Box(len(EVENTS))
        return len(EVENTS) % 3

    @hot
    def add(self, amount: int = 1) -> int:
        self.number += amount
        self.items.append(amount)
        return self.number

    @hot
    def reset(self) -> None:
        self.number = 0

    @property
    @hot
    def ticket(self) -> int:
        self.number += 1
        return self.number


class Plain:
    """A class that is not hot, and whose attributes and operators change a hot object."""

    def __init__(self, box: Box) -> None:
        self.box = box
        self.number: int = 1
        self.numbers: array[int] = array("q", [2, 0, 1])

    def __repr__(self) -> str:
        return repr((self.number, self.numbers))

    @property
    def ticket(self) -> int:
        self.number += 1
        return self.box.replace()

    @property
    def itself(self) -> "Plain":
        self.box.replace()
        return self

    def __len__(self) -> int:
        return self.box.replace()

    def __contains__(self, thing: object) -> bool:
        return self.box.replace() > 0

    def __getitem__(self, key: object) -> int:
        keep(key)
        return self.box.replace()


@hot
def mix(first: int, second: int = LIMIT, *, third: int = 0) -> int:
    return first * 3 - second + third


@hot
def pair(first: int, second: int) -> tuple[int, int]:
    return second, first


@hot
def replaced(box: Box) -> Box:
    box.replace()
    return box


@hot
def first_item(items: list[int], box: Box, number: int) -> int:
    box.replace()
    return items[0] + number
