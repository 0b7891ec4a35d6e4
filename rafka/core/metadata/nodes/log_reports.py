"""What brokers report about their logs of partitions without a leader. Only the active controller keeps it, in
memory.

A report has the offsets and the last epoch of a log. The controller uses them to elect the replica with the most
records (`partitions/log_comparison.py`).

A log does not change while its partition has no leader. A report therefore holds for as long as the leader epoch
and the broker's incarnation do. Each heartbeat replaces its broker's reports.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafka.core.metadata.image import Image
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, TopicIdPartition, Uuid

if TYPE_CHECKING:
    from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest, LogEnd

UNREADABLE = -1
"""The end offset of a corrupt log."""


@mutable
class _BrokerReports:
    """The last reports of one incarnation of a broker."""

    broker_epoch: int
    since: MonoNs
    """The time of the incarnation's first heartbeat."""
    logs: dict[TopicIdPartition, tuple[LogEnd, MonoNs]] = field(factory=dict)
    """Each reported log, with the time of its first report in the current leader epoch."""


@mutable
class LogReports:
    """The last reports of all brokers."""

    _brokers: dict[int, _BrokerReports] = field(factory=dict)

    def take(self, request: BrokerHeartbeatRequest, now: MonoNs) -> None:
        """Take the reports in a heartbeat of a registered incarnation."""
        reports = self._brokers.get(request.broker_id)
        if reports is None or reports.broker_epoch != request.broker_epoch:
            reports = self._brokers[request.broker_id] = _BrokerReports(request.broker_epoch, now)
        before, reports.logs = reports.logs, {}
        for log in request.log_ends:
            key = log.topic_id, log.partition_index
            former, since = before.get(key, (log, now))
            reports.logs[key] = log, since if former.leader_epoch == log.leader_epoch else now

    def of(self, image: Image, topic_id: Uuid, partition: PartitionImage) -> dict[int, LogEnd]:
        """Return the reports that hold for a partition, by node id and in the order of its replicas."""
        logs = {}
        for node_id in partition.replicas:
            reports, broker = self._brokers.get(node_id), image.brokers.get(node_id)
            if reports is not None and broker is not None and reports.broker_epoch == broker.epoch:
                entry = reports.logs.get((topic_id, partition.index))
                if entry is not None and entry[0].leader_epoch == partition.leader_epoch:
                    logs[node_id] = entry[0]
        return logs

    def heard_since(self, node_id: int) -> MonoNs:
        """Return when a broker that has a report sent its first heartbeat."""
        return self._brokers[node_id].since

    def reported_since(self, node_id: int, log: LogEnd) -> MonoNs:
        """Return when a broker first made a report that `of` has returned."""
        return self._brokers[node_id].logs[log.topic_id, log.partition_index][1]
