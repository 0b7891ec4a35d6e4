"""The operators that see more of a record than its key and value: its time, headers, topic, partition and offset."""

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Generic, TypeVar

import attrs

from rafka.core.record.reader import Headers
from rafka.streams.errors import TopologyError
from rafka.streams.operators.operation import Push, TaskContext, Wiring
from rafka.streams.operators.topics import milliseconds

K_co = TypeVar("K_co", covariant=True)
V_co = TypeVar("V_co", covariant=True)
GivenHeaders = Mapping[str, bytes | str | None] | Iterable[tuple[str, bytes | str | None]]


@attrs.frozen
class StreamRecord(Generic[K_co, V_co]):
    """A record with its metadata, as the user's functions see it.

    `time` is the event time in ms. `topic`, `partition` and `offset` say where the task has read the record, which
    after a repartition is an internal topic. A result that time has triggered has neither topic nor offset.
    """

    key: K_co
    value: V_co | None
    time: int
    headers: Headers
    topic: str | None
    partition: int
    offset: int | None

    def header(self, name: str) -> bytes | None:
        """Return the last header of a name."""
        return next((content for header_name, content in reversed(self.headers) if header_name == name), None)


_OfRecord = Callable[[StreamRecord[Any, Any]], Any]


def place_of(context: TaskContext) -> tuple[str | None, int, int | None]:
    """Return the topic, partition and offset of the current input record."""
    row = context.row
    return (None, context.partition, None) if row is None else (context.topic, context.partition, row[4])


def _record(context: TaskContext, key: Any, value: Any, time: int) -> StreamRecord[Any, Any]:
    return StreamRecord(key, value, time, context.headers, *place_of(context))


def keep_records(test: _OfRecord, wiring: Wiring) -> list[Push]:
    """Forward the records that pass."""
    context = wiring.context
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        if test(_record(context, key, value, time)):
            forward(key, value, time)

    return [push]


def map_records(change: _OfRecord, wiring: Wiring) -> list[Push]:
    """Replace each value."""
    context = wiring.context
    forward = wiring.forward
    return [lambda key, value, time: forward(key, change(_record(context, key, value, time)), time)]


def _pairs(given: Any) -> list[tuple[str, bytes | str | None]]:
    pairs = list(given.items() if isinstance(given, Mapping) else given)
    for name, content in pairs:
        if not isinstance(name, str) or not isinstance(content, bytes | str | None):
            raise TypeError(
                f"a header needs a name and bytes, text or None, not {name!r:.60}: {content!r:.60}"
            )
    return pairs


def _changed(headers: Headers, given: Any) -> Headers:
    """Return headers in which the given ones replace those of the same name. A value of None only removes."""
    pairs = _pairs(given)
    names = {name for name, _ in pairs}
    added = [
        (name, content.encode() if isinstance(content, str) else content)
        for name, content in pairs
        if content is not None
    ]
    return (*(header for header in headers if header[0] not in names), *added)


def constant_headers(given: GivenHeaders) -> _OfRecord:
    """Return the function that gives these headers for every record. Raises TopologyError."""
    try:
        pairs = _pairs(given)
    except (TypeError, ValueError) as error:
        raise TopologyError(
            f"set_headers() takes a mapping or a function that returns one: {error}"
        ) from None
    return lambda _: pairs


def set_headers(headers_of: _OfRecord, wiring: Wiring) -> list[Push]:
    """Change the headers for the steps below, and for no other branch."""
    context = wiring.context
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        input_headers = context.headers
        context.headers = _changed(input_headers, headers_of(_record(context, key, value, time)))
        forward(key, value, time)
        context.headers = input_headers

    return [push]


def set_time(time_of: _OfRecord, wiring: Wiring) -> list[Push]:
    """Replace each time."""
    context = wiring.context
    forward = wiring.forward
    return [
        lambda key, value, time: forward(
            key, value, milliseconds(time_of(_record(context, key, value, time)))
        )
    ]


def peek(action: Callable[[Any, Any], object], wiring: Wiring) -> list[Push]:
    """Call a function with each record, and forward the record."""
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        action(key, value)
        forward(key, value, time)

    return [push]


def show(label: str, key: Any, value: Any) -> None:
    """Print a record in one write, so that the lines of several workers do not mix."""
    sys.stdout.write(f"{label and f'[{label}] '}{key!r}: {value!r}\n")
    sys.stdout.flush()


def route(topic_of: _OfRecord, topics: Sequence[str], wiring: Wiring) -> list[Push]:
    """Forward each record to the port that is named after its topic, or to none."""
    context = wiring.context
    ports = wiring.outputs

    def push(key: Any, value: Any, time: int) -> None:
        topic = topic_of(_record(context, key, value, time))
        if topic in topics:
            ports[f"to {topic}"](key, value, time)
        elif topic is not None:
            raise ValueError(f"route() was given the topics {', '.join(topics)}, and not {topic!r:.60}")

    return [push]
