"""The input of the oracles: the committed metadata of partitions, and each node's view of its replicas.

An oracle is a checker of the simulator's invariants. A probe (`node_probe.py`) builds views from a real node, and
tests build them directly. Views hold observable facts that an oracle need not take on trust: log ends come from the
log itself, and batches from its files.

A partition's key is "<topic>-<index>". A replica's role is LEADER, FOLLOWER, or SOLE if it takes no part in
replication, as on a single node.
"""

from collections.abc import Collection

from rafka.core.shape import field, mutable, value

LEADER, FOLLOWER, SOLE = "leader", "follower", "sole"
NO_LEADER = -1


@value
class BatchView:
    """One batch of a log, with its base offset and its leader epoch."""

    base: int
    end: int
    """The offset after its last record."""
    epoch: int
    crc: int
    """Distinguishes different batches at one offset."""


@value
class PartitionView:
    """A partition in the committed metadata. Its epochs count from 0."""

    key: str
    leader: int
    """The leader's node id, or NO_LEADER."""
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
    """A node's view of its replica after one turn of its event loop."""

    key: str
    role: str
    leader_epoch: int
    log_start: int
    log_end: int
    durable_end: int
    """The log end that survives a crash."""
    high_watermark: int
    isr: frozenset[int] = frozenset()
    """The replicas that a leader waits for before it commits; empty on a follower."""
    partition_epoch: int = -1
    """The partition epoch of a leader's newest metadata; -1 on a follower."""
    epochs: tuple[tuple[int, int], ...] = ()
    """Each leader epoch of the log, with its start offset."""
    batches: tuple[BatchView, ...] = ()
    """The newest batches, including all that were appended since the last view."""
    is_intact: bool = True
    """Whether the replica's files are free of corruption."""
    asked: frozenset[int] = frozenset()
    """The replicas that a pending AlterPartition request adds to the ISR."""
    proposed_isr: tuple[int, ...] = ()
    """The ISR in a pending AlterPartition request; empty without one."""
    is_cut_without_copy: bool = False
    """Whether a follower has truncated its log since the last view without saving the removed batches.

    A follower must save them in a file beside the log if it has known them to be committed (invariant IS14).
    """
    has_batches: bool = True
    """Whether the views of this log list its batches. Those of the offsets topic do not."""


@mutable
class TrackedReplica:
    """What the replication oracle remembers about one replica, across restarts of its node.

    The flags say what faults have done to the replica. A fault that may lose data sets `has_lost` and
    `is_doubtful`. The first lasts only until the controller can know of the restart, and the second until the
    replica has caught up. `is_hidden` qualifies that loss. `has_failed`, `has_new_disk` and `is_corrupt` describe
    the disk.

    `is_doubtful`, `is_hidden`, `has_failed` and `has_new_disk` are cleared together, when the replica joins the ISR
    again.
    """

    node_id: int
    view: ReplicaView | None = None
    """The replica's last view; None before the first one, and after a disk replacement."""
    is_up: bool = False
    has_lost: bool = False
    """Whether a crash may have lost data. The replica is exempt from checks until its broker registers again."""
    is_doubtful: bool = False
    """Whether the replica may have lost data since it last joined the ISR."""
    is_hidden: bool = False
    """Whether the node cannot tell from its disk that it has lost data.

    That is so if a sync had no effect, if a file is corrupt, or if the disk was replaced by an older copy that was
    taken since the broker's last start.
    """
    has_failed: bool = False
    """Whether its disk has refused a write since it last joined the ISR."""
    has_new_disk: bool = False
    """Whether its directory id has changed since it last joined the ISR."""
    is_corrupt: bool = False
    """Whether a fault has corrupted the replica's files."""
    added_in: int = -1
    """The partition epoch in which a reassignment last added it."""
    member_in: int = -1
    """The last partition epoch in which the replica was in the committed ISR."""
    spared_in: int = -1
    """The last partition epoch in which a leader had, or proposed, an ISR that could commit without this replica.

    While `member_in` is greater, nothing can have been committed without the replica (see `holders.py`).
    """
    known_end: int = 0
    """The end of the records in its log that it has ever known to be committed."""
    gone_end: int = 0
    """The end of the committed records that the replica had before a loss."""
    checked: int = 0
    """The offset below which batches were compared with the committed ones since the node started."""
    batches: dict[int, BatchView] = field(factory=dict)
    """The replica's batches, by base offset."""
    dropped: dict[int, BatchView] = field(factory=dict)
    """The batches that the replica has truncated, or that a fault may have taken, by end offset."""

    @property
    def end(self) -> int:
        """The log end while the replica is up, and the surviving end while it is down."""
        if self.view is None:
            return 0
        return self.view.log_end if self.is_up else self.view.durable_end

    def has_reached(self, end: int, leader: "TrackedReplica") -> bool:
        """Return whether the replica has a leader's records below an offset, or had them.

        A leader counts a follower's last fetch. By the time of the commit, a follower outside the ISR may have lost
        its disk or discarded a failed log, so the batches that it has dropped count too.
        """
        return self.end >= end or (end in self.dropped and self.dropped[end] in leader.batches.values())
