"""The promise for sparse logs, where markers, aborted records and compaction leave offsets without a record.

NP7  A reader gets only committed records, once and in order, and misses none that compaction must keep.

A miss may show only later, when another client learns what was at an offset. So readers' passages are kept and audited.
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


class PlacedRecord(NamedTuple):
    """A record in a log. name: unique in the run."""

    topic: str
    offset: int
    key: bytes
    name: str


@attrs.define(eq=False)
class SparseTransaction:
    """placed: its acknowledged records. may_commit: its producer has asked for the commit."""

    placed: list[PlacedRecord] = attrs.field(factory=list)
    may_commit: bool = False


@attrs.define(eq=False)
class Passage:
    """One reader's way from `start` to `end`, across any cuts. key: the only one that it has asked for."""

    reader: str
    topic: str
    start: int
    end: int
    key: bytes | None = None
    got: set[int] = attrs.field(factory=set)


class SparseOracle:
    """What the clients know of the sparse topics."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._committed: dict[str, dict[int, PlacedRecord]] = {topic: {} for topic in SPARSE_TOPICS}
        self._latest: dict[tuple[str, bytes], int] = {}
        self._by_name: dict[str, PlacedRecord] = {}
        self._undecided: dict[str, SparseTransaction] = {}
        """By the names of their records."""
        self._passages: list[Passage] = []
        self.processed: defaultdict[tuple[str, str], set[int]] = defaultdict(set)
        """The offsets that each group has dealt with in each topic."""

    def sends(self, transaction: SparseTransaction, names: list[str]) -> None:
        """Take records before their producer sends them."""
        self._undecided |= dict.fromkeys(names, transaction)

    def commits(self, transaction: SparseTransaction) -> None:
        """Take a transaction that is known to be committed."""
        for record in transaction.placed:
            self._undecided.pop(record.name, None)
            self.stored(record)

    def stored(self, record: PlacedRecord) -> None:
        """Take a record that is known to be committed."""
        topic, offset, key, name = record
        for other in (
            self._committed[topic].setdefault(offset, record),
            self._by_name.setdefault(name, record),
        ):
            if other != record:
                raise Violation("NP7", f"{record} contradicts {other}")
        self._latest[topic, key] = max(offset, self._latest.get((topic, key), 0))

    def seen(self, record: Record) -> None:
        """Check a record that any reader has got. One of a transaction makes all its others due."""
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
        """Return the committed records, perhaps of some offsets, that compaction may not remove and a reader lacks."""
        known = self._committed[topic]
        return [
            known[offset]
            for offset in (known if offsets is None else offsets)
            if offset in known
            and offset not in got
            and (topic == WHOLE or self._latest[topic, known[offset].key] == offset)
        ]

    def audit(self, topic: str) -> None:
        """Check every passage through a topic, which a reader has just read to its end."""
        hidden = {one[:2] for txn in self._undecided.values() if not txn.may_commit for one in txn.placed}
        known = self._committed[topic]
        for passage in (one for one in self._passages if one.topic == topic):
            offsets = range(passage.start, passage.end)
            for record in self.missed(topic, passage.got, offsets):
                if passage.key in (None, record.key):
                    raise Violation(
                        "NP7", f"{topic}: {passage.reader} has missed {record.name} at {record.offset}"
                    )
            for offset in sorted(passage.got):
                if (topic, offset) in hidden or (
                    offset in known and passage.key not in (None, known[offset].key)
                ):
                    raise Violation("NP7", f"{topic}: {passage.reader} has found a wrong record at {offset}")
            passed = [offset for offset in offsets if offset not in passage.got and passage.key is None]
            self._ledger.count(
                "native: aborted records passed", sum((topic, one) in hidden for one in passed)
            )
            self._ledger.count("native: compacted records passed", sum(one in known for one in passed))
