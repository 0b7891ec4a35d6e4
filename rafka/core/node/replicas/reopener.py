"""Reopens the logs of a single broker that an I/O error has taken offline, or that a start had no space to recover.

In a cluster, such a replica leaves the ISR, is reopened, and may then lead in a new epoch (`offline_replicas.py`). A
single broker takes the same steps by itself:

1. It writes and syncs a small file, until that succeeds. An offline log still serves reads, which a failed recovery
   would end, and an error in step 2 would take the metadata log offline as well.
2. It raises the partition's leader epoch, because the log may come back without records that consumers have seen.
3. As the new epoch is applied, the replica manager closes the log and recovers it as a start does. It then removes the
   batches whose appends were answered with an error.

If the recovery fails, the steps are repeated. A log that was found corrupt in the first place is left alone.
"""

from typing import Final

from rafka.core.backoff import Backoff
from rafka.core.effects import Sync, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.log.directory import ensure
from rafka.core.machine import Outbox
from rafka.core.message import Message
from rafka.core.node.replicas.manager import RENEW_NS, ReplicaManager
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.replication.partition import Partition
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.types import NO_ANSWER, File, MonoNs, Now, Uuid

PROBE_FILE: Final = File(".disk-probe")
PAUSES_NS: Final = Backoff(RENEW_NS, 30 * RENEW_NS)
"""The pause before an attempt. It grows while logs keep failing, since each attempt adds to the metadata log."""


@mutable(repr=False)
class LogReopener:
    """Brings the offline logs of a single broker back once its disk works."""

    out: Outbox
    control: ControllerRuntime
    replicas: ReplicaManager
    _failed: dict[tuple[Uuid, int], None] = field(factory=dict)
    """The topic id and the index of each partition that is not back yet. Reopening replaces its `Partition`."""
    _is_busy: bool = False
    """Whether a probe is scheduled or running."""
    _pause_ns: int = PAUSES_NS.first
    _reopened_at: MonoNs = MonoNs(0)
    """When epochs were last raised."""

    def failed(self, partition: Partition, now: Now) -> None:
        """Track a partition whose log has failed, if that failure lasts until the log is reopened."""
        log = partition.log
        if not log.is_offline or (log.is_damaged and not log.lacks_space):
            return
        self._failed[partition.topic_id, partition.index] = None
        if not self._is_busy:
            if now.mono > self._reopened_at + self._pause_ns:
                self._pause_ns = PAUSES_NS.first
            self._is_busy = True
            self.out.alarms.set(self._probe, MonoNs(now.mono + self._pause_ns))

    def _probe(self, _now: Now) -> None:
        self._failed = {key: None for key in self._failed if not self._is_settled(*key)}
        self._is_busy = bool(self._failed) and not self.replicas.has_ended
        if self._is_busy:
            run(_test_disk(), self.out, self._probed)

    def _is_settled(self, topic_id: Uuid, index: int) -> bool:
        """Whether a partition is online again, or has been deleted."""
        partition = self._partition(topic_id, index)
        if partition is None:
            return self.control.image.topic_by_id(topic_id) is None
        return not partition.log.is_offline and not self.replicas.is_opening(partition)

    def _partition(self, topic_id: Uuid, index: int) -> Partition | None:
        return (self.replicas.partitions.by_id(topic_id) or {}).get(index)

    def _probed(self, is_working: bool, now: Now) -> None:
        control = self.control
        may_propose = (
            control.is_settled and control.quorum.refusal is None and not control.restored.is_pending
        )
        if is_working and may_propose and not self.replicas.has_ended:
            self._raise_epochs(now)
        self.out.alarms.set(self._probe, MonoNs(now.mono + self._pause_ns))

    def _raise_epochs(self, now: Now) -> None:
        image = self.control.image
        records: list[Message] = []
        for topic_id, index in self._failed:
            partition = self._partition(topic_id, index)
            if partition is None or not partition.log.is_offline or image.topic_by_id(topic_id) is None:
                continue
            if self.replicas.reopen_in_next_epoch(partition):
                records.append(
                    PartitionChangeRecord(topic_id=topic_id, partition_id=index, leader=image.node_id)
                )
        if records:
            self._reopened_at = now.mono
            self._pause_ns = PAUSES_NS.after(self._pause_ns)
            self.control.propose(records, now)


def _test_disk() -> Script[bool]:
    """Return whether a file can be written and synced."""
    try:
        ensure((yield Write(PROBE_FILE, 0, [b"probe"])))
        ensure((yield Sync(PROBE_FILE, NO_ANSWER)))
        ensure((yield Unlink(PROBE_FILE)))
    except StorageError:
        return False
    return True
