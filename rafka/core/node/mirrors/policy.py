"""The policy of a mirrored partition, whose leader copies the records of another cluster."""

from rafka.core.log.log import Log
from rafka.core.metadata.mirrors.model import MirrorFact, fact
from rafka.core.node.context import PolicyContext
from rafka.core.replication.policy import PartitionPolicy


class MirroredPolicy(PartitionPolicy):
    """The rules of a partition whose batches keep the offsets and leader epochs that they have at the source."""

    __slots__ = ("_context",)

    has_local_writers = False

    def __init__(self, context: PolicyContext) -> None:
        self._context = context

    def prepare_for_role(self, topic: str, index: int, log: Log, /) -> int | None:
        """Return the offset to which the operator has rewound the mirror, if the log still goes beyond it."""
        offset = self.rewind_offset(topic, index)
        if offset is not None and offset < log.log_end_offset:
            return offset
        log.forget_deleted_transactions()  # recovery and truncation bring them back
        return None

    def rewind_offset(self, topic: str, index: int, /) -> int | None:
        """Return the offset to which the operator is rewinding the mirror, if any."""
        return next(iter(fact(self._context.image, topic, index, MirrorFact.REWIND)), None)

    def is_recopying(self, topic: str, index: int, /) -> bool:
        """Return whether a rewind has dropped records that the mirror has yet to copy again."""
        return bool(fact(self._context.image, topic, index, MirrorFact.RECOPY))

    def epoch_at_end(self, log: Log, _leader_epoch: int, end_offset: int, /) -> int:
        """Return the epoch of the last record, because the next records have lower epochs than the local leader."""
        return log.epochs.at(end_offset - 1)
