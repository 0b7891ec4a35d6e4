"""Elects a leader by comparing logs, when neither the ISR nor the ELR has one.

The candidates are the ELR and the last known ELR: the replicas that had every committed record when they last ran,
and have not come back with an emptied or older data directory (`partition_change.py`).

    the election waits for      if                                          and is
    one candidate               flush=fsync, so a crash has lost nothing    clean
    every candidate             flush=os                                    unclean
    every replica               no candidate is left, or all are shortened  unclean
    one replica                 the topic allows unclean elections          unclean

A loss can go unnoticed, as with a disk image of a running broker. So the election also gives the other replicas a
moment to report, and takes the longest log. docs/decisions/0066-compare-logs-before-an-election.md has the reasoning.
Source: the "balanced" and "aggressive" unclean recovery of KIP-966.
"""

from collections.abc import Collection, Iterator, Mapping

from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest, LogEnd
from rafka.core.metadata.decision import ControllerContext
from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, PartitionImage, TopicImage
from rafka.core.metadata.nodes.heartbeats import Heartbeats
from rafka.core.metadata.nodes.log_reports import UNREADABLE
from rafka.core.metadata.partitions.partition_change import PartitionChange
from rafka.core.types import MonoNs

MS = 1_000_000


def demote_shortened(draft: Draft, request: BrokerHeartbeatRequest) -> None:
    """Take a broker's shortened replicas out of the ELR, from which its unfencing would elect them unseen."""
    for topic, partition, reported in _reported(draft, request):
        if reported.is_shortened and request.broker_id in partition.elr:
            PartitionChange(draft, topic, partition, lost=(request.broker_id,)).decide()


def compare_logs(
    draft: Draft,
    request: BrokerHeartbeatRequest,
    context: ControllerContext,
    sessions: Heartbeats,
    now: MonoNs,
) -> None:
    """Take the reports in a heartbeat, and elect the leaders that they allow."""
    context.log_reports.take(request, now)
    for topic, partition, reported in _reported(draft, request):
        if partition.leader != NO_LEADER:
            _give_up_corrupt(draft, topic, partition, request.broker_id, reported)
            continue
        logs = context.log_reports.of(draft.image, topic.topic_id, partition)
        if logs and not _awaits_others(partition, logs, context, sessions, now):
            elect_by_logs(draft, topic, partition, logs, is_forced=draft.allows_unclean(topic))


def _reported(
    draft: Draft, request: BrokerHeartbeatRequest
) -> Iterator[tuple[TopicImage, PartitionImage, LogEnd]]:
    """Yield the reports in a heartbeat whose partitions exist and compare logs."""
    for reported in request.log_ends:
        topic = draft.image.topic_by_id(reported.topic_id)
        if topic is not None and 0 <= reported.partition_index < len(topic.partitions):
            partition = draft.partition(topic, reported.partition_index)
            if draft.compares_logs(partition):
                yield topic, partition, reported


def _give_up_corrupt(
    draft: Draft, topic: TopicImage, partition: PartitionImage, node_id: int, log: LogEnd
) -> None:
    """Take a corrupt replica out of the ELR of a partition with a leader, so that its broker may copy it anew."""
    is_current = log.leader_epoch == partition.leader_epoch
    if is_current and log.end_offset == UNREADABLE and node_id in partition.elr:
        PartitionChange(draft, topic, partition, lost=(node_id,), erased=(node_id,)).decide()


def _awaits_others(
    partition: PartitionImage,
    logs: Mapping[int, LogEnd],
    context: ControllerContext,
    sessions: Heartbeats,
    now: MonoNs,
) -> bool:
    """Whether another report is worth waiting for.

    Brokers that start together get one heartbeat interval to register. One that runs gets a session to open its logs.
    """
    reports, image = context.log_reports, context.image
    missing = [image.brokers[one] for one in partition.replicas if one not in logs and one in image.brokers]
    if not missing:
        return False
    is_early = now < max(map(reports.heard_since, logs)) + context.settings.broker_heartbeat_interval_ms * MS
    is_running = any(sessions.is_alive((one.node_id, one.epoch), now) for one in missing)
    first = min(reports.reported_since(*one) for one in logs.items())
    return (is_early or is_running) and now < first + sessions.session_timeout_ms * MS


def elect_by_logs(
    draft: Draft, topic: TopicImage, partition: PartitionImage, logs: Mapping[int, LogEnd], *, is_forced: bool
) -> bool:
    """Elect the replica with the best of the reported logs, if they suffice. Return whether one was elected.

    is_forced: even if a replica that is away may have more.
    """
    candidates = (*partition.elr, *partition.last_known_elr)
    if all(one in logs and logs[one].is_shortened for one in candidates):
        candidates = ()  # any other replica may have more
    readable = {one: log for one, log in logs.items() if log.end_offset != UNREADABLE}
    able = [one for one in readable if draft.may_lead(one, partition)]
    is_clean = any(one in candidates and logs[one].is_synced for one in able)
    if not (is_clean or is_forced or all(one in logs for one in candidates or partition.replicas)):
        return False
    if not is_forced and candidates and not any(one in readable for one in candidates):
        return False
    compared = able if is_clean or is_forced else list(readable)
    # Another replica's later epoch may be a branch that was never committed. It is only better than nothing.
    preferred = [one for one in compared if one in candidates and logs[one].end_offset > 0]
    leader = next((one for one in _longest(logs, preferred or compared) if one in able), NO_LEADER)
    return leader != NO_LEADER and PartitionChange(draft, topic, partition).elect(leader, is_clean=is_clean)


def _longest(logs: Mapping[int, LogEnd], compared: Collection[int]) -> list[int]:
    """Return the replicas whose logs reach furthest: by the epoch of the last record, then by the end offset.

    A log whose records were all deleted has no epoch, but beats those that end before its start.
    """
    start = max((logs[one].start_offset for one in compared), default=0)
    ranks = {
        one: (logs[one].end_offset >= start, logs[one].last_epoch, logs[one].end_offset) for one in compared
    }
    return [one for one, rank in ranks.items() if rank == max(ranks.values())]
