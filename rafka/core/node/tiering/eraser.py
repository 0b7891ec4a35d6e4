"""Removes erased records from a tiered partition's objects in the store.

An erasure deletes the records with certain keys. Objects never change, so an extent (the offsets in one object)
with such a record is replaced by a filtered copy:

    for each older extent: scan ──▶ on a hit, upload a filtered copy, which takes the extent's place in the list
    then: wait until the store has no older object that the list lacks ──▶ tell the controller

Each erasure begins a new leader epoch, and uploads wait until the local log is erased. Objects that were uploaded
in this epoch therefore need no scan.

A diskless partition also has records in bundles, which are objects that many partitions share. It waits until the
older bundles are deleted (`diskless/old_bundles.py`). A bundle's generation is the period in which it was written.

The same code copies the extents that a restored cluster has borrowed from a backup. These come first, from the
newest back, and are copied whether or not they have a hit.
"""

from collections.abc import Iterator
from typing import Final

from rafka.core.api.erase_records_request import EraseRecordsRequest
from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.backoff import Backoff
from rafka.core.coordinator.extents.shard import REMOVALS_MAX, ExtentOperation
from rafka.core.effects import OBJECTS_MAX, ListObjects, PutObject, Unlink, Write
from rafka.core.errors import CorruptRecord, ErrorCode, StorageError
from rafka.core.events import Failed, Listed, PeerEvent
from rafka.core.log.directory import ensure
from rafka.core.log.erasure.batch_filter import erased_keys, is_covered
from rafka.core.log.erasure.eraser import OBJECT_SCRATCH, ErasureFailure, stored_remainder
from rafka.core.log.formats.checkpoint import TEMPORARY
from rafka.core.node.tiering.chunks import BATCH_NS, DECRYPTION_NS, ChunkCache
from rafka.core.node.tiering.client import ExtentCall, ExtentClient
from rafka.core.record.batch import Batch, Header, patch
from rafka.core.record.crc32c import crc32c
from rafka.core.record.encryption import DecryptionError
from rafka.core.record.stream import CpuBudget, CpuSteps
from rafka.core.replication.leader import LONG_AGO
from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.shape import evolve, field, mutable
from rafka.core.store.extents import Extent, Extents, ObjectId, folder_of, object_id_of
from rafka.core.store.layout import ExtentIndex, index_in
from rafka.core.time_units import MS
from rafka.core.types import File, FileSlice, Now

BACKOFF_NS: Final = Backoff(200 * MS, 25_600 * MS)


