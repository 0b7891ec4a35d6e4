"""The compact form in which a broker of a large cluster keeps the partitions that it does not host.

Every node has every partition in its metadata image. In a small cluster, many partitions have the same replicas and
share their tuples. Among hundreds of brokers they do not, and a `PartitionImage` with its tuples takes about 300 bytes,
which the garbage collector must also visit. A packed partition of three replicas takes 136.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from struct import Struct
from typing import overload

from rafka.core.metadata.partition_image import RECOVERED, PartitionImage

_COUNT_MAX = 255
"""The most replicas of a packed partition. Its first two bytes count the replicas and the members of the ISR."""
_UUID_BYTES = 16


class PackedPartitions(Sequence[PartitionImage]):
    """The partitions of a topic by index, as the broker `node_id` keeps them. It is used like a list.

    A partition is stored as bytes, and unpacked at each access, if it has no replica on this broker and nothing
    unusual, such as a missing leader or a running reassignment.
    """

    __slots__ = ("_entries", "node_id")

    def __init__(self, node_id: int) -> None:
        self.node_id = node_id
        self._entries: list[PartitionImage | bytes] = []

    def __len__(self) -> int:
        return len(self._entries)

    @overload
    def __getitem__(self, index: int) -> PartitionImage: ...
    @overload
    def __getitem__(self, index: slice) -> list[PartitionImage]: ...
    def __getitem__(self, index: int | slice) -> PartitionImage | list[PartitionImage]:
        if isinstance(index, slice):
            return [_unpacked(entry) for entry in self._entries[index]]
        return _unpacked(self._entries[index])

    def __iter__(self) -> Iterator[PartitionImage]:
        return map(_unpacked, self._entries)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, list | PackedPartitions) and list(self) == list(other)

    __hash__ = None  # type: ignore[assignment]  # mutable, like a list

    def __repr__(self) -> str:
        return repr(list(self))

    def __setitem__(self, index: int, partition: PartitionImage) -> None:
        self._entries[index] = self._entry(partition)

    def append(self, partition: PartitionImage) -> None:
        """Add the next partition."""
        self._entries.append(self._entry(partition))

    def copy(self) -> "PackedPartitions":
        """Return a copy that later changes do not affect."""
        duplicate = PackedPartitions(self.node_id)
        duplicate._entries = self._entries.copy()
        return duplicate

    def hosts(self, index: int) -> bool:
        """Whether this broker has a replica of a partition. Nothing is unpacked."""
        entry = self._entries[index]
        return not isinstance(entry, bytes) and self.node_id in entry.replicas

    def never_packed(self) -> list[PartitionImage]:
        """Return the partitions that have a replica on this broker or are unusual. Nothing is unpacked."""
        return [entry for entry in self._entries if not isinstance(entry, bytes)]

    def _entry(self, partition: PartitionImage) -> PartitionImage | bytes:
        replicas, isr = partition.replicas, partition.isr
        is_unusual = (
            partition.leader < 0
            or partition.removing_replicas
            or partition.adding_replicas
            or partition.elr
            or partition.last_known_elr
            or partition.leader_recovery_state != RECOVERED
            or not len(isr) <= len(replicas) == len(partition.directories) <= _COUNT_MAX
        )
        if is_unusual or self.node_id in replicas:
            return partition
        return _layout(len(replicas), len(isr)).pack(
            len(replicas),
            len(isr),
            partition.index,
            partition.leader,
            partition.leader_epoch,
            partition.partition_epoch,
            *replicas,
            *isr,
            *partition.directories,
        )


@cache
def _layout(replica_count: int, isr_count: int) -> Struct:
    """Return the layout of a packed partition: two counts, four numbers, the replicas, the ISR and the directories."""
    return Struct(f"<BB4i{replica_count}i{isr_count}i" + f"{_UUID_BYTES}s" * replica_count)


def _unpacked(entry: PartitionImage | bytes) -> PartitionImage:
    if not isinstance(entry, bytes):
        return entry
    fields = _layout(entry[0], entry[1]).unpack(entry)
    replica_count, isr_count, index, leader, leader_epoch, partition_epoch = fields[:6]
    isr_start = 6 + replica_count
    isr_end = isr_start + isr_count
    replicas, isr, directories = fields[6:isr_start], fields[isr_start:isr_end], fields[isr_end:]
    return PartitionImage(index, replicas, isr, (), (), leader, leader_epoch, partition_epoch, directories)
