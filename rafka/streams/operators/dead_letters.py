"""Dead letters: records that have failed and are written to a separate topic, with the headers of Kafka Streams.

A record of a repartition topic is in a private format, and its offset means nothing to the user. So in a topology
with dead letters, such a record carries its origin in a header, and its dead letter is written as JSON.
"""

from typing import Any, Final, NamedTuple

from rafka.core.record.reader import Headers
from rafka.serdes.plain import JSON
from rafka.streams.errors import ResultRefused
from rafka.streams.operators.keys import natural_bytes
from rafka.streams.operators.operation import OutputRow, TaskContext

ORIGIN: Final = "__streams.origin"
PREFIX: Final = "__streams.errors."


class StreamOrigin(NamedTuple):
    """The position of the source record from which a record descends."""

    topic: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"offset {self.offset} of {self.topic}, partition {self.partition}"

    def header(self) -> tuple[str, bytes]:
        """Return the header that `split_origin` finds."""
        return ORIGIN, f"{self.topic} {self.partition} {self.offset}".encode()


def split_origin(headers: Headers) -> tuple[StreamOrigin | None, Headers]:
    """Return the origin that a record of a repartition topic carries, if any, and its other headers."""
    for index, (name, content) in enumerate(headers):
        if name == ORIGIN:
            fields = (content or b"").decode().split()
            origin = StreamOrigin(fields[0], int(fields[1]), int(fields[2])) if fields else None
            return origin, (*headers[:index], *headers[index + 1 :])
    return None, headers


def advice(error: BaseException) -> str:
    """Return the advice on how to turn records that fail with this error into dead letters."""
    catch = "" if isinstance(error, ResultRefused) else f" and catch={type(error).__name__}"
    return f"To set such records aside, give their stream() or table() dead_letters=TOPIC{catch}"


def readable(key: Any, value: Any) -> tuple[bytes | None, bytes | None]:
    """Encode a key and a value in the default formats of `to`. What JSON cannot hold is written as its repr."""
    written: list[bytes | None] = []
    for content, encode in ((key, natural_bytes), (value, JSON.encode)):
        try:
            written.append(None if content is None else encode(content))
        except (TypeError, ValueError, OverflowError):
            written.append(JSON.encode(ascii(content)))
    return written[0], written[1]


def letter(row: OutputRow, origin: StreamOrigin | None, reason: str, message: str, **more: str) -> OutputRow:
    """Return a record with added headers that say where it is from and why it failed. `more` adds further headers."""
    key, value, headers, time = row
    facts = {"exception": reason, "message": message[:1000], **(origin._asdict() if origin else {}), **more}
    added = [(PREFIX + name, str(fact).encode(errors="replace")) for name, fact in facts.items()]
    return key, value, (*headers, *added), max(time, 0)


def post(context: TaskContext, topic: str, row: OutputRow) -> None:
    """Write a dead letter to the partition that corresponds to the task's. The topic must be among the plan's
    sinks.
    """
    context.output.setdefault((topic, context.partition % context.partitions[topic]), []).append(row)
