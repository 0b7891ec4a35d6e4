"""Checks native readers of sparse logs, in which markers, aborted records and compaction leave gaps in the offsets.

    NP7  A reader gets only committed records, once and in order, and misses none that compaction must keep.

A miss may show only later, when another client learns what was at an offset. So the range that each reader has
passed over (a `Passage`) is kept, and is audited at the end.
"""

from collections import defaultdict
from collections.abc import Container
from typing import Final, NamedTuple

import attrs

from rafka.native.values import Record
from rafka.sim.native.oracle import name_in
from rafka.sim.oracles.ledger import Ledger, Violation

WHOLE, COMPACTED = SPARSE_TOPICS = ("native-whole", "native-compacted")
"""Each has one partition. Both have transactions, and nothing removes a committed record from the first."""
HOT_KEYS: Final = (b"a", b"b", b"c", b"d")
"""The keys that are written again and again, so that compaction has records to remove."""


class PlacedRecord(NamedTuple):
    """A record at its offset in a topic. `name` is its value, which is unique in the run."""

    topic: str
    offset: int
    key: bytes
    name: str


@attrs.define(eq=False)
class SparseTransaction:
    """A transaction that writes to the sparse topics."""

    placed: list[PlacedRecord] = attrs.field(factory=list)
    """Its acknowledged records."""
    may_commit: bool = False
    """Whether its producer has asked to commit it."""


@attrs.define(eq=False)
class Passage:
    """The offsets from `start` to `end` that one reader has passed over, also across reconnections."""

    reader: str
    topic: str
    start: int
    end: int
    key: bytes | None = None
    """The key that the reader has searched for, or None if it reads all records."""
    got: set[int] = attrs.field(factory=set)
    """The offsets at which the reader was given a record."""


class SparseOracle:
    """What the clients know of the sparse topics."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._committed: dict[str, dict[int, PlacedRecord]] = {topic: {} for topic in SPARSE_TOPICS}
        self._latest: dict[tuple[str, bytes], int] = {}
        """The highest committed offset of each key, by topic and key."""
        self._by_name: dict[str, PlacedRecord] = {}
        self._undecided: dict[str, SparseTransaction] = {}
        """The transactions that are not known to be committed, by the names of their records."""
        self._passages: list[Passage] = []
        self.processed: defaultdict[tuple[str, str], set[int]] = defaultdict(set)
        """The offsets that each group has dealt with in each topic."""

    def sends(self, transaction: SparseTransaction, names: list[str]) -> None:
        """Note the records of a transaction before its producer sends them."""
        self._undecided |= dict.fromkeys(names, transaction)

    def commits(self, transaction: SparseTransaction) -> None:
        """Note that a transaction is known to be committed."""
        for record in transaction.placed:
            self._undecided.pop(record.name, None)
            self.stored(record)

    def stored(self, record: PlacedRecord) -> None:
        """Note a record that is known to be committed, and check it against earlier sightings."""
        topic, offset, key, name = record
        for other in (
            self._committed[topic].setdefault(offset, record),
            self._by_name.setdefault(name, record),
        ):
            if other != record:
                raise Violation("NP7", f"{record} contradicts {other}")
        self._latest[topic, key] = max(offset, self._latest.get((topic, key), 0))

    def seen(self, record: Record) -> None:
        """Check a record that any reader has got. If it is transactional, its whole transaction counts as
        committed.
        """
        self._ledger.count("NP7")
        name = name_in(record)
        if (transaction := self._undecided.get(name)) is not None:
            if not transaction.may_commit:
                raise Violation(
                    "NP7", f"{record.topic}: {name} at {record.offset} is read, but not committed"
                )
            self.commits(transaction)
        self.stored(PlacedRecord(record.topic, record.offset, record.key or b"", name))

    def begin(self, reader: str, topic: str, start: int, key: bytes | None = None) -> Passage:
        """Return a new passage."""
        self._passages.append(Passage(reader, topic, start, start, key))
        return self._passages[-1]

    def passed(self, passage: Passage, offset: int) -> None:
        """Check the next offset at which a reader is given a record."""
        if offset < passage.end:
            raise Violation(
                "NP7", f"{passage.topic}: {passage.reader} gets {offset} when it is at {passage.end}"
            )
        passage.got.add(offset)
        passage.end = offset + 1

    def end_of(self, topic: str) -> int:
        """Return the offset after the last record that is known to be committed."""
        return max(self._committed[topic], default=-1) + 1

    def missed(self, topic: str, got: Container[int], offsets: range | None = None) -> list[PlacedRecord]:
        """Return the committed records that are not in `got`, although compaction may not remove them.

        If `offsets` is given, only that range is considered.
        """
        committed = self._committed[topic]
        return [
            committed[offset]
            for offset in (committed if offsets is None else offsets)
            if offset in committed
            and offset not in got
            and (topic == WHOLE or self._latest[topic, committed[offset].key] == offset)
        ]

    def audit(self, topic: str) -> None:
        """Check every passage through a topic, which a reader has just read to its end."""
        # The topic and offset of each record whose producer never asked to commit it.
        hidden = {
            placed[:2]
            for transaction in self._undecided.values()
            if not transaction.may_commit
            for placed in transaction.placed
        }
        committed = self._committed[topic]
        for passage in (candidate for candidate in self._passages if candidate.topic == topic):
            offsets = range(passage.start, passage.end)
            for record in self.missed(topic, passage.got, offsets):
                if passage.key in (None, record.key):
                    raise Violation(
                        "NP7", f"{topic}: {passage.reader} has missed {record.name} at {record.offset}"
                    )
            for offset in sorted(passage.got):
                is_uncommitted = (topic, offset) in hidden
                has_other_key = offset in committed and passage.key not in (None, committed[offset].key)
                if is_uncommitted or has_other_key:
                    raise Violation("NP7", f"{topic}: {passage.reader} has found a wrong record at {offset}")
            passed = [offset for offset in offsets if offset not in passage.got and passage.key is None]
            self._ledger.count(
                "native: aborted records passed",
                sum((topic, passed_offset) in hidden for passed_offset in passed),
            )
            self._ledger.count(
                "native: compacted records passed",
                sum(passed_offset in committed for passed_offset in passed),
            )
