"""A partition for scripts: it stores APPENDs by the rules of SEQUENCE, and serves FETCH."""

from collections import deque
from typing import Final, NamedTuple

from sdk.conformance.expectations import Violation, require, require_equal
from sdk.conformance.records import Record, stored
from sdk.conformance.scripted import Command
from sdk.conformance.wire import Item, text_of

OPEN_MAX: Final = 5
_OPTION_LENGTHS: Final = {"AT": 1, "SEQUENCE": 3, "RECEIPT": 0}


class _Append(NamedTuple):
    sequence: int
    records: list[Record]
    completion: str


class Partition:
    """records: those stored; producers: the last five APPENDs of each."""

    def __init__(self, start: int = 0) -> None:
        self.start = start
        self.records: list[Record] = []
        self.producers: dict[tuple[str, str], deque[_Append]] = {}

    def append(self, command: Command) -> str:
        """Return the completion of an APPEND."""
        option, records = command.option("SEQUENCE", 3), records_of(command)
        if option is None:
            raise Violation(f"an APPEND has no SEQUENCE: `{command}`")
        require(int(option[0]) > 2**53, f"an APPEND has a producer that no broker gave: `{command}`")
        sequence, recent = int(option[2]), self.producers.setdefault((option[0], option[1]), deque())
        for earlier in recent:
            if earlier.sequence == sequence:
                require_equal(records, earlier.records, "the records of a repeated APPEND")
                return earlier.completion
        if sequence != (recent[-1].sequence + len(recent[-1].records) if recent else 0):
            return "NO [SEQUENCE] that is not the next number"
        end, at = self.start + len(self.records), command.option("AT")
        if at and at[0] not in (str(end), *(last.position for last in self.records[-1:])):
            return f"NO [CONFLICT {end}] the log ends elsewhere"
        self.records += stored(records, end)
        recent.append(_Append(sequence, records, appended(end, self.records[-1])))
        if len(recent) > OPEN_MAX:
            recent.popleft()
        return recent[-1].completion


def appended(first: int, last: Record) -> str:
    """Return the completion of an APPEND that is stored."""
    return f"OK [APPENDED {first} {last.offset} {last.time} {last.hash}]"


def records_of(command: Command) -> list[Record]:
    """Return the records of an APPEND, each of which must have its time."""
    items = command.items[1:]
    while items and isinstance(items[0], str):
        items = items[1 + _OPTION_LENGTHS[items[0].upper()] :]
    require(items, f"an APPEND has no records: `{command}`")
    return [_record(item) for item in items]


def fetched(command: Command, log: list[Record], most: int) -> list[Record]:
    """Return the records that a FETCH asks for, from a log without gaps."""
    position, colon, last = command.words[1].partition(":")
    offset = int(position.partition("@")[0])
    if "@" in position:
        require(position in [record.position for record in log], f"a FETCH has a wrong hash: `{command}`")
    highest = offset if not colon else log[-1].offset if last == "*" else int(last)
    limit = int((command.option("LIMIT") or [str(most)])[0])
    return [record for record in log if offset <= record.offset <= highest][: min(limit, most)]


def _record(item: Item) -> Record:
    pairs = zip(item[::2], item[1::2], strict=True) if isinstance(item, list) else ()
    fields = {text_of(name).upper(): content for name, content in pairs}
    require("TIME" in fields, f"a record has no TIME: {text_of(item):.200}")
    listed = fields.get("HEADERS", [])
    if not isinstance(listed, list):
        raise Violation(f"the headers are no list: {text_of(item):.200}")
    headers = zip(map(text_of, map(_string, listed[::2])), map(_string, listed[1::2]), strict=True)
    time = int(text_of(fields["TIME"]))
    return Record(_string(fields.get("VALUE")), _string(fields.get("KEY")), tuple(headers), time)


def _string(item: Item) -> bytes | None:
    if item is None or isinstance(item, bytes):
        return item
    raise Violation(f"a record has `{text_of(item):.200}` in place of a string")
