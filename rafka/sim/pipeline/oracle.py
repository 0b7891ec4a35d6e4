"""Checks the guarantees of rafka.client along a simulated pipeline.

A source writes transactions to the topic ORIGINALS. Copiers read them, and write them to COPIES exactly once. A
share group consumes the copies.

    LB3   the copy of a partition has each of its committed records once, in order
    TX3   no record is shown of a transaction that is open, or that the producer has reported as aborted
    TX4   a transaction that was reported as committed, or is shown in part, is whole
    SH3   a record is not delivered again after the share consumer has confirmed its acceptance or rejection
"""

from collections.abc import Mapping
from typing import Final

import attrs

from rafka.client.offsets import TopicPartition
from rafka.client.producer.transaction import ProducerTransaction
from rafka.client.share.records import ShareRecord
from rafka.sim.oracles.ledger import Ledger, Violation

ORIGINALS: Final = "originals"
COPIES: Final = "copies"
PIPELINE_PARTITIONS: Final = 3


@attrs.define(eq=False)
class PipelineOracle:
    """The records of a run. The value of a copy is that of its original, a slash, and a number."""

    ledger: Ledger
    sent: dict[bytes, ProducerTransaction] = attrs.field(factory=dict)
    """The transaction of each value that was sent."""
    delivered: set[bytes | None] = attrs.field(factory=set)
    """The values that the share group has had."""
    completed: dict[bytes | None, int] = attrs.field(factory=dict)
    """The delivery count at which a value was accepted or rejected."""

    def new_value(self, transaction: ProducerTransaction, original: bytes | None) -> bytes:
        """Return a unique value for a transaction to send."""
        content = b"%b/%d" % (original or b"", len(self.sent))
        self.sent[content] = transaction
        return content

    def shown(self, content: bytes | None) -> bytes:
        """Check and return a value that a read_committed consumer got."""
        assert content is not None
        if (state := self.sent[content].state) in ("open", "aborted"):
            raise Violation("TX3", f"{content!r} is shown, but its transaction is {state}")
        return content

    def acquired(self, record: ShareRecord, *, is_binding: bool) -> None:
        """Check a record of the share group. `is_binding` means that no deposed leader can have delivered it."""
        self.delivered.add(self.shown(record.value))
        if is_binding and record.delivery_count > self.completed.get(record.value, record.delivery_count):
            raise Violation("SH3", f"{record} is delivered after it was completed")
        self.ledger.count("library: share deliveries")

    def is_copied(self, contents: Mapping[TopicPartition, list[bytes]]) -> bool:
        """Check what was read of both topics so far; return whether the copies are complete."""
        is_complete = True
        for index in range(PIPELINE_PARTITIONS):
            originals, copies = (contents[TopicPartition(name, index)] for name in (ORIGINALS, COPIES))
            sources = [copy.rpartition(b"/")[0] for copy in copies]
            if len(set(sources)) < len(sources) or sources[: len(originals)] != originals[: len(sources)]:
                raise Violation("LB3", f"partition {index} has {originals}, and its copy {copies}")
            is_complete &= len(copies) == len(originals)
        return is_complete

    def check_whole(self, contents: Mapping[TopicPartition, list[bytes]]) -> None:
        """Check the final contents against the outcomes that the producers have reported."""
        visible = {self.shown(content) for values in contents.values() for content in values}
        partly = {self.sent[content] for content in visible}
        for content, transaction in self.sent.items():
            if content not in visible and (transaction.state == "committed" or transaction in partly):
                raise Violation("TX4", f"{content!r} is missing from a committed transaction")
        self.ledger.count("LB3", len(visible))
