"""What a log must contain, judging only by the acknowledgements that its writers got."""

from dataclasses import dataclass, field
from typing import NamedTuple


class Record(NamedTuple):
    """A record as an agent reports it. A null key or value counts as an empty one, because kafka-go cannot tell them apart."""

    offset: int
    key: bytes
    label: bytes
    """The first 8 bytes of the value."""
    size: int
    """The size of the value."""

    @classmethod
    def of(cls, offset, key, value):
        value = value or b""
        return cls(offset, key or b"", value[:8], len(value))


@dataclass
class Log:
    """The acknowledged history of partition 0 of a topic."""

    topic: str
    records: list[Record] = field(default_factory=list)
    """All records that have not been erased, including those that were trimmed or compacted away."""
    start: int = 0
    end: int = 0
    aborted: set[int] = field(default_factory=set)
    """The offsets of the records of aborted transactions."""
    markers: set[int] = field(default_factory=set)
    """The offsets of the markers that end transactions."""
    open_from: int | None = None
    """The first offset of a transaction that is still open."""
    is_compacted: bool = False
    """Whether the topic has ever had compaction."""
    segment_starts: list[int] = field(default_factory=list)

    def append(self, key, value):
        self.records.append(Record.of(self.end, key, value))
        self.end += 1

    def visible_end(self, isolation):
        return self.open_from if isolation == "read_committed" and self.open_from is not None else self.end

    def allowed(self, isolation):
        """Return the records that a consumer may get."""
        hidden = self.aborted if isolation == "read_committed" else ()
        offsets = range(self.start, self.visible_end(isolation))
        return [record for record in self.records if record.offset in offsets and record.offset not in hidden]

    def required(self, isolation):
        """Return the records that a consumer must get. Compaction keeps each key's last committed value."""
        if not self.is_compacted:
            return self.allowed(isolation)
        latest = {record.key: record for record in self.allowed("read_committed")}
        return sorted(record for record in latest.values() if record.size)

    def superseded(self, before):
        """Return the offsets that compaction must remove once it has come to an offset."""
        committed = [record for record in self.allowed("read_committed") if record.offset < before]
        latest = {record.key: record.offset for record in committed}
        return {record.offset for record in committed} - set(latest.values())
