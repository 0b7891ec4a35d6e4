"""A topic's erasures. Each says that the records of one key, in batches below a leader epoch, are to go everywhere.

The controller raises the leader epoch of all partitions together with an erasure. So all replicas agree on the batches
that it covers, whatever elections have happened, and later records of the key stay.

The list only grows. Its entries are the ConfigRecords `rafka.erasure.1`, `rafka.erasure.2`, … of the topic:

    <epoch>,<partitions>,<salt in hex>,<hash of the key in hex>,<time in ms>

`rafka.erasure.stored.<partition>` says for how many of them a partition's objects in the store are rewritten.
"""

import re
from collections.abc import Collection
from hashlib import blake2b
from typing import Final, NamedTuple
from zlib import crc32

HASH_BYTES: Final = 16
STORED: Final = "stored."
_TEXT: Final = re.compile(r"([0-9]{1,10}),([0-9]{1,10}),([0-9a-f]{32}),([0-9a-f]{32}),([0-9]{1,18})")


class Erasure(NamedTuple):
    """partitions: how many the topic had. salt: the id of the topic in which the key was first erased."""

    epoch: int
    partitions: int
    salt: bytes
    key_hash: bytes
    time_ms: int

    @property
    def text(self) -> str:
        """Its encoding."""
        return f"{self.epoch},{self.partitions},{self.salt.hex()},{self.key_hash.hex()},{self.time_ms}"


def erasure_in(text: str) -> Erasure | None:
    """Parse an erasure; None if the text is malformed."""
    parts = _TEXT.fullmatch(text)
    if parts is None:
        return None
    return Erasure(
        int(parts[1]), int(parts[2]), bytes.fromhex(parts[3]), bytes.fromhex(parts[4]), int(parts[5])
    )


def key_hash(key: bytes, salt: bytes) -> bytes:
    """Return what the metadata keeps in place of a key."""
    return blake2b(key, digest_size=HASH_BYTES, salt=salt).digest()


class Erasures:
    """The list of one topic. The image adds to it, and the topic's logs share it."""

    __slots__ = ("_by_hash", "_epochs", "entries", "stored")

    def __init__(self) -> None:
        self.entries: list[Erasure] = []
        self.stored: dict[int, int] = {}
        """By partition: how many of them are complete in the object store."""
        self._by_hash: dict[bytes, dict[bytes, list[Erasure]]] = {}
        """By salt, and then by the hash of the key."""
        self._epochs: dict[int, int] = {}
        """The highest epoch for each number of partitions."""

    def add(self, number: str, text: str | None) -> None:
        """Take a record of the metadata. One that is malformed or out of order is ignored."""
        if stored := re.fullmatch(rf"{STORED}([0-9]{{1,10}})=([0-9]{{1,10}})", f"{number}={text}"):
            self.stored[int(stored[1])] = int(stored[2])
        found = erasure_in(text or "")
        if found is not None and number == str(len(self.entries) + 1):
            self.entries.append(found)
            self._by_hash.setdefault(found.salt, {}).setdefault(found.key_hash, []).append(found)
            self._epochs[found.partitions] = max(found.epoch, self._epochs.get(found.partitions, 0))

    def has(self, erasure: Erasure) -> bool:
        """Return whether the list covers all that an erasure does."""
        known = self._by_hash.get(erasure.salt, {}).get(erasure.key_hash, ())
        return any(one.epoch >= erasure.epoch and one.partitions >= erasure.partitions for one in known)

    def epoch_of(self, index: int) -> int:
        """Return the leader epoch from which no erasure covers a partition's batches; -1: none concerns it."""
        return max([epoch for count, epoch in self._epochs.items() if index < count], default=-1)

    def is_stored(self, index: int) -> bool:
        """Return whether a partition's objects in the store have no erased record."""
        return self.stored.get(index, 0) >= len(self.entries) or self.epoch_of(index) < 0

    def mark(self, count: int) -> int:
        """Return a number that tells the first `count` erasures from those of another history; -1: there are fewer."""
        return crc32(self.entries[count - 1].text.encode()) if 0 < count <= len(self.entries) else -1

    def covering(self, key: bytes, index: int, leader_epoch: int) -> list[Erasure]:
        """Return the erasures that cover the records of a key in a batch of a partition."""
        known = (
            one for salt, by_hash in self._by_hash.items() for one in by_hash.get(key_hash(key, salt), ())
        )
        return [one for one in known if leader_epoch < one.epoch and index < one.partitions]

    def erased(self, keys: Collection[bytes], index: int, leader_epoch: int) -> set[bytes]:
        """Return those of some keys whose records are erased in a batch of a partition."""
        return {
            key
            for salt, by_hash in self._by_hash.items()
            for key in keys
            if (known := by_hash.get(blake2b(key, digest_size=HASH_BYTES, salt=salt).digest()))
            and any(leader_epoch < one.epoch and index < one.partitions for one in known)
        }
