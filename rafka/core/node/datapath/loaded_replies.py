"""Delays a Fetch or ShareFetch response until its slices of files have been read into memory as plain batches.

Records normally go from the segment file to the socket without a copy. They must be loaded if the log says so
(`needs_load`: it is encrypted, tiered or damaged), and for a session of Rafka's native text protocol, which turns
batches into lines. They are also loaded if cutting the slices cannot hide the fillers in them (`without_fillers`).

A native session that follows a log's end gets the last write from memory, in the turn of its commit. A follower
gets the batches of a damaged log as they are stored.
"""

from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from rafka.core.api.fetch_response import PartitionData
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.machine import Outbox
from rafka.core.pieces import total_size
from rafka.core.record.stream import CpuBudget
from rafka.core.replication.partition import Partition
from rafka.core.scheduler import Account
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.types import Buffer, ConnId, FileSlice, Now
from rafka.core.work_costs import LOADED_BYTE_NS

if TYPE_CHECKING:
    from rafka.core.api.share_fetch_response import PartitionData as SharePartitionData
    from rafka.core.log.erasure.consumer_view import ConsumerView

LOADED_BYTES_MAX: Final = 4 << 20
"""A response of this size takes no more loaded batches, which unlike slices are held in memory."""
SCARCE_BYTES_MAX: Final = 64 << 10
"""The size of a consumer's response while the node's memory for responses is used up."""
PIPELINED_MAX: Final = 4
"""The most responses of one connection that load at a time. Further ones are sent without the batches to load."""


class SliceLoad:
    """One partition's part of a response, whose slices are to be loaded.

    It must be created in the turn in which the slices were chosen, because it notes the log's generation. The
    slices are stale once that has changed.
    """

    __slots__ = ("data", "generation", "partition", "view")

    def __init__(
        self,
        partition: Partition,
        data: "PartitionData | SharePartitionData",
        view: "ConsumerView | None" = None,
    ) -> None:
        self.partition = partition
        self.data = data
        self.generation = partition.log.generation
        self.view = view
        """Set if fillers are to be left out. `data` may then have batches from the object store in place of slices."""

    def recall(self) -> bool:
        """Fill in the records without a disk read, if they are the log's last write and still in memory.

        Return whether that was possible.
        """
        kept = self.partition.log.recall(self.generation, cast("list[FileSlice]", self.data.records))
        if kept is not None:
            self.data.records = bytearray(kept)
        return kept is not None

    def load(self, *, decrypts: bool) -> Script[None]:
        """Read the records, and put them into the response."""
        log, records = self.partition.log, self.data.records
        has_erased_records = log.has_erased_records()
        result: bool | ErrorCode = True
        if isinstance(records, list):
            plain, slices = bytearray(), cast("list[FileSlice]", records)
            size_bytes = sum(piece.length for piece in slices)
            result = yield from log.load(self.generation, slices, plain, decrypts=decrypts)
            log.out.scheduler.script_ns += len(plain) * LOADED_BYTE_NS
        else:
            plain, size_bytes = bytearray(cast("Buffer", records)), 0
        if self.view is not None:
            plain = yield from self.view.build(plain, self.generation, size_bytes)
        elif has_erased_records and not isinstance(self.data, PartitionData):
            from rafka.core.log.erasure.consumer_view import without_empty_batches

            plain = yield from CpuBudget().run(without_empty_batches(plain), log.pause)
        self.complete(plain, result)

    def complete(self, plain: bytearray, result: bool | ErrorCode) -> None:
        """Put the outcome of `Log.load` into the response.

        `result` is True if all batches were read, False if they are stale or were not read, or else the read's
        error.
        """
        data = self.data
        if result is not True and not isinstance(data, PartitionData):
            # This is a ShareFetch, whose consumer would acknowledge absent records as gaps. So it is told of none, and
            # they are delivered again when their locks expire.
            data.acquired_records = []
            plain.clear()
        data.records = plain
        if isinstance(result, ErrorCode) and not plain:
            data.error_code = self.partition.read_refusal(result)


@mutable(repr=False)
class LoadedReplies:
    """Loads the records of one request handler's responses, and then sends the responses."""

    out: Outbox
    _pending: Counter[ConnId] = field(factory=Counter)
    """The number of responses that are loading, by connection."""

    def send(self, reply: Reply, reads: list[SliceLoad], *, is_native: bool, decrypts: bool = True) -> None:
        """Send a response once its reads are complete. A native session limits its own requests."""
        reads = [read for read in reads if not (is_native and read.recall())]
        account = self.out.scheduler.account_of(reply.conn)
        has_memory = self.out.scheduler.has_response_memory or not account.response_bytes
        if reads and (is_native or (has_memory and self._pending[reply.conn] < PIPELINED_MAX)):
            self._pending[reply.conn] += 1
            size_bytes = sum(
                total_size(read.data.records) for read in reads if isinstance(read.data.records, list)
            )
            account.hold_responses(size_bytes)
            on_done = partial(self._finished, reply, account, size_bytes)
            run(_read_all(reads, decrypts=decrypts), self.out, on_done, account)
            return
        for read in reads:
            read.complete(bytearray(), result=False)
        self.out.effects.append(reply)

    def _finished(self, reply: Reply, account: Account, size_bytes: int, _result: None, _now: Now) -> None:
        account.hold_responses(-size_bytes)
        self._pending[reply.conn] -= 1
        if not self._pending[reply.conn]:
            del self._pending[reply.conn]
        self.out.effects.append(reply)


def _read_all(reads: list[SliceLoad], *, decrypts: bool) -> Script[None]:
    for read in reads:
        yield from read.load(decrypts=decrypts)
