"""Sends facts about mirrored partitions to the controller, one request at a time.

A fact (`MirrorFact`) is a finding of a partition's leader, such as a divergence from the source. The controller
records it in the metadata, so that it outlasts the leader.
"""

from collections.abc import Iterable
from typing import Final

from rafka.core.api.update_mirror_request import ReportedMirrorFact, UpdateMirrorRequest
from rafka.core.api.update_mirror_response import UpdateMirrorResponse
from rafka.core.events import Answered, PeerEvent
from rafka.core.metadata.mirrors.model import MirrorFact
from rafka.core.node.context import NodeContext
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now, Uuid

RETRY_NS: Final = 200_000_000
_Facts = dict[tuple[Uuid, int, MirrorFact], ReportedMirrorFact]


@mutable(repr=False)
class FactReporter:
    """One broker's queue of facts for one mirror.

    A fact is sent again until the controller has decided about it, or a newer fact of the same kind replaces it.
    """

    node: NodeContext
    mirror: str
    _unsent: _Facts = field(factory=dict)
    _sent: _Facts = field(factory=dict)
    """The facts of the request in flight. Empty if there is none."""

    def report(self, partition: Partition, kind: MirrorFact, numbers: Iterable[int]) -> None:
        """Send a fact, together with the others of this turn."""
        self._unsent[partition.topic_id, partition.index, kind] = ReportedMirrorFact(
            topic_id=partition.topic_id,
            partition_index=partition.index,
            leader_epoch=partition.leader_epoch,
            kind=kind.value,
            numbers=list(numbers),
        )
        if not self._sent and self._send not in self.node.out.alarms:
            self.node.out.alarms.set(self._send, MonoNs(0))

    def _send(self, _now: Now) -> None:
        if self._unsent and not self.node.is_stopping:
            self._sent, self._unsent = self._unsent, {}
            request = UpdateMirrorRequest(name=self.mirror, facts=list(self._sent.values()))
            self.node.brokers.send(self, self.node.image.node_id, request)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Send the next facts, together with the last ones if the request has failed."""
        response = event.body if isinstance(event, Answered) else None
        is_decided = isinstance(response, UpdateMirrorResponse) and not response.error_code
        sent, self._sent = self._sent, {}
        if not is_decided:
            self._unsent = sent | self._unsent
        if self._unsent:
            self.node.out.alarms.set(self._send, MonoNs(0 if is_decided else now.mono + RETRY_NS))
