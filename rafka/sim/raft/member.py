"""One node of the Raft simulation: its replica, disk, clock and state machine.

The state machine is a running hash of all applied batches, called the chain. Equal chains mean equal logs.
"""

from struct import Struct

from rafka.core.raft.batch import DATA, LEADER_CHANGE, VOTERS, RaftBatch
from rafka.core.raft.raft import Raft
from rafka.core.raft.roles import NEVER
from rafka.core.raft.voters import ReplicaKey
from rafka.sim.raft.disk import RaftDisk

MASK = (1 << 64) - 1
_state = Struct(">QQ")


def step(chain: int, batch: RaftBatch) -> int:
    """Return the chain after one more batch."""
    kind, content = batch.kind, batch.content
    number = 0
    if kind == DATA:
        number = content
    elif kind == LEADER_CHANGE:
        number = content.leader_id
    elif kind == VOTERS:
        number = sum(
            (key.id * 251 + key.directory_id[0]) << 3 * index for index, key in enumerate(content.keys)
        )
    # Mix the batch into a 64-bit hash. It need not be cryptographic: it only has to tell different logs apart.
    mixed = chain * 1_000_003 ^ batch.end_offset << 34 ^ batch.epoch << 14 ^ kind << 10 ^ number
    return (mixed ^ mixed >> 29) & MASK


def encode(end_offset: int, chain: int, size: int) -> bytes:
    """Make a snapshot's bytes."""
    return _state.pack(end_offset, chain).ljust(size, b".")


def decode(data: bytes) -> tuple[int, int]:
    """Read a snapshot's bytes: end offset and chain."""
    end_offset, chain = _state.unpack_from(data)
    return end_offset, chain


class RaftHost:
    """A simulated node. Its own clock shows `now * rate + offset_ns`, where `now` is the simulation's time."""

    __slots__ = (
        "applied_chain",
        "applied_offset",
        "chains",
        "directories",
        "disk",
        "epoch",
        "high_watermark",
        "id",
        "key",
        "led_since",
        "life",
        "offset_ns",
        "paused_until",
        "promised",
        "raft",
        "rate",
        "role",
        "snapshot_offset",
        "timer_at",
    )

    def __init__(self, member_id: int, disk: RaftDisk, rate: float) -> None:
        self.id = member_id
        self.disk = disk
        self.rate = rate
        self.offset_ns = 0
        self.raft: Raft | None = None
        """The running replica, or None while the node is down."""
        self.directories = 0
        """The number of replaced disks."""
        self.key = self._key()
        self.life = 0
        """The number of times that the node has started."""
        self.led_since = 0
        """The local time at which the node became leader or last changed the voters."""
        self.timer_at = NEVER
        self.paused_until = 0
        self.applied_offset = 0
        self.applied_chain = 0
        self.snapshot_offset = 0
        self.chains: dict[int, int] = {0: 0}
        """The chain of its log at each end of a batch."""
        self.role = "(start)"
        self.epoch = 0
        self.high_watermark = 0
        self.promised = 0
        """The highest epoch in any message sent with this disk."""

    def _key(self) -> ReplicaKey:
        return ReplicaKey(self.id, bytes([self.directories + 1, self.id]) * 8)

    def replace_disk(self, disk: RaftDisk) -> None:
        """Replace the disk, and with it the directory id."""
        self.directories += 1
        self.key = self._key()
        self.disk = disk
        self.promised = 0

    def local(self, now: int) -> int:
        """Convert virtual time to the node's clock."""
        return int(now * self.rate) + self.offset_ns

    def when(self, local: int) -> int:
        """Convert a time of the node's clock to virtual time, rounding up."""
        return int((local - self.offset_ns) / self.rate) + 1
