"""Options and results of an append that Kafka's Produce lacks, for senders inside the node.

They are extra attributes of a partition's entry in the request and in the response. They therefore pass every
stage, wait wherever the request waits, and end with it. No codec knows them: a client of Kafka's protocol can
neither send nor receive them.

A repeat is a batch with the same producer and sequence numbers as a stored batch.
"""

from typing import Final

from rafka.core.api.produce_request import PartitionProduceData
from rafka.core.api.produce_response import PartitionProduceResponse
from rafka.core.shape import value
from rafka.core.types import Buffer

FRESH_MS: Final = 60_000
"""No writer refuses a younger record for its age, however short the retention is."""


@value
class AppendOptions:
    """How one batch is appended."""

    expected_offset: int | None = None
    """The offset at which the log must end, if any.

    If it ends elsewhere, the result is OFFSET_OUT_OF_RANGE, with the log's end as its base offset.
    """
    compares_repeats: bool = False
    """The sender compares a repeat with the stored records, so the node does not."""
    oldest_ms: int | None = None
    """The earliest timestamp of the records, if the batch is to be refused when the retention has passed it."""

    def result_of(self, index: int, *, is_repeat: bool) -> "AppendResult":
        """Return the entry of a partition in the response, without an error."""
        result = AppendResult(index=index)
        result.is_repeat = is_repeat
        return result

    def append_of(self, index: int, records: Buffer) -> "Append":
        """Return the entry of a partition in a Produce."""
        append = Append(index=index, records=records)
        append.options = self
        return append


class Append(PartitionProduceData):
    """A batch for one partition, with its options."""

    __slots__: tuple[str, ...] = ("options",)
    options: AppendOptions


class AppendResult(PartitionProduceResponse):
    """A partition's entry in the response to an `Append`."""

    __slots__: tuple[str, ...] = ("is_repeat",)
    is_repeat: bool
    """Whether nothing was stored, because the batch at the base offset has the same sequence numbers."""


# Copying, comparing and printing a message go by `__slots__`, so it must list the inherited fields too.
Append.__slots__ += PartitionProduceData.__slots__
AppendResult.__slots__ += PartitionProduceResponse.__slots__


def is_repeat(result: PartitionProduceResponse) -> bool:
    """Return whether an append was a repeat. A stage that refuses a request gives Kafka's plain result."""
    return isinstance(result, AppendResult) and result.is_repeat
