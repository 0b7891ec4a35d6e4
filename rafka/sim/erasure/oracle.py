"""Judges erasures by what readers get, and by the bytes on the disks and in the store.

ER1  Once every copy is reported done, no file or object has an erased value, then or later. A put that was
     in flight at the erasure may land afterwards; its object must go in the end.
ER2  No leader of the erasure's epoch or a later one gives a reader an erased record.
ER3  Every other acknowledged record stays at its offset, also a later one of the same key.
ER4  In the end every copy is done.
ER5  The other records still have their receipts.
"""

import re
from collections.abc import Iterator
from typing import Final, cast

from rafka.core.api.fetch_response import PartitionData
from rafka.core.record.builder import Record, records_of
from rafka.core.record.compression import Codecs
from rafka.core.replication.follower import whole_batches
from rafka.core.shape import field, mutable
from rafka.sim.oracles.allowances import LATE_OBJECT
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.world.world import World

KEPT, COMPACTED, UNCLEAN, TIERED = "er-kept", "er-compacted", "er-unclean", "er-tiered"
_VALUE: Final = re.compile(rb"<er [0-9]+>")


@mutable
class AskedErasure:
    """values: those that were acknowledged before it was asked for. count, epoch: once they are known."""

    topic: str
    key: bytes
    values: set[bytes]
    count: int = 0
    epoch: int | None = None
    is_done: bool = False


@mutable
class ErasureOracle:
    """kept: by topic and offset, the acknowledged records that no erasure may cover."""

    world: World
    ledger: Ledger
    codecs: Codecs
    asked: list[AskedErasure] = field(factory=list)
    kept: dict[str, dict[int, Record]] = field(factory=lambda: {KEPT: {}, TIERED: {}})
    _acknowledged: dict[tuple[str, bytes], set[bytes]] = field(factory=dict)
    _doubtful: set[bytes] = field(factory=set)
    """The values that an erasure may cover."""
    _sent: dict[tuple[str, bytes], list[bytes]] = field(factory=dict)
    _serial: int = 0
    _late: set[str] = field(factory=set)
    """The objects that have landed with a value whose erasure had been asked for."""

    def __attrs_post_init__(self) -> None:
        self.world.store.on_put = self._landed

    def _landed(self, name: str, content: bytes) -> None:
        if any(one.values.intersection(_VALUE.findall(content)) for one in self.asked):
            self.ledger.allows(LATE_OBJECT)
            self._late.add(name)

    def late_object(self) -> Violation | None:
        """Return what is wrong while such an object has an erased value."""
        gone, store = {value for one in self.asked if one.is_done for value in one.values}, self.world.store
        for name in sorted(self._late.intersection(store.objects)):
            if found := sorted(gone.intersection(_VALUE.findall(store.objects[name]))):
                return Violation("ER1", f"{name} has the erased {found[0]!r}")
        return None

    def record(self, topic: str, key: bytes | None, timestamp: int) -> Record:
        """Return a record with a new value, which is about to be sent."""
        self._serial += 1
        value = b"<er %d>" % self._serial
        if key is not None:
            self._sent.setdefault((topic, key), []).append(value)
        if any((one.topic, one.key) == (topic, key) and not one.is_done for one in self.asked):
            self._doubtful.add(value)
        return Record(key, value, (), timestamp)

    def acknowledged(self, topic: str, records: list[Record], base_offset: int) -> None:
        """Take a batch that was acknowledged."""
        for offset, one in enumerate(records, base_offset):
            if one.key is not None and one.value is not None:
                self._acknowledged.setdefault((topic, one.key), set()).add(one.value)
            if topic in self.kept and one.value not in self._doubtful:
                self.kept[topic][offset] = Record(one.key, one.value, (), one.timestamp, offset)

    def asking(self, topic: str, key: bytes) -> AskedErasure:
        """Take an erasure that is about to be asked for."""
        self._doubtful.update(self._sent.get((topic, key), ()))
        if topic in self.kept:
            self.kept[topic] = {at: one for at, one in self.kept[topic].items() if one.key != key}
        self.asked.append(AskedErasure(topic, key, set(self._acknowledged.get((topic, key), ()))))
        return self.asked[-1]

    def fetched(self, topic: str, offset: int, leader_epoch: int, data: PartitionData) -> int:
        """Check the response of a leader in a known epoch, and return the offset of the next fetch."""
        found, end = dict[int, Record](), offset
        for batch, header in whole_batches(memoryview(cast("bytes", data.records or b""))):
            end = max(end, header.last_offset + 1)
            found |= {
                one.offset: one for one in (() if header.is_control else records_of(batch, self.codecs))
            }
        values = {one.value for one in found.values()}
        for one in self.asked:
            if one.topic == topic and one.epoch is not None and one.epoch <= leader_epoch:
                self.ledger.count("ER2")
                if shown := sorted(one.values & values):
                    raise Violation("ER2", f"{topic}: epoch {leader_epoch} gives the erased {shown[0]!r}")
        known = self.kept.get(topic, {})
        for at in (one for one in range(offset, end) if one in known):
            self.ledger.count("ER3")
            if found.get(at) != known[at]:
                raise Violation("ER3", f"{topic}: offset {at} has {found.get(at)}, not {known[at]}")
        return end

    def search(self) -> None:
        """Look for the values of the erasures that are done."""
        gone = {value for one in self.asked if one.is_done for value in one.values}
        for place, content in self._contents() if gone else ():
            self.ledger.count("ER1")
            if found := sorted(gone.intersection(_VALUE.findall(content))):
                raise Violation("ER1", f"{place} has the erased {found[0]!r}")

    def _contents(self) -> Iterator[tuple[str, bytes]]:
        for host in self.world.hosts:
            for name, inode in host.disk.files.items():
                if inode is not None and not name.startswith("__"):
                    yield f"{name} on {host.name}", bytes(inode.data + inode.synced)
        yield from (one for one in self.world.store.objects.items() if one[0] not in self._late)
