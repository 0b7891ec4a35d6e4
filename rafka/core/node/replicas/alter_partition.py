"""Sends the leaders' ISR changes to the active controller, batched into one AlterPartition request at a time.

A proposal belongs to its partition until the response or the metadata log settles it (`core/replication/isr.py`). A
request without a response may have been applied, so its proposals are retried unchanged: after a backoff, or at once
if another controller becomes active, because the previous one may never respond. Meanwhile the leader waits for the
maximal ISR.
Source: KIP-497; Kafka's `AlterPartitionManager`.
"""

from typing import TYPE_CHECKING

from rafka.core.errors import code_of
from rafka.core.machine import Address, Outbox
from rafka.core.message import Message
from rafka.core.node import channels
from rafka.core.node.reporter import ControllerLocator, ControllerReporter
from rafka.core.replication.isr import RECOVERED, Isr, IsrProposal
from rafka.core.replication.leader import LiveBrokers
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now, Uuid
from rafka.speedups import hot

if TYPE_CHECKING:  # a single node never sends AlterPartition, so its messages are imported on first use
    from rafka.core.api.alter_partition_request import PartitionData
    from rafka.core.api.alter_partition_response import PartitionData as PartitionResult

PARTITIONS_MAX = 2_000
"""The most partitions in one request."""

SentProposal = tuple[Partition, Isr, IsrProposal]


class _NoController:
    """The controller locator of a single node, which never has to send an ISR change."""

    def address(self) -> Address | None:
        return None


@hot
@mutable(repr=False)
class AlterPartitionManager:
    """The queue of the ISR changes that this broker's leaders propose."""

    out: Outbox
    brokers: LiveBrokers
    broker_epoch: int = -1
    """This broker's epoch; -1 while it is not registered, and no request is sent."""
    _line: dict[Partition, None] = field(factory=dict)
    """The partitions that may have a proposal to send, as an ordered set."""
    _asked: dict[tuple[Uuid, int], SentProposal] | None = None
    """The proposals in flight; None: there are none."""
    reporter: ControllerReporter = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.reporter = ControllerReporter(self.out, _NoController(), channels.ALTER_PARTITION, self)

    def join(self, controllers: ControllerLocator) -> None:
        """Send proposals to the active controller of a cluster."""
        self.reporter.controllers = controllers

    def submit(self, partition: Partition) -> None:
        """Queue a partition that may have an unsent proposal."""
        self._line[partition] = None

    def leave(self, partition: Partition) -> None:
        """Drop a partition that has left this broker."""
        self._line.pop(partition, None)

    @hot
    def tick(self, now: Now) -> None:
        """Send the queued proposals if a request is due. Called once per turn."""
        if self._asked is not None and self.reporter.abandon():
            self._requeue_unanswered()
        if self._line and now.mono >= self.reporter.retry_at:
            self.reporter.report(now)

    @property
    @hot
    def is_busy(self) -> bool:
        """Whether proposals are queued or in flight."""
        return self._asked is not None or bool(self._line)

    def is_pending(self) -> bool:
        """Whether partitions are queued and the broker is registered."""
        return bool(self._line) and self.broker_epoch >= 0

    def build_request(self, _now: Now) -> Message | None:
        """Move the queued proposals into a request; None: all of them were settled meanwhile."""
        from rafka.core.api.alter_partition_request import AlterPartitionRequest, TopicData

        proposals: dict[tuple[Uuid, int], SentProposal] = {}
        topics: dict[Uuid, TopicData] = {}
        for partition in list(self._line)[:PARTITIONS_MAX]:
            del self._line[partition]
            leading = partition.leading
            if leading is None or leading.isr.pending is None or not leading.isr.unsent:
                continue
            leading.isr.unsent = False
            proposal = leading.isr.pending
            proposals[partition.topic_id, partition.index] = partition, leading.isr, proposal
            topic = topics.setdefault(partition.topic_id, TopicData(topic_id=partition.topic_id))
            topic.partitions.append(_row(partition.index, proposal))
        if not proposals:
            return None
        self._asked = proposals
        return AlterPartitionRequest(
            broker_id=self.brokers.node_id, broker_epoch=self.broker_epoch, topics=list(topics.values())
        )

    @hot
    def deadline(self) -> MonoNs | None:
        """Return when queued proposals can be sent; None: no timer is needed."""
        return self.reporter.retry_at if self._line and self._asked is None else None

    def request_completed(self, response: Message | None, now: Now) -> None:
        """Settle the proposals that have a result, and queue the others again."""
        from rafka.core.api.alter_partition_response import AlterPartitionResponse

        assert response is None or isinstance(response, AlterPartitionResponse)
        if response is None or response.error_code:
            self.reporter.back_off(now)
            self._requeue_unanswered()
            return
        proposals = self._asked or {}
        altered: list[dict[str, object]] = []
        for topic in response.topics:
            for result in topic.partitions:
                sent = proposals.pop((topic.topic_id, result.partition_index), None)
                if sent is not None and self._settle(sent, result, now):
                    log = sent[0].log.directory
                    altered.append({"log": log, "isr": list(result.isr), "epoch": result.partition_epoch})
        self.out.note_each("info", "in-sync replicas altered", altered)
        self._requeue_unanswered()  # the proposals that the response omitted

    def _requeue_unanswered(self) -> None:
        """Queue the proposals that got no result again."""
        proposals, self._asked = self._asked or {}, None
        for partition, isr, proposal in proposals.values():
            isr.unanswered(proposal)
            self._requeue(partition)

    def _settle(self, asked: SentProposal, result: "PartitionResult", now: Now) -> bool:
        """Apply the result of a proposal. Return whether the ISR changed."""
        partition, isr, proposal = asked
        leading = partition.leading
        if leading is None or leading.isr is not isr:
            return False
        is_altered = False
        if result.error_code:
            code = code_of(result.error_code)
            isr.refused(proposal, code)
            if isr.unsent:
                self.reporter.back_off(now)
            self.out.note(
                "warning", "in-sync replicas not altered", log=partition.log.directory, reason=code.name
            )
        elif result.leader_epoch == partition.leader_epoch:
            is_altered = isr.answered(proposal, tuple(result.isr), result.partition_epoch)
        if is_altered:
            partition.isr_changed()
        self.out.moved.append(partition.log)
        self._requeue(partition)
        return is_altered

    def _requeue(self, partition: Partition) -> None:
        leading = partition.leading
        if leading is not None and leading.isr.unsent:
            self._line[partition] = None


def _row(index: int, proposal: IsrProposal) -> "PartitionData":
    from rafka.core.api.alter_partition_request import BrokerState, PartitionData

    return PartitionData(
        partition_index=index,
        leader_epoch=proposal.leader_epoch,
        new_isr_with_epochs=[BrokerState(broker_id=node, broker_epoch=epoch) for node, epoch in proposal.isr],
        leader_recovery_state=RECOVERED,
        partition_epoch=proposal.partition_epoch,
    )
