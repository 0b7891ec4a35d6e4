"""Records, as the driver's JSON and as the broker's lines have them."""

from base64 import b64encode
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from rafka.core.record.hashing import record_hash

Json = dict[str, Any]
TOPIC: Final = "orders"
"""The topic of all scripts."""
TIME: Final = 1_767_225_600_000


class Record(NamedTuple):
    value: bytes | None
    key: bytes | None = None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    time: int | None = None
    offset: int = 0

    @property
    def hash(self) -> str:
        assert self.time is not None
        return record_hash(self.offset, self.time, self.key, self.value, self.headers).hex()

    @property
    def position(self) -> str:
        """The position after this record."""
        return f"{self.offset + 1}@{self.hash}"

    def as_json(self) -> Json:
        headers = [[name, encoded(value)] for name, value in self.headers]
        fields = {"key": encoded(self.key), "value": encoded(self.value), "headers": headers}
        return fields if self.time is None else {**fields, "time": self.time}

    def as_received(self, topic: str = TOPIC, partition: int = 0) -> Json:
        place = {"topic": topic, "partition": partition, "offset": str(self.offset)}
        return {**place, **self.as_json(), "hash": self.hash}

    def as_line(self, *, literals: bool = False) -> bytes:
        """Return the record's data line from `RECORD` on."""
        key, value = string(self.key, literal=literals), string(self.value, literal=literals)
        texts = [text for name, content in self.headers for text in (name.encode(), content)]
        headers = b" ".join(string(text, literal=literals) for text in texts)
        return f"RECORD {self.offset} {self.time} {self.hash} ".encode() + b"%b %b (%b)" % (
            key,
            value,
            headers,
        )


def encoded(content: bytes | None) -> str | None:
    """Return bytes as the driver has them."""
    return None if content is None else b64encode(content).decode()


def string(content: bytes | None, *, literal: bool = False) -> bytes:
    """Return a string of the protocol: quoted if it can be, unless a literal is asked for."""
    if content is None:
        return b"NIL"
    if literal or len(content) > 2000 or any(byte in content for byte in b"\0\r\n"):
        return b"{%d}\r\n%b" % (len(content), content)
    return b'"%b"' % content.replace(b"\\", b"\\\\").replace(b'"', b'\\"')


def stored(records: Iterable[Record], start: int = 0) -> list[Record]:
    """Return records with consecutive offsets, and each with a time."""
    return [
        record._replace(offset=start + index, time=TIME + index if record.time is None else record.time)
        for index, record in enumerate(records)
    ]


def numbered(count: int, start: int = 0) -> list[Record]:
    """Return records to append whose values are their numbers."""
    return [Record(b"%d" % number) for number in range(start, start + count)]


AWKWARD: Final = (
    Record(b"plain"),
    Record(None, b"tombstone"),
    Record(b"", b""),
    Record(b"NIL", b"NIL", (("NIL", None),)),
    Record(b'"quoted" \\ (list) [code] {3}', b"ends in a backslash\\"),
    Record(b"one\r\na1 OK [NEXT 0 END 0]\r\n* BYE {2}\r\n", b"\n"),
    Record(bytes(range(256)), b"\xff\xfe is not UTF-8"),
    Record("\ufeffgrüße 🍐".encode(), None, (("größe", b"\0"), ("twice", b"1"), ("twice", b""), ("", None))),
    Record(b"RECEIPT", b"VALUE", (("\ufeffmark", b"{1+}"),)),
)
"""Contents that a careless writer or reader of the protocol would change."""
