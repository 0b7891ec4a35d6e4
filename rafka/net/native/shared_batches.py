"""Lets the APPENDs that different connections send in one turn of the event loop share a batch.

A lone record of 100 bytes costs the log a batch header of 61 bytes, and costs the broker more work for the batch
than for the record. So a connection's last APPENDs without SEQUENCE wait until the turn's input is read, and no
longer. Each remains a produce of its own client. If the node does not accept the shared batch at once, each produce
is retried with a batch of its own and gets its own result.
"""

from typing import Final

from rafka.core.node.context import NodeContext
from rafka.core.plain_produce import PlainProduce
from rafka.core.types import MonoNs, Now
from rafka.net.native.scanned_records import ScannedRecord, batch_of

SHARED_BYTES_MAX: Final = 16 << 10


class UnbatchedProduce(PlainProduce):
    """A produce whose records are not encoded as a batch yet."""

    __slots__ = ("index", "is_waiting", "scanned", "size")

    index: int
    """The index of the partition."""
    is_waiting: bool
    """Whether it is still in `SharedBatches` and has not gone to the node."""
    scanned: list[ScannedRecord]
    size: int
    """An upper bound on the bytes that `scanned` takes in a batch."""

    def alone(self) -> PlainProduce:
        """Stop waiting, and return it with a batch of its own."""
        self.is_waiting = False
        self.batches = [(self.index, memoryview(batch_of(self.scanned, -1, -1, -1)))]
        return self


class SharedBatches:
    """The produces that wait for the end of this turn's input, from all native listeners."""

    __slots__ = ("_node", "_waiting")

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._waiting: dict[tuple[str, int], list[UnbatchedProduce]] = {}

    def add(self, produce: UnbatchedProduce) -> None:
        """Hand a produce to the node in this turn's tick."""
        if not self._waiting:
            self._node.out.alarms.set(self._submit_all, MonoNs(0))
        key = produce.head.topic, produce.index
        produces = self._waiting.get(key)
        if produces is None:
            self._waiting[key] = [produce]
        else:
            produces.append(produce)

    def _submit_all(self, now: Now) -> None:
        waiting, self._waiting = self._waiting, {}
        if self._node.is_stopping:
            return
        router = self._node.router
        for produces in waiting.values():
            sharing: list[UnbatchedProduce] = []
            size = 0
            for produce in produces:
                if not produce.is_waiting:
                    continue
                # A produce that must pass a stage, such as a quota or an ACL check, goes alone.
                if not router.needs_no_stage(produce):
                    router.route_plain(produce.alone(), now)
                    continue
                if size + produce.size > SHARED_BYTES_MAX:
                    self._submit(sharing, now)
                    sharing, size = [], 0
                sharing.append(produce)
                size += produce.size
            self._submit(sharing, now)

    def _submit(self, sharing: list[UnbatchedProduce], now: Now) -> None:
        if len(sharing) > 1:
            batch = memoryview(
                batch_of([record for produce in sharing for record in produce.scanned], -1, -1, -1)
            )
            offset_deltas, records_before = [], 0
            for produce in sharing:
                produce.is_waiting, produce.batches = False, [(produce.index, batch)]
                offset_deltas.append(records_before)
                records_before += len(produce.scanned)
            if self._node.produces.try_shared(sharing, offset_deltas, now):
                return
        for produce in sharing:
            self._node.router.route_plain(produce.alone(), now)
