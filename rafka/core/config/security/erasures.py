"""A topic's erasures. An erasure orders that the records of one key be removed from every copy of the topic.

It covers the batches below a leader epoch. The controller raises the leader epoch of all partitions together with
an erasure. So all replicas agree on the batches that it covers, whatever elections have happened, and later records
of the key stay.

The list of erasures only grows. Its entries are the ConfigRecords `rafka.erasure.1`, `rafka.erasure.2`, … of the
topic:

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
    """The order to remove one key's records from a topic. It holds a salted hash instead of the key."""

    epoch: int
    """Batches of lower leader epochs are covered."""
    partitions: int
    """How many partitions the topic had. Partitions that were added later are not covered."""
    salt: bytes
    """The id of the topic in which the key was first erased."""
    key_hash: bytes
    time_ms: int

    @property
    def text(self) -> str:
        """The value of its ConfigRecord."""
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
    """All erasures of one topic, in order. The metadata image adds to the list, and the topic's logs share it."""

    __slots__ = ("_by_hash", "_epochs", "entries", "stored")

    def __init__(self) -> None:
        self.entries: list[Erasure] = []
        self.stored: dict[int, int] = {}
        """For each partition, how many of the erasures are complete in the object store."""
        self._by_hash: dict[bytes, dict[bytes, list[Erasure]]] = {}
        """By salt, and then by the hash of the key."""
        self._epochs: dict[int, int] = {}
        """The highest epoch for each number of partitions."""

    def add(self, number: str, text: str | None) -> None:
        """Apply a ConfigRecord, unless it is malformed or out of order.

        `number` is the part of its name after `rafka.erasure.`.
        """
        if stored := re.fullmatch(rf"{STORED}([0-9]{{1,10}})=([0-9]{{1,10}})", f"{number}={text}"):
            self.stored[int(stored[1])] = int(stored[2])
        erasure = erasure_in(text or "")
        if erasure is not None and number == str(len(self.entries) + 1):
            self.entries.append(erasure)
            self._by_hash.setdefault(erasure.salt, {}).setdefault(erasure.key_hash, []).append(erasure)
            self._epochs[erasure.partitions] = max(erasure.epoch, self._epochs.get(erasure.partitions, 0))

    def has(self, erasure: Erasure) -> bool:
        """Return whether the list already covers everything that an erasure does."""
        same_key = self._by_hash.get(erasure.salt, {}).get(erasure.key_hash, ())
        return any(
            other.epoch >= erasure.epoch and other.partitions >= erasure.partitions for other in same_key
        )

    def epoch_of(self, index: int) -> int:
        """Return the leader epoch from which no erasure covers the batches of partition `index`; -1 if none
        concerns it.
        """
        return max([epoch for count, epoch in self._epochs.items() if index < count], default=-1)

    def is_stored(self, index: int) -> bool:
        """Return whether a partition's objects in the store have no erased record."""
        return self.stored.get(index, 0) >= len(self.entries) or self.epoch_of(index) < 0

    def mark(self, count: int) -> int:
        """Return a checksum that identifies the first `count` erasures; -1 if `count` is 0 or the list is shorter."""
        return crc32(self.entries[count - 1].text.encode()) if 0 < count <= len(self.entries) else -1

    def covering(self, key: bytes, index: int, leader_epoch: int) -> list[Erasure]:
        """Return the erasures that cover the records of a key in a batch of a partition."""
        same_key = (
            erasure
            for salt, by_hash in self._by_hash.items()
            for erasure in by_hash.get(key_hash(key, salt), ())
        )
        return [
            erasure for erasure in same_key if leader_epoch < erasure.epoch and index < erasure.partitions
        ]

    def erased(self, keys: Collection[bytes], index: int, leader_epoch: int) -> set[bytes]:
        """Return those of some keys whose records are erased in a batch of a partition."""
        return {
            key
            for salt, by_hash in self._by_hash.items()
            for key in keys
            if (same_key := by_hash.get(blake2b(key, digest_size=HASH_BYTES, salt=salt).digest()))
            and any(leader_epoch < erasure.epoch and index < erasure.partitions for erasure in same_key)
        }
