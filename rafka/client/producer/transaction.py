"""One transaction, as the application sees it."""

from collections.abc import Mapping
from typing import Literal

from rafka.client.errors import ClientError, TransactionAborted
from rafka.client.offsets import ConsumedOffsets, Position, TopicPartition
from rafka.client.outputs import Pending
from rafka.core.shape import field, mutable


@mutable
class ProducerTransaction:
    """A transaction of a producer."""

    state: Literal["open", "unknown", "committed", "aborted"] = "open"
    """"unknown" from the commit request until its response, which may come after a timeout or a cancellation."""
    failure: TransactionAborted | None = None
    """The first reason for which it cannot commit."""
    offsets: list[ConsumedOffsets] = field(factory=list, repr=False)
    is_ending: bool = field(default=False, repr=False)
    """Whether the application has asked for a commit or an abort."""
    outcome: Pending[None] = field(factory=Pending, repr=False)
    """Succeeds only for a commit."""

    def add_offsets(self, group_id: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit these offsets with the transaction, without a check of the group's membership."""
        if self.is_ending:
            raise ClientError("the transaction has ended")
        for offset in offsets.values():
            if type(offset) is not int or not 0 <= offset < 1 << 63:
                raise ValueError(f"{offset!r} is not an offset")
        positions = {TopicPartition(*partition): Position(offset) for partition, offset in offsets.items()}
        self.offsets.append(ConsumedOffsets(group_id, positions))
