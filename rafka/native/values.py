"""The values that the native client takes and returns: positions, records and the partition map."""

import re
from collections.abc import Mapping, Sequence
from typing import Final, Literal, NamedTuple, Self, TypeAlias

import attrs

from rafka.core.receipts.documents import ProofDocument
from rafka.core.shape import value

END: Final = "*"
"""As a start: only the records that are yet to come."""
_POSITION: Final = re.compile(r"([0-9]{1,19})(?:@([0-9a-f]{64}))?")


class Position(NamedTuple):
    """The offset of the next record and, if known, the hash of the record before it. `str` gives `offset@hash`."""

    offset: int
    hash: str | None = None

    def __str__(self) -> str:
        return str(self.offset) if self.hash is None else f"{self.offset}@{self.hash}"

    @classmethod
    def of(cls, given: "Position | int | str") -> Self:
        """Return the position for an offset, or for what `str` made of a position. Raises ValueError."""
        match = _POSITION.fullmatch(str(given))
        if match is None or int(match[1]) >> 63:
            raise ValueError(f"{given!r} is not a position: give an offset from 0 on, or offset@hash")
        return cls(int(match[1]), match[2])


Where: TypeAlias = Position | int | str
ReadingStart: TypeAlias = Where | Mapping[int, Where]
"""One position, END, or a position for each partition; a partition that is left out is read from offset 0."""
Settlement: TypeAlias = Literal["ack", "nack", "reject", "extend"]


@value
class NewRecord:
    """A record to append. Text is sent as UTF-8."""

    value: bytes | str | None
    key: bytes | str | None = None
    headers: Mapping[str, bytes | str | None] | Sequence[tuple[str, bytes | str | None]] = ()
    time: int | None = None
    """The timestamp in ms since 1970, or None for now."""


Appendable: TypeAlias = NewRecord | bytes | str
"""A record, or just its value."""


@value
class Record:
    """A record that was read from a log, and whose hash has been checked."""

    topic: str
    partition: int
    offset: int
    time: int
    hash: str
    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes | None]]
    deliveries: int = 0
    """In a share group, how often the record has been delivered, starting at 1. Otherwise 0."""

    @property
    def next(self) -> Position:
        """The position after this record."""
        return Position(self.offset + 1, self.hash)


@value
class Appended:
    """The result of an append: where its records are stored."""

    topic: str
    partition: int
    first: int
    """The offset of the first record."""
    last: int
    """The offset of the last record."""
    time: int
    """The timestamp of the last record, in ms."""
    hash: str
    """The hash of the last record."""
    receipt: ProofDocument | None = None
    """The verified receipt of the last record, if one was requested."""

    @property
    def next(self) -> Position:
        """The position after these records, at which a conditional append can go on."""
        return Position(self.last + 1, self.hash)


class TopicLeaders(NamedTuple):
    """A topic's id, and the broker that leads each partition, or -1."""

    id: str
    leaders: tuple[int, ...]


@attrs.define
class MapChange:
    """A change of the partition map."""

    version: str = ""
    is_reset: bool = False
    """Whether all known topics must be forgotten before the change is applied."""
    brokers: dict[int, tuple[str, int]] = attrs.field(factory=dict)
    topics: dict[str, TopicLeaders | None] = attrs.field(factory=dict)
    """The new or changed topics, with None for a deleted one."""
    leaders: dict[str, dict[int, int]] = attrs.field(factory=dict)
    """The new leaders of single partitions, by topic. They are newer than `topics`."""

    def add(self, later: "MapChange") -> None:
        """Include the next change, which is no reset."""
        self.version, self.brokers = later.version, later.brokers
        self.topics |= later.topics
        for name in later.topics:
            self.leaders.pop(name, None)
        for name, moved in later.leaders.items():
            self.leaders.setdefault(name, {}).update(moved)


@attrs.define
class PartitionMap:
    """The brokers' addresses and the topics, at one version."""

    version: str = ""
    brokers: dict[int, tuple[str, int]] = attrs.field(factory=dict)
    topics: dict[str, TopicLeaders] = attrs.field(factory=dict)

    def apply(self, change: MapChange) -> None:
        """Bring the map to the version of a change."""
        self.version, self.brokers = change.version, change.brokers
        if change.is_reset:
            self.topics.clear()
        for name, topic in change.topics.items():
            if topic is None:
                self.topics.pop(name, None)
            else:
                self.topics[name] = topic
        for name, moved in change.leaders.items():
            if (topic := self.topics.get(name)) is not None:
                leaders = list(topic.leaders)
                for number, leader in moved.items():
                    if 0 <= number < len(leaders):
                        leaders[number] = leader
                self.topics[name] = TopicLeaders(topic.id, tuple(leaders))
