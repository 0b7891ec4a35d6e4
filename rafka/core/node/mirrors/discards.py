"""Shows consumers where the log was cut when a drill or a failover was undone (`metadata/mirrors/discards.py`)."""

from rafka.core.api.offset_for_leader_epoch_request import OffsetForLeaderEpochRequest
from rafka.core.api.offset_for_leader_epoch_response import OffsetForLeaderEpochResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.events import Requested
from rafka.core.metadata.mirrors.discards import discarded_epochs
from rafka.core.node.context import NodeContext
from rafka.core.types import Now

EpochEnds = dict[tuple[str, int], tuple[int, int]]
"""A leader epoch and its end offset, by topic and partition."""


class DiscardedEpochEnds:
    """The service that corrects the answer to an OffsetForLeaderEpoch for a discarded epoch.

    The log would answer with the end of the source's epoch, which has since grown past the cut.
    """

    def __init__(self, node: NodeContext) -> None:
        self._node = node

    def take(self, request: Requested, _client: ClientIdentity, _now: Now) -> bool:
        """Arrange for the response to be corrected, and leave the request to its handler."""
        assert isinstance(request.body, OffsetForLeaderEpochRequest)
        cuts: EpochEnds = {}
        for topic in request.body.topics:
            for wanted in topic.partitions:
                if cut := self._cut(topic.topic, wanted.partition, wanted.leader_epoch):
                    cuts[topic.topic, wanted.partition] = cut
        if cuts:
            self._node.router.stages.amend(request, _Correction(cuts).apply)
        return False

    def _cut(self, topic: str, index: int, epoch: int) -> tuple[int, int] | None:
        partition = self._node.partitions.find(topic, index)
        # A source that was restored skips epochs too, and may have reached the same number since.
        if partition is None or partition.log.epochs.knows(epoch):
            return None
        for first_epoch, last_epoch, shared_end in discarded_epochs(self._node.image, topic, index):
            if first_epoch <= epoch <= last_epoch:
                shared_epoch = partition.log.epochs.at(shared_end - 1)
                return (epoch if shared_epoch < 0 else shared_epoch), shared_end
        return None


class _Correction:
    """The amendment of one response."""

    def __init__(self, cuts: EpochEnds) -> None:
        self._cuts = cuts

    def apply(self, response: OffsetForLeaderEpochResponse, _now: Now) -> object:
        for topic in response.topics:
            for result in topic.partitions:
                cut = self._cuts.get((topic.topic, result.partition))
                if cut is not None and cut[1] < result.end_offset:
                    result.leader_epoch, result.end_offset = cut
        return response
