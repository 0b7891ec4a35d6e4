"""The table of all channels on which one node sends requests to another; see docs/internals/inter-node.md.

A channel is one kind of traffic, with its listener, APIs, timeout and retry backoff. Its lane is the name of the
connection that it uses: requests on different lanes never wait for each other (`net/peers.py`). Lane names appear
in client ids and in the log output, so they must not change. Only the `send` methods here call `Outbox.ask`.
"""

from typing import Final

from rafka.core.backoff import Backoff
from rafka.core.config.security.listeners import BROKER_PEER, CONTROLLER_PEER
from rafka.core.effects import ForeignLogin
from rafka.core.machine import Address, Asker, Outbox
from rafka.core.message import Message
from rafka.core.shape import value
from rafka.core.types import Token
from rafka.speedups import hot

CONTROLLER: Final = CONTROLLER_PEER
INTER_BROKER: Final = BROKER_PEER


@hot
@value
class Channel:
    """One kind of traffic between nodes."""

    lane: str
    listener: str
    """The kind of listener that receives the requests: CONTROLLER or INTER_BROKER."""
    apis: tuple[str, ...]
    timeout_ms: int = 0
    """The request timeout; 0 if a setting determines it."""
    backoff_ms: int = 0
    """The delay before the first retry; 0 if there is no retry, or if a setting determines the delay."""

    @hot
    def send(
        self, out: Outbox, sender: Asker, to: Address, request: Message, timeout_ms: int | None = None
    ) -> Token:
        """Send a request. `sender` gets the response or the failure, with the returned token."""
        assert type(request).__name__.removesuffix("Request") in self.apis, "the channel lists its APIs"
        assert timeout_ms is not None or self.timeout_ms, "the channel or the caller has a timeout"
        limit_ms = self.timeout_ms if timeout_ms is None else timeout_ms
        return out.ask(sender, to, self.lane, request, limit_ms, self.listener)

    @property
    def doubling_backoff_ms(self) -> Backoff[int]:
        """The delays for a sender that doubles `backoff_ms` after each failure, up to 64 times that value."""
        return Backoff(self.backoff_ms, 64 * self.backoff_ms)

    def numbered(self, number: int) -> "Channel":
        """Return one of several parallel instances of this channel, with a connection of its own."""
        return Channel(f"{self.lane}-{number}", self.listener, self.apis, self.timeout_ms, self.backoff_ms)


@value
class ForeignChannel:
    """A connection to the brokers of another cluster, as one of their clients."""

    lane: str
    login: ForeignLogin

    def send(self, out: Outbox, sender: Asker, to: Address, request: Message, timeout_ms: int) -> Token:
        """Send a request, like `Channel.send`."""
        return out.ask(sender, to, self.lane, request, timeout_ms, "", self.login)


# Within the metadata quorum. Fetches wait at the leader, and must not delay an election.
RAFT: Final = Channel("raft", CONTROLLER, ("Vote", "BeginQuorumEpoch", "EndQuorumEpoch", "UpdateRaftVoter"))
RAFT_FETCH: Final = Channel("raft-fetch", CONTROLLER, ("Fetch", "FetchSnapshot"))
VOTER_PROBE: Final = Channel("voter-probe", CONTROLLER, ("BeginQuorumEpoch",))

# To the active controller. Heartbeats share their lane only with registrations.
HEARTBEAT: Final = Channel("lifecycle", CONTROLLER, ("BrokerRegistration", "BrokerHeartbeat"), backoff_ms=100)
CONTROLLER_REGISTRATION: Final = Channel(
    "lifecycle", CONTROLLER, ("ControllerRegistration",), timeout_ms=5_000, backoff_ms=500
)
ALTER_PARTITION: Final = Channel(
    "alter-partition", CONTROLLER, ("AlterPartition",), timeout_ms=30_000, backoff_ms=500
)
DIRECTORY_ASSIGNMENTS: Final = Channel(
    "placing", CONTROLLER, ("AssignReplicasToDirs",), timeout_ms=30_000, backoff_ms=500
)
OFFLINE_REPLICAS: Final = Channel(
    "directories", CONTROLLER, ("AssignReplicasToDirs",), timeout_ms=5_000, backoff_ms=100
)
ENVELOPES: Final = Channel("forwarding", CONTROLLER, ("Envelope",), timeout_ms=30_000, backoff_ms=50)
BROKER_REQUESTS: Final = Channel(
    "controller",
    CONTROLLER,
    ("CreateTopics", "AllocateProducerIds", "IncrementalAlterConfigs", "UpdateMirror", "EraseRecords"),
    timeout_ms=30_000,
)
BARRIER: Final = Channel("barrier", CONTROLLER, ("ApiVersions",), timeout_ms=1_000)
"""Asks how far the controller's metadata goes, so that this broker can wait until it has as much."""

