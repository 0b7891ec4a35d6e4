"""Commits the records of diskless partitions by writing them to the object store.

The new batches of all diskless partitions that a broker leads go into one object, a bundle, in which each partition
has one piece. The shard, which is the coordinator of `__remote_extents`, then commits the pieces. One bundle is in
progress at a time:

    read the logs ──> put the object ──> commit its pieces ──> raise the high watermarks

Nothing is kept of a bundle that fails. The next bundle reads the same batches again, and has another name.

The shard refuses the pieces of a deposed leader, so an accepted piece proves that this broker still led when it
sent the commit. Some requests need that proof before they may return an error; they *doubt* the leadership.

A partition's `stored` tracks its commits: `end_offset` is the end of the committed records, `proven_ns` is the time
up to which the leadership is proven, `doubted_ns` is the time up to which a request needs it proven, and
`waiting_ns` is when the partition began to wait for its next commit.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final

from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.coordinator.extents.shard import ExtentOperation
from rafka.core.effects import PutObject
from rafka.core.errors import ErrorCode
from rafka.core.events import Failed
from rafka.core.log.log import ON_LOOP_BYTES
from rafka.core.machine import Entropy, Outbox, bind
from rafka.core.node.script_pool import ScriptPool
from rafka.core.node.supervisor import ServiceSupervisor
from rafka.core.node.tiering.client import ExtentCall, ExtentClient
from rafka.core.record.crc32c import crc32c_from
from rafka.core.replication.leader import FOREVER, StoreCommits
from rafka.core.replication.partition import Partition
from rafka.core.script import Script, run, until
from rafka.core.shape import field, mutable
from rafka.core.store.bundles import PIECES_MAX, BundleId, BundlePiece
from rafka.core.store.failures import backoff_ns
from rafka.core.types import MonoNs, Now

READS_MAX: Final = 128
"""The most partitions whose logs are read at the same time."""
FAILURES_REPORTED: Final = 4
"""The number of failed bundles in a row that is logged. The pause after a failure grows no further."""


@mutable(repr=False)
class _Bundle:
    """The bundle in progress."""

    identity: BundleId
    unread: int
    """The number of partitions whose reads have not ended."""
    read_bytes: int = 0
    """The bytes read so far, including those of unfinished pieces."""
    size_bytes: int = 0
    """The size of the finished pieces, which is the position of the next."""
    parts: list[bytes] = field(factory=list)
    pieces: list[tuple[Partition, StoreCommits, BundlePiece]] = field(factory=list)
    sent_ns: int = 0
    """The monotonic time at which the commit was requested."""


@mutable(repr=False)
class BundleWriter:
    """Writes one broker's bundles."""

    out: Outbox
    client: ExtentClient
    entropy: Entropy
    interval_ns: int
    bytes_max: int
    on_stored: Callable[[Partition, int, Now], None]
    """Called with a partition and the size of its committed piece."""
    on_refused: Callable[[BundlePiece], None]
    """Called with a piece after which the partition's local log no longer matches the store."""
    supervisor: ServiceSupervisor | None = None
    """Limits a failure in the read of a piece to its partition."""
    store_refusal: Callable[[], str] | None = None
    """Returns why no bundle may be stored: the node's store is not known to be the cluster's."""
    puts: int = 0
    """The number of objects that it has tried to put."""
    _home: bytes = b""
    """The id of the cluster's folder in the store, which is part of each bundle's name."""
    _generation: int = 0
    """The shard's current generation, a period of time. It refuses bundles whose generation is too old."""
    _nonce: int = 0
    """A counter with a random start, so that the bundles' names sort in the order in which they were written."""
    _due: dict[Partition, None] = field(factory=dict)
    """The partitions that need a piece in the next bundle."""
    _next_at: int = 0
    """The earliest monotonic time in nanoseconds for the next bundle."""
    _failures: int = 0
    _last_failure: str = ""
    _is_busy: bool = False
    _has_stopped: bool = False

    @property
    def problem(self) -> str:
        """Why its bundles keep failing; "" if they do not."""
        return self._last_failure if self._failures >= FAILURES_REPORTED else ""

    def learn(self, response: UpdateExtentsResponse) -> None:
        """Take what the names of bundles need from a response of the shard."""
        self._home, self._generation = response.home, response.generation

    def add(self, partition: Partition, now: Now) -> None:
        """Give a partition a piece in the next bundle. A piece without batches proves that this broker still leads."""
        stored = partition.stored
        if stored is not None:
            stored.waiting_ns = min(stored.waiting_ns, now.mono)
            self._due[partition] = None
            # A commit that is sent earlier would not give the proof that a request is waiting for.
            self._next_at = max(self._next_at, stored.doubted_ns)
            self._schedule()

    def stop(self) -> None:
        """Begin no more bundles."""
        self._has_stopped = True

    def _schedule(self) -> None:
        if self._due and not self._is_busy:
            self.out.alarms.set(self._begin, MonoNs(self._next_at))

    def _begin(self, now: Now) -> None:
        if self._has_stopped:
            return
        partitions = list(islice(self._due, PIECES_MAX))
        for partition in partitions:
            del self._due[partition]
        self._is_busy = True
        self._next_at = now.mono + (0 if self._due else self.interval_ns)
        self._nonce = (self._nonce or int.from_bytes(self.entropy.bytes(8)) >> 1) + 1
        identity = BundleId(self._home, self._generation, self._nonce)
        bundle = _Bundle(identity, len(partitions))
        ScriptPool(self.out, READS_MAX).add_each(
            (self._supervised_read(bundle, due_partition) for due_partition in partitions),
            bind(self._was_read, bundle),
        )

    def _supervised_read(self, bundle: _Bundle, partition: Partition) -> Script[None]:
        read = self._read(bundle, partition)
        return read if self.supervisor is None else self.supervisor.script("diskless", partition, read)

    def _read(self, bundle: _Bundle, partition: Partition) -> Script[None]:
        """Add a partition's piece to a bundle. A partition whose batches do not all fit stays due."""
        stored, log = partition.stored, partition.log
        if stored is None or partition.leading is None:
            return
        end = stored.end_offset
        durable_end = log.durable_offset
        parts: list[bytes] = []
        crc = 0
        while end < durable_end and bundle.read_bytes < self.bytes_max:
            read = log.read_stored(end, min(ON_LOOP_BYTES, self.bytes_max))
            batches = yield from until(lambda: _has_stopped_leading(partition, stored), read)
            if batches is None:
                return
            if isinstance(batches, ErrorCode):
                break
            views = []
            for view, header in batches:
                if header.last_offset >= durable_end:
                    continue
                if (header.base_offset, header.leader_epoch) != (end, stored.leader_epoch):
                    log.mark_damaged()  # a batch's CRC covers neither its offset nor its epoch
                    return
                end = header.last_offset + 1
                views.append(view)
            if not views:
                log.mark_damaged()
                return
            parts.append(b"".join(views))
            crc = crc32c_from(crc, parts[-1])
            bundle.read_bytes += len(parts[-1])
        if end < durable_end:
            self._due[partition] = None
        if parts or end == durable_end:
            size_bytes, identity = sum(map(len, parts)), bundle.identity
            offsets = stored.leader_epoch, stored.end_offset, end
            location = bundle.size_bytes, size_bytes, crc
            piece = BundlePiece(identity.generation, identity.nonce, *log.identity, *offsets, *location)
            bundle.pieces.append((partition, stored, piece))
            bundle.parts += parts
            bundle.size_bytes += size_bytes

    def _was_read(self, bundle: _Bundle, _result: None, now: Now) -> None:
        bundle.unread -= 1
        if bundle.unread:
            return
        if bundle.read_bytes >= self.bytes_max:
            self._next_at = 0
        if bundle.pieces:
            run(self._put(bundle), self.out, bind(self._was_put, bundle))
        else:
            self._next_at = max(self._next_at, now.mono + backoff_ns(1 if self._due else 0))
            self._end()

    def _put(self, bundle: _Bundle) -> Script[str]:
        if not bundle.parts:
            return ""
        if self.store_refusal is not None and (refusal := self.store_refusal()):
            return refusal
        self.puts += 1
        answer = yield PutObject(bundle.identity.name, bundle.parts, is_awaited=True)
        return answer.text if isinstance(answer, Failed) else ""

    def _was_put(self, bundle: _Bundle, failure: str, now: Now) -> None:
        bundle.parts = []
        bundle.sent_ns = now.mono
        if failure:
            self._failed(bundle, failure, now)
        elif not self._has_stopped:
            rows = b"".join(piece.row for _, _, piece in bundle.pieces)
            request = UpdateExtentsRequest(operation=ExtentOperation.COMMIT, extents=rows)
            self.client.ask(ExtentCall(request, bind(self._answered, bundle)))

    def _answered(self, bundle: _Bundle, response: UpdateExtentsResponse, now: Now) -> None:
        if response.generation:
            self.learn(response)
        if response.error_code:
            self._failed(bundle, "a put has outlasted remote.log.orphan.check.interval.ms", now)
            return
        self._failures = 0
        # For a commit, `extents` has one byte for each piece, which says whether it was accepted.
        for (partition, stored, piece), is_accepted in zip(bundle.pieces, response.extents, strict=True):
            if _has_stopped_leading(partition, stored):
                # This broker may have rebuilt the local log from the store before these records were committed.
                # That log would lack them, so it must be rebuilt again.
                if is_accepted and piece.size_bytes:
                    self.on_refused(piece)
                continue
            if not is_accepted:
                self.on_refused(piece)
                continue
            stored.end_offset = piece.end_offset
            stored.proven_ns = bundle.sent_ns
            stored.is_failing = False
            if partition.log.durable_offset == stored.end_offset and not stored.is_doubted:
                self._due.pop(partition, None)
            else:
                self._due[partition] = None
            stored.waiting_ns = now.mono if partition in self._due else FOREVER
            self.out.moved.append(partition.log)
            self.on_stored(partition, piece.size_bytes, now)
        self._end()

    def _failed(self, bundle: _Bundle, reason: str, now: Now) -> None:
        self._failures += 1
        self._last_failure = reason
        if self._failures == FAILURES_REPORTED:
            self.out.note("warning", "bundle not stored", reason=reason)
        for _, stored, _ in bundle.pieces:
            stored.is_failing = self._failures >= FAILURES_REPORTED
        self._due = dict.fromkeys(partition for partition, _, _ in bundle.pieces) | self._due
        self._next_at = now.mono + backoff_ns(min(self._failures - 1, FAILURES_REPORTED))
        self._end()

    def _end(self) -> None:
        self._is_busy = False
        self._schedule()


def _has_stopped_leading(partition: Partition, stored: StoreCommits) -> bool:
    """Return whether the leadership that `stored` tracks has ended, even if this broker has begun another since."""
    return partition.stored is not stored
