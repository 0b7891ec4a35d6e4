"""The native client's simple calls, each as a procedure (`scheduler.py`). All their commands are safe to retry."""

from rafka.client.offsets import TopicPartition
from rafka.native.errors import BrokenProtocol
from rafka.native.machine.connection import COSTLY
from rafka.native.machine.encoding import advance, position_atom
from rafka.native.machine.responses import number_in, text_in
from rafka.native.machine.routing import NativeRouter, code_of_ok
from rafka.native.machine.scheduler import NativeCall, Procedure
from rafka.native.values import Position, Record


def perform(router: NativeRouter, text: bytes) -> Procedure[None]:
    """Send a command without a result to any broker."""
    yield from router.ask(None, text)


def bounds(router: NativeRouter, place: TopicPartition, atom: bytes) -> Procedure[range]:
    """Return the offsets from a partition's start to its end."""
    call = yield from router.ask(place, b"SELECT " + atom)
    return range(_number(call, "START"), _number(call, "END"))


def fetch(
    router: NativeRouter, place: TopicPartition, atom: bytes, position: Position, limit: int
) -> Procedure[list[Record]]:
    """Return the records from a position on: `limit` of them, or all up to the end."""
    records: list[Record] = []
    while len(records) < limit:
        page_start = position.offset
        text = b"FETCH %b %b:* LIMIT %d" % (atom, position_atom(position), limit - len(records))
        call = yield from router.ask(place, text)
        for response in call.data:
            if response.name in COSTLY:
                position, record = advance(position, response, place)
                if record is not None:
                    records.append(record)
        if _number(call, "NEXT") != position.offset:
            raise BrokenProtocol(f"{place}: the broker's NEXT skips or repeats offset {position.offset}")
        if position.offset in (page_start, _number(call, "END")):
            break
    return records[:limit]


def search(
    router: NativeRouter, place: TopicPartition, conditions: bytes, start: int, limit: int
) -> Procedure[list[int]]:
    """Return the first `limit` offsets from `start` on whose records meet the conditions."""
    offsets: list[int] = []
    while len(offsets) < limit:
        text = b"SEARCH %b FROM %d LIMIT %d" % (conditions, start, min(limit - len(offsets), 1000))
        call = yield from router.ask(place, text)
        offsets += [
            number_in(item) for response in call.data if response.name == "FOUND" for item in response.items
        ]
        page_start, start = start, _number(call, "NEXT")
        if not page_start < start < _number(call, "END"):
            break
    return offsets[:limit]


def stored_position(router: NativeRouter, group: str, arguments: bytes) -> Procedure[Position | None]:
    """Return a group's position in a partition, if it has one."""
    call = yield from router.ask(group, b"POSITION " + arguments)
    (item,) = code_of_ok(call, "POSITION", 1)
    try:
        return None if item is None else Position.of(text_in(item))
    except ValueError:
        raise BrokenProtocol(f"the broker sent {item!r:.80} in place of a position") from None


def store_position(router: NativeRouter, group: str, arguments: bytes, position: Position) -> Procedure[None]:
    """Set a position of a group that has no members."""
    yield from router.ask(group, b"STORE %b %b" % (arguments, position_atom(position)))


def _number(call: NativeCall, name: str) -> int:
    return number_in(code_of_ok(call, name, 1)[0])
