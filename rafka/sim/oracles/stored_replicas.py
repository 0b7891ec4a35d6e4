"""Checks the replicas on the disks of a cluster that has come to rest.

    IS6   the replicas of a partition have the same records
    LV10  a node does not keep a *stray*: a replica that was moved away or deleted

The ledger knows what clients sent and what was acknowledged. An allowance is a named exception to an invariant:
`ledger.excuse` counts its use, and `ledger.allows(allowance, when=...)` does so if the condition holds, and returns the
condition. A partition's key is `topic-index`, which also names its directory. A host's `number` is its node id.
"""

from collections.abc import Callable, Iterator, Sequence

from rafka.client.consumer.completed_fetch import records_from
from rafka.core.log.directory import IDENTITY
from rafka.net.compression import Compression
from rafka.sim.oracles.allowances import CORRUPT_REPLICA, CORRUPT_STRAY, UNREADABLE_PARTITION
from rafka.sim.oracles.cluster_ledger import ClusterLedger, has_damaged
from rafka.sim.oracles.journals import JournalReader
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.oracles.views import PartitionView
from rafka.sim.world.broker import METADATA
from rafka.sim.world.cluster import node_of
from rafka.sim.world.disk import SimDisk
from rafka.sim.world.host import Host


class StoredReplicas:
    """The reader and checker of the replicas' files.

    Each of the `segment_decoders` undoes what a feature, such as encryption, has done to a segment's bytes.
    """

    def __init__(
        self, ledger: ClusterLedger, codecs: Compression, segment_decoders: Sequence[Callable[[bytes], bytes]]
    ) -> None:
        self._ledger = ledger
        self._codecs = codecs
        self._segment_decoders = segment_decoders

    def compare(self, state: PartitionView) -> None:
        """Compare the undamaged replicas of a partition with each other and with the ledger. Raises: Violation."""
        ledger = self._ledger
        history = ledger.replication.partition(state.key)
        if history.allowance is not None:  # the faults were allowed to take records of this partition
            ledger.excuse(history.allowance)
            return
        # Each replica deletes old records at its own pace, so the comparison begins at the highest log start.
        start = max(
            replica.view.log_start
            for replica in history.replicas.values()
            if replica.view and replica.node_id in state.replicas
        )
        hosts = [ledger.hosts[node_id - 1] for node_id in state.replicas]
        undamaged = [host for host in hosts if not has_damaged(host, state.key)]
        if not undamaged:
            ledger.excuse(CORRUPT_REPLICA)
            return
        values = self._agreed_values(state, undamaged, start)
        if not ledger.allows(CORRUPT_REPLICA, when=len(undamaged) < len(hosts)):
            ledger.ended(state.key, start, start + len(values), values)

    def _agreed_values(self, state: PartitionView, hosts: list[Host], start: int) -> dict[int, str]:
        """Return the first host's records, after checking that the other hosts have the same."""
        ledger = self._ledger
        first, *others = hosts
        values = self.values(first.disk, state.key, start)
        # If the leader's log is corrupt, the followers stay where they were.
        ends_may_differ = ledger.allows(
            UNREADABLE_PARTITION, when=ledger.has_corrupt_leader(state)
        ) or ledger.may_be_unreadable(state.key)
        for host in others:
            other_values = self.values(host.disk, state.key, start)
            offsets = other_values.keys() & values if ends_may_differ else other_values.keys() | values
            if any(other_values.get(offset) != values.get(offset) for offset in offsets):
                raise Violation("IS6", f"{state.key}: the logs of {host.name} and {first.name} differ")
        return values

    def values(self, disk: SimDisk, key: str, start: int) -> dict[int, str]:
        """Return the values of a replica's records by offset, from `start` on and without their padding."""
        values = {}
        # The newest batches may be only in the journal, the write-ahead log of all partitions.
        files = JournalReader(disk, durable=False)
        for name in sorted(disk.names_in(key)):
            if not name.endswith(".log"):
                continue
            segment = bytes(files.content(name) or b"")
            for decode in self._segment_decoders:
                segment = decode(segment)
            for record in records_from(memoryview(segment), 0, self._codecs)[0]:
                if record.offset >= start:
                    # A value is its unique name, a zero byte and padding.
                    values[record.offset] = (record.value or b"").partition(b"\0")[0].decode()
        return values


def strays(hosts: Sequence[Host], ledger: Ledger) -> Iterator[str]:
    """Describe each replica that a running host stores although its metadata does not assign the replica to it."""
    for host in hosts:
        node = node_of(host)
        assert node is not None
        paths = (name.partition("/") for name, inode in host.disk.files.items() if inode)
        # Only directories with a topic id, which is in the file IDENTITY, are checked: the broker must keep the others.
        directories = {directory for directory, _, name in paths if name == IDENTITY}
        for directory in sorted(directories - {METADATA}):
            topic_name, _, index = directory.rpartition("-")
            if not index.isdecimal():
                continue
            topic = node.image.topic(topic_name)
            is_assigned = topic is not None and host.number in topic.partitions[int(index)].replicas
            if not is_assigned and not ledger.allows(CORRUPT_STRAY, when=has_damaged(host, directory)):
                yield f"{host.name} keeps the stray replica {directory}"
