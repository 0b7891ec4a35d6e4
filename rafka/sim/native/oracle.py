"""Checks the invariants of the native protocol (Rafka's own line protocol), and of its client `rafka.native`.

    NP1  a command is completed at most once, has no data after that, and is never BAD
    NP2  an acknowledged append is in the log at its offsets and with its hash, and a refused one is not there
    NP3  of the conditional appends at one position at most one wins, and it is stored there
    NP4  a subscriber gets each committed record once and in order
    NP5  a group's stored position never passes a record that no member has processed
    NP6  a record that a share group has accepted does not come back
    NP7  a reader of a log with transactions and compaction gets what it must: see sparse/oracle.py
    NP8  no command is served without a valid session, and a valid password is never refused: see stranger.py

These clients share their topics with clients of Kafka's protocol. So they also report to the run's ledger, which
checks all reads against all writes, and keeps a "book" for each partition. A book has the values that were `sent`,
the offset `of` each value, the `acked` records, and `may_delete`, the offset below which records may be deleted.
"""

from collections import defaultdict

from rafka.client.offsets import TopicPartition
from rafka.native.machine.responses import ResponseParser
from rafka.native.values import Appended, Position, Record
from rafka.sim.oracles.ledger import Ledger, Violation


def name_in(record: Record) -> str:
    """Return the unique text at the start of a record's value."""
    return (record.value or b"").partition(b"\0")[0].decode()


def key_in(record: Record | Appended) -> str:
    """Return the ledger's name of a record's partition."""
    return str(TopicPartition(record.topic, record.partition))


class TagWatch:
    """Checks the responses on one connection (NP1). Each response carries the tag of its command."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._parser = ResponseParser()
        self._completed: set[str] = set()
        self._has_logged_in = False

    def received(self, data: memoryview) -> None:
        """Check the responses that these bytes complete."""
        for response in self._parser.feed(data):
            if response.name == "BAD":
                raise Violation("NP1", f"{response.tag} BAD {response.text}")
            if response.name == "OK" and response.text == "logged in":
                self._ledger.count("native: logins renewed" if self._has_logged_in else "native: logins")
                self._has_logged_in = True
            if response.tag in self._completed:
                raise Violation("NP1", f"{response.name} follows the completion of {response.tag}")
            if not response.is_data and response.tag not in ("*", "+"):
                self._completed.add(response.tag)
                self._ledger.count("NP1")


class NativeOracle:
    """What the native clients of a run have seen.

    `is_alone` means that there is only one broker, so no deposed leader can still deliver records.
    """

    def __init__(self, ledger: Ledger, *, is_alone: bool) -> None:
        self.ledger = ledger
        self.processed: defaultdict[str, set[int]] = defaultdict(set)
        """The offsets that the consumer group has processed, by partition."""
        self.answered: defaultdict[str, set[int]] = defaultdict(set)
        """The offsets that the share group has tried to accept, by partition."""
        self._is_alone = is_alone
        self._hashes: dict[tuple[str, int], str] = {}
        self._race: dict[int, str] = {}
        """The conditional record that has won each offset."""
        self._losers: set[str] = set()
        self._accepted: dict[tuple[str, int], int] = {}
        """The delivery count with which each record was accepted, by partition and offset."""

    def acknowledged(self, stored: Appended, values: list[str], producer: str) -> None:
        """Check the result of an append."""
        self.ledger.acknowledged(key_in(stored), values, stored.first, producer)
        self._has_hash(key_in(stored), stored.last, stored.hash)

    def refused(self, key: str, values: list[str]) -> None:
        """Record values that the client has reported as not stored, so that reading one is a violation."""
        book = self.ledger.book(key)
        if stored_value := next((value for value in values if value in book.of), None):
            raise Violation(
                "NP2", f"{key}: {stored_value} is reported as not stored, but is at {book.of[stored_value]}"
            )
        book.sent.difference_update(values)

    def seen(self, record: Record) -> None:
        """Check a record that any reader has got."""
        key = key_in(record)
        self.ledger.read(key, record.offset, [(record.offset, name_in(record))], -1)
        self._has_hash(key, record.offset, record.hash)

    def followed(self, record: Record, due: int) -> None:
        """Check a record of a subscriber, which has had all offsets below `due`."""
        self.ledger.count("NP4")
        if not due <= record.offset <= max(due, self.ledger.book(key_in(record)).may_delete):
            raise Violation("NP4", f"{key_in(record)}: a subscriber gets {record.offset} where {due} is due")
        self.seen(record)

    def _has_hash(self, key: str, offset: int, stated: str) -> None:
        self.ledger.count("NP2")
        if self._hashes.setdefault((key, offset), stated) != stated:
            raise Violation("NP2", f"{key}: offset {offset} has had two hashes")

    # ---- races ---------------------------------------------------------------------------------------

    def won(self, value: str, offset: int) -> None:
        """Check a conditional record that is acknowledged or read at an offset. Its value ends with its condition."""
        self.ledger.count("NP3")
        if int(value.rpartition("@")[2]) != offset:
            raise Violation("NP3", f"{value} is stored at offset {offset}")
        if self._race.setdefault(offset, value) != value:
            raise Violation("NP3", f"{value} and {self._race[offset]} have both won")
        if value in self._losers:
            raise Violation("NP3", f"{value} is stored, though its append has lost")

    def lost(self, value: str) -> None:
        """Check a conditional append that is reported as not stored."""
        self.ledger.count("races lost")
        self._losers.add(value)
        if self._race.get(int(value.rpartition("@")[2])) == value:
            raise Violation("NP3", f"{value} is stored, though its append has lost")

    # ---- groups --------------------------------------------------------------------------------------

    def stored(self, key: str, position: Position) -> None:
        """Check a position that the consumer group has."""
        self.ledger.count("NP5")
        skipped = set(range(self.ledger.book(key).may_delete, position.offset)) - self.processed[key]
        if skipped:
            raise Violation(
                "NP5", f"{key}: the group is at {position.offset}, but nobody has had {min(skipped)}"
            )
        if position.hash not in (None, self._hashes.get((key, position.offset - 1))):
            raise Violation("NP5", f"{key}: the group's position {position} has another record's hash")

    def delivered(self, record: Record, *, is_calm: bool) -> None:
        """Check a record that the share group has delivered.

        `is_calm` means that its member was started after all faults and all other members.
        """
        self.seen(record)
        accepted = self._accepted.get((key_in(record), record.offset))
        if accepted is not None and (is_calm or self._is_alone) and record.deliveries > accepted:
            raise Violation("NP6", f"{key_in(record)}: {record.offset} comes back after it was accepted")

    def accepted(self, record: Record) -> None:
        """Check a confirmed acceptance."""
        self.ledger.count("NP6")
        if (key_in(record), record.offset) in self._accepted:
            raise Violation("NP6", f"{key_in(record)}: {record.offset} is accepted twice")
        self._accepted[key_in(record), record.offset] = record.deliveries

    def lacks(self, done: defaultdict[str, set[int]], keys: list[str]) -> bool:
        """Return whether a group has yet to deal with an acknowledged record."""
        books = map(self.ledger.book, keys)
        return any(
            offset >= book.may_delete and offset not in done[book.key]
            for book in books
            for offset in book.acked
        )