@mutable(repr=False)
class StoreEraser:
    """Rewrites one partition's objects during one leader epoch. The `Archiver` calls `step` repeatedly."""

    partition: Partition
    leader_epoch: int
    cache: ChunkCache
    client: ExtentClient
    first_version: int
    """The version of the list of extents when this leader opened it. Objects with a lower version must be scanned."""
    first_generation: int = 0
    """The generation of bundles at that time. Bundles of later generations have no erased record."""
    problem: str = ""
    """What the eraser waits for, or its last failure."""
    retry_at: int = 0
    """The monotonic time in nanoseconds before which no step should run."""
    _offset: int = 0
    """The extents below this offset have no erased record."""
    _pauses: int = 0
    _must_pause: bool = False
    _budget: CpuBudget = field(factory=CpuBudget)

    @property
    def scratch(self) -> File:
        """The file in which an object is built."""
        return File(f"{self.partition.log.directory}/{OBJECT_SCRATCH}{self.leader_epoch}{TEMPORARY}")

    def step(self, extents: Extents, head: UpdateExtentsResponse, nonce: int) -> Script[Extent | str | None]:
        """Scan or copy the next extent, or report the end of the work.

        `head` has the list's version, and `nonce` is a random number for the name of a new object. Returns a new
        extent that replaces the one with the same offsets, or the reason why its put failed, or None.
        """
        self._must_pause = False
        extent = extents.after(self._offset)
        while extent is not None and extent.version >= self.first_version:
            self._offset = extent.end_offset
            extent = extents.after(self._offset)
        if is_borrowed := extents.borrowed > 0:
            extent = extents.at(extents.borrowed - 1)
        try:
            if extent is None:
                yield from self._finish(extents, head)
                return None
            index = index_in(
                (yield from self._read(extent, extent.size_bytes, extent.index_bytes, extent.index_crc))
            )
            if is_borrowed or (yield from self._has_hit(extent, index)):
                # The copy has the same offsets. Its last five fields, which name the object, are this leader's.
                identity = (head.home, *self.partition.log.identity, head.list_version, nonce)
                return (yield from self._copy(extent, index, Extent._make((*extent[:-5], *identity))))
        except (CorruptRecord, DecryptionError, ErasureFailure, StorageError) as error:
            self.problem = str(error)
            self._must_pause = True
            yield Unlink(self.scratch)
            return None
        self._offset = extent.end_offset
        self.problem = ""
        self._pauses = 0
        return None

    def stepped(self, now: Now) -> None:
        """Pause after a step that has failed, or that waits for others."""
        if self._must_pause:
            self.retry_at = now.mono + BACKOFF_NS.pause(self._pauses)
            self._pauses += 1
            self._must_pause = False

    # ---- one extent ----------------------------------------------------------------------------------

    def _read(self, extent: Extent, position: int, length: int, crc: int) -> Script[bytes]:
        data = yield from self.cache.read(extent, (position, length, crc), lambda: False)
        if isinstance(data, ErrorCode):
            raise ErasureFailure(f"{extent.object_id.name} cannot be read: {data.name}")
        return bytes(data)

    def _chunk(self, extent: Extent, index: ExtentIndex, number: int) -> Script[bytes]:
        return self._read(extent, *index.range_of(number))

    def _batches(self, extent: Extent, chunk: bytes) -> Iterator[Batch]:
        """Yield a chunk's batches. Those that another topic has uploaded get leader epoch 0, as readers see them."""
        view = memoryview(bytearray(chunk))
        while view:
            header = Header(view)
            batch, view = view[: header.size_bytes], view[header.size_bytes :]
            if extent.topic_id != self.partition.topic_id:
                patch(batch, header.base_offset, 0)
            yield batch, Header(batch)

    def _has_hit(self, extent: Extent, index: ExtentIndex) -> Script[bool]:
        """Return whether an extent has an erased record."""
        for number in range(len(index.chunks)):
            chunk = yield from self._chunk(extent, index, number)
            if (yield from self._budget.run(self._search(extent, chunk), self.partition.log.pause)):
                return True
        return False

    def _search(self, extent: Extent, chunk: bytes) -> CpuSteps[bool]:
        log = self.partition.log
        for batch in self._batches(extent, chunk):
            yield DECRYPTION_NS
            if is_covered(log, batch[1]) and (yield from erased_keys(log, log.keyring.decrypt(batch))):
                return True
        return False

    def _filtered(self, extent: Extent, chunk: bytes) -> CpuSteps[bytearray]:
        remainder = bytearray()
        for batch in self._batches(extent, chunk):
            yield BATCH_NS
            remainder += yield from stored_remainder(self.partition.log, batch)
        return remainder

    def _copy(self, extent: Extent, index: ExtentIndex, renamed: Extent) -> Script[Extent | str]:
        """Upload an object without the erased records. Its chunks have the same offsets."""
        file, size_bytes, chunks = self.scratch, 0, []
        ensure((yield Unlink(file)))
        for number, end in enumerate(index.chunks):
            chunk = yield from self._chunk(extent, index, number)
            remainder = yield from self._budget.run(self._filtered(extent, chunk), self.partition.log.pause)
            ensure((yield Write(file, size_bytes, [remainder])))
            size_bytes += len(remainder)
            chunks.append(end._replace(end_position=size_bytes, crc=crc32c(remainder)))
        # The largest time of a chunk may be that of an erased record, so searches must not rely on finding it.
        encoded = evolve(index, chunks=chunks, has_wrong_headers=True).encode()
        answer = yield PutObject(renamed.object_id.name, [FileSlice(file, 0, size_bytes), encoded])
        yield Unlink(file)
        if isinstance(answer, Failed):
            self.problem = f"a rewritten object cannot be stored: {answer.text}"
            return answer.text
        self.problem = ""
        self._pauses = 0
        return renamed._replace(size_bytes=size_bytes, index_bytes=len(encoded), index_crc=crc32c(encoded))

    # ---- the end -------------------------------------------------------------------------------------

    def _finish(self, extents: Extents, head: UpdateExtentsResponse) -> Script[None]:
        """Have the remaining older objects deleted, or tell the controller that the store has no erased records
        left.
        """
        partition, brokers = self.partition, self.client.brokers
        erasures = partition.log.config.erasures
        assert erasures is not None
        count = len(erasures.entries)
        self._must_pause = True
        if unlisted := (yield from self._unlisted(extents, head.home)):
            self.problem = f"older objects are not deleted yet, such as {unlisted[0].name}"
            rows = (_as_extent(object_id).row for object_id in unlisted)
            request = UpdateExtentsRequest(operation=ExtentOperation.COLLECT, extents=b"".join(rows))
            if not self.client.is_busy:
                self.client.ask(ExtentCall(request, _ignore))
            return
        if partition.log.config.is_diskless and (yield from self._awaits_bundles(head.home)):
            return
        self.problem = "the controller has yet to record that it is done"
        report = EraseRecordsRequest(
            topic=partition.topic,
            topic_id=partition.topic_id,
            stored_partition=partition.index,
            stored_count=count,
        )
        brokers.send(self, brokers.image.node_id, report)

    def _awaits_bundles(self, home: bytes) -> Script[bool]:
        """Return whether bundles may still have erased records, and have those bundles deleted."""
        from rafka.core.node.tiering.diskless.old_bundles import bundles_up_to, retiring

        # A broker writes one bundle at a time. So after a commit in this leader epoch, it is no longer uploading an
        # earlier bundle that the listing could miss.
        commits = self.partition.stored
        # `proven_ns` is when the last accepted commit was sent.
        if commits is None or commits.proven_ns == LONG_AGO:
            self.problem = "the leader has yet to commit a bundle"
            return True
        bundles = yield from bundles_up_to(home, self.first_generation)
        if bundles:
            self.problem = (
                f"older bundles are not deleted yet, such as {bundles[0].name}: they wait until all their diskless "
                "partitions have a leader and no open transaction"
            )
            if not self.client.is_busy:
                self.client.ask(ExtentCall(retiring(bundles), _ignore))
        return bool(bundles)

    def _unlisted(self, extents: Extents, home: bytes) -> Script[list[ObjectId]]:
        """Return some of the partition's objects that may have erased records: replaced, expired or never listed."""
        folder = f"{folder_of(home)}/{self.partition.topic_id.hex()}/{self.partition.index}"
        unlisted: list[ObjectId] = []
        after = ""
        while len(unlisted) < REMOVALS_MAX:
            answer = yield ListObjects(folder, after)
            if not isinstance(answer, Listed):
                assert isinstance(answer, Failed)
                raise ErasureFailure(f"the store cannot be listed: {answer.text}")
            ids = (object_id_of(entry.name) for entry in answer.entries)
            unlisted += (
                object_id
                for object_id in ids
                if object_id and object_id.version < self.first_version and not extents.has(object_id)
            )
            if len(answer.entries) < OBJECTS_MAX:
                break
            after = answer.entries[-1].name
        return unlisted[:REMOVALS_MAX]

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Ignore the controller's response: the report is repeated until the metadata shows it."""


def _as_extent(object_id: ObjectId) -> Extent:
    """Return an extent that only names an object, which is the form in which a request carries objects."""
    return Extent(
        start_offset=0,
        end_offset=object_id.end_offset,
        size_bytes=0,
        first_timestamp=0,
        max_timestamp=0,
        last_epoch=0,
        index_bytes=0,
        index_crc=0,
        home=object_id.home,
        topic_id=object_id.topic_id,
        partition=object_id.partition,
        version=object_id.version,
        nonce=object_id.nonce,
    )


def _ignore(_response: UpdateExtentsResponse, _now: Now) -> None:
    """The next listing shows the result."""
