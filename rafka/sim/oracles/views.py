"""The input of the oracles: the committed metadata of partitions, and each node's view of its replicas.

A probe builds views from a real node, and tests build them directly. They hold observable facts that an oracle need
not take on trust: log ends come from the log itself, and batches from its files.
"""

from collections.abc import Collection

from rafka.core.shape import field, mutable, value

LEADER, FOLLOWER, SOLE = "leader", "follower", "sole"
NO_LEADER = -1


@value
class BatchView:
    """One batch of a log. end: the offset after its last record; crc: distinguishes batches at one offset."""

    base: int
    end: int
    epoch: int
    crc: int


@value
class PartitionView:
    """A partition in the committed metadata. Epochs count from 0; leader: -1 for none."""

    key: str
    leader: int
    leader_epoch: int
    partition_epoch: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    elr: tuple[int, ...] = ()
    min_isr: int = 1
    is_unclean: bool = False
    """Whether its leader was elected without having been in sync."""
    is_moving: bool = False
    """Whether replicas are being added or removed."""
    adding: tuple[int, ...] = ()
    """The replicas that a reassignment is still adding."""
    allows_unclean: bool = False
    """Whether an out-of-sync replica can be elected as a last resort, which can lose records."""
    min_racks: int = 1
    racks: tuple[tuple[int, str], ...] = ()
    """The rack of each broker that has one, if `min_racks` is above 1."""

    def is_enough(self, nodes: Collection[int]) -> bool:
        """Return whether these replicas alone may commit a record."""
        spanned = {rack for node, rack in self.racks if node in nodes}
        return len(nodes) >= self.min_isr and (self.min_racks <= 1 or len(spanned) >= self.min_racks)


@value
class ReplicaView:
    """A node's view of its replica. durable_end: the end that survives a crash; isr: the replicas that a leader counts.

    partition_epoch: the epoch of a leader's newest metadata; epochs: the start offset of each leader epoch.
    """

    key: str
    role: str
    leader_epoch: int
    log_start: int
    log_end: int
    durable_end: int
    high_watermark: int
    isr: frozenset[int] = frozenset()
    partition_epoch: int = -1
    epochs: tuple[tuple[int, int], ...] = ()
    batches: tuple[BatchView, ...] = ()
    """The newest batches, including all that were appended since the last view."""
    is_intact: bool = True
    """Whether the replica's files are free of corruption."""
    asked: frozenset[int] = frozenset()
    """The replicas that a pending AlterPartition request adds to the ISR."""
    proposed_isr: tuple[int, ...] = ()
    """The ISR in a pending AlterPartition request; empty without one."""
    is_cut_without_copy: bool = False
    """Whether a follower has truncated its log since the last view, and kept no copy."""
    has_batches: bool = True
    """Whether the views of this log list its batches. Those of the offsets topic do not."""


@mutable
class TrackedReplica:
    """The oracle's state of a replica. view: None after a disk replacement."""

    node_id: int
    view: ReplicaView | None = None
    is_up: bool = False
    has_lost: bool = False
    """Whether a crash may have lost data. The replica is exempt from checks until its broker registers again."""
    is_doubtful: bool = False
    """Whether the replica may have lost data since it last joined the ISR."""
    is_hidden: bool = False
    """Whether nothing on its disk shows that loss: a sync lied, a file is corrupt, or the copy is of the same run."""
    has_failed: bool = False
    """Whether its disk has refused a write since it last joined the ISR."""
    has_new_disk: bool = False
    """Whether its directory id has changed since it last joined the ISR."""
    is_corrupt: bool = False
    added_in: int = -1
    """The partition epoch in which a reassignment last added it."""
    member_in: int = -1
    """The last partition epoch in which it was in sync."""
    spared_in: int = -1
    """The last partition epoch in which a leader could do without it."""
    known_end: int = 0
    """The end of the records in its log that it has ever known to be committed."""
    gone_end: int = 0
    """The end of the committed records that the replica had before a loss."""
    checked: int = 0
    """The offset below which batches were compared with the committed ones since the node started."""
    batches: dict[int, BatchView] = field(factory=dict)
    """The replica's batches, by base offset."""
    dropped: dict[int, BatchView] = field(factory=dict)
    """Those that it has cut off, or that a fault may have taken, by end offset."""

    @property
    def end(self) -> int:
        """The log end while the replica is up, and the surviving end while it is down."""
        if self.view is None:
            return 0
        return self.view.log_end if self.is_up else self.view.durable_end

    def has_reached(self, end: int, leader: "TrackedReplica") -> bool:
        """Return whether the replica has a leader's records below an offset, or had them.

        One that no election needs may lose its disk or discard a failed log after its leader has counted it.
        """
        return self.end >= end or (end in self.dropped and self.dropped[end] in leader.batches.values())