# To a node whose registration is from before the previous release, to see whether it still runs that release.
CONTROLLER_RELEASE: Final = Channel("controller-release", CONTROLLER, ("ApiVersions",), timeout_ms=5_000)
BROKER_RELEASE: Final = Channel("broker-release", INTER_BROKER, ("ApiVersions",), timeout_ms=5_000)

# To a broker.
REPLICA_FETCH: Final = Channel("replica", INTER_BROKER, ("Fetch", "ListOffsets"))
LIVENESS_PROBE: Final = Channel("knocking", INTER_BROKER, ("ApiVersions",))
"""From the active controller, which fences a broker that does not answer."""
SASL_PROBE: Final = Channel("sasl-probe", INTER_BROKER, ("ApiVersions",))
"""Probes a SASL listener without a login, which a controller may lack: each probe has its own connection."""
ISOLATION_PROBE: Final = Channel("isolation", INTER_BROKER, ("ApiVersions",), timeout_ms=1_000)
"""From a broker that may be cut off from the network, to the other brokers."""
TRANSACTION_PARTITIONS: Final = Channel(
    "txn-partitions", INTER_BROKER, ("AddPartitionsToTxn",), timeout_ms=10_000
)
TRANSACTION_MARKERS: Final = Channel("txn-markers", INTER_BROKER, ("WriteTxnMarkers",), timeout_ms=30_000)
SHARE_STATE: Final = Channel(
    "share-state",
    INTER_BROKER,
    (
        "InitializeShareGroupState",
        "ReadShareGroupState",
        "WriteShareGroupState",
        "DeleteShareGroupState",
        "ReadShareGroupStateSummary",
        "ListOffsets",
    ),
    timeout_ms=10_000,
)
SCHEMA_IDS: Final = Channel("schema-ids", INTER_BROKER, ("Fetch",), timeout_ms=10_000)
DEAD_LETTERS: Final = Channel("dead-letters", INTER_BROKER, ("Produce",), timeout_ms=10_000, backoff_ms=20)
AUDIT: Final = Channel("audit", INTER_BROKER, ("Produce",), timeout_ms=5_000, backoff_ms=20)
TENANT_USAGE: Final = Channel("tenant-usage", INTER_BROKER, ("DescribeConfigs",), timeout_ms=5_000)
HASH_TREES: Final = Channel("hash-trees", INTER_BROKER, ("DescribeProducers",), timeout_ms=10_000)
"""Compares and copies the hash trees behind receipts, the signed proofs that a record is at an offset."""
LAG: Final = Channel("lag", INTER_BROKER, ("DescribeLag",), timeout_ms=10_000)
MIRRORED_OFFSETS: Final = Channel(
    "mirrored-offsets",
    INTER_BROKER,
    (
        "ListOffsets",
        "ListGroups",
        "OffsetFetch",
        "OffsetCommit",
        "DescribeMirrors",
        "DescribeShareGroupOffsets",
        "AlterShareGroupOffsets",
        "OffsetDelete",
        "DeleteShareGroupOffsets",
        "DeleteGroups",
    ),
    timeout_ms=10_000,
)
EXTENTS: Final = Channel("extents", INTER_BROKER, ("UpdateExtents",), timeout_ms=10_000, backoff_ms=10)
"""Reads and changes a tiered partition's list of objects, which are called extents."""
KEY_USAGE: Final = Channel("key-usage", INTER_BROKER, ("DescribeStorage",), timeout_ms=10_000)
# To cut a partition is to fix its end in a backup's restore point, or for a mirror (`backup/steps.py`).
CUT_OFFSETS: Final = Channel(
    "cut-offsets", INTER_BROKER, ("ListGroups", "OffsetFetch", "DescribeShareGroupOffsets"), timeout_ms=10_000
)
BACKUP_CUTS: Final = Channel("backup-cuts", INTER_BROKER, ("BackUpLogs",), timeout_ms=10_000)
BACKUP_COPIES: Final = Channel("backup-copies", INTER_BROKER, ("BackUpLogs",), timeout_ms=120_000)
BACKUP_SEGMENTS: Final = Channel("backup-segments", INTER_BROKER, ("BackUpLogs",), timeout_ms=10_000)
BUSY_CHANNELS: Final = (REPLICA_FETCH, RAFT_FETCH, TRANSACTION_PARTITIONS, TRANSACTION_MARKERS, SHARE_STATE)
"""The channels that may move to UCX, because they are on clients' critical path.

The other channels would not gain enough to justify the memory of a UCX connection.
"""
