"""Sends facts about mirrored partitions to the controller, one request at a time.

A fact (`MirrorFact`) is a finding of a partition's leader, such as a divergence from the source. The controller
records it in the metadata, so that it outlasts the leader.
"""

from collections.abc import Iterable
from typing import Final

from rafka.core.api.update_mirror_request import ReportedMirrorFact, UpdateMirrorRequest
from rafka.core.api.update_mirror_response import UpdateMirrorResponse
from rafka.core.backoff import Backoff
from rafka.core.events import Answered, PeerEvent
from rafka.core.metadata.mirrors.model import MirrorFact
from rafka.core.node.context import NodeContext
from rafka.core.node.retried_request import RetriedRequest
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now, Uuid

BACKOFF_MS: Final = Backoff(200, 200)
"""The pause does not grow, because copying waits until some facts are recorded."""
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
    _request: RetriedRequest = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._request = RetriedRequest(self.node.out, BACKOFF_MS, self._send, self._answered)

    def report(self, partition: Partition, kind: MirrorFact, numbers: Iterable[int]) -> None:
        """Send a fact, together with the others of this turn."""
        self._unsent[partition.topic_id, partition.index, kind] = ReportedMirrorFact(
            topic_id=partition.topic_id,
            partition_index=partition.index,
            leader_epoch=partition.leader_epoch,
            kind=kind.value,
            numbers=list(numbers),
        )
        self._send_soon()

    def _send_soon(self) -> None:
        if self._unsent and self._request.is_idle:
            self.node.out.alarms.set(self._send, MonoNs(0))

    def _send(self, _now: Now) -> None:
        if self._unsent and not self.node.is_stopping:
            self._sent, self._unsent = self._unsent, {}
            request = UpdateMirrorRequest(name=self.mirror, facts=list(self._sent.values()))
            self.node.brokers.send(self._request.begin(), self.node.image.node_id, request)

    def _answered(self, event: PeerEvent, now: Now) -> None:
        """Send the next facts, together with the last ones if the request has failed."""
        response = event.body if isinstance(event, Answered) else None
        sent, self._sent = self._sent, {}
        if isinstance(response, UpdateMirrorResponse) and not response.error_code:
            self._request.succeeded()
            self._send_soon()
        else:
            self._unsent = sent | self._unsent
            self._request.retry("the controller has not decided about the facts", now)
