"""The extent coordinator, which records which objects in the object store hold the records of each tiered
partition.

An *extent* is a range of a partition's offsets that is stored in one object. Each tiered partition has a *list* of
extents, with a *head* that holds its offsets and version (`records.ListHead`). All lists are in the single
partition of `__remote_extents`. Diskless partitions also have a *tail* of *pieces* of *bundles*, which `tails.py`
explains.

Partition leaders use the UpdateExtents request, which has these operations:

    open     fences earlier leaders, and returns the first page of the list with a new version
    list     returns the next page of the list
    append   adds an uploaded extent, if the list still has the version in the object's name;
             an extent with the offsets of a listed extent replaces it, which is how records are erased
    collect  reports which of the given objects are garbage, without waiting for a listing of the store
    trim     raises the start offset, after which the shard removes the extents below it
    cut      lowers the end offset, after an unclean election
    inherit  copies a page of the parent's list to a fork, which cannot be opened before the last page (`forks.py`)
    tail     returns a page of the pieces that follow a diskless partition's extents
    commit   adds the pieces of an uploaded bundle to their tails
    retire   has the given bundles deleted as soon as that is safe, because an erasure waits for them

Because append checks the version, an object that is in no list is garbage for good once its list has passed the
version in the object's name. Deleting the object needs no clock, grace period or conditional write. This also holds
on a deposed shard, whose state is a committed prefix of the log: a fork takes only objects that are in its parent's
list, and only while no write to that list is pending.

A list has at most one write pending. Meanwhile, requests to change the list get BUSY and are retried.

A list is *closed* when its topic is deleted or no longer tiered. All its extents are then removed, and at last the
list itself.
"""

from collections.abc import Callable, Sequence
from enum import IntEnum
from itertools import compress
from typing import Final

from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.remote.tiering import is_diskless, is_tiered
from rafka.core.coordinator.extents import records
from rafka.core.coordinator.extents.forks import next_step
from rafka.core.coordinator.extents.records import ListHead, ListKey
from rafka.core.coordinator.extents.tails import Tails
from rafka.core.coordinator.shard import MetadataChange, ShardDecision, ShardPartition, ShardRecord
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.grouping import grouped
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.topics.extents_home import home_of
from rafka.core.metadata.topics.fork_origins import all_forks, fork_origin
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.metadata.topics.tiering_ends import first_tiering_epoch, has_parent_ended
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker
from rafka.core.shape import field, mutable
from rafka.core.store.bundles import PIECE_BYTES, PIECES_MAX, BundleId, pieces_in
from rafka.core.store.extents import EXTENT_BYTES, Extent, Extents, ObjectId, extents_in
from rafka.core.types import MonoNs, Now, Offset, Uuid

PAGE_EXTENTS: Final = 5_000
REMOVALS_MAX: Final = 1_000
"""The most extents that one decision removes, or copies to a fork."""
RETRY_NS: Final = 500_000_000
BUSY: Final = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
"""The error for a list that cannot be changed now. The leader retries."""
STALE: Final = ErrorCode.INVALID_UPDATE_VERSION
"""The error for a request that is based on an outdated state of the list."""
NOT_INHERITED: Final = ErrorCode.OFFSET_NOT_AVAILABLE
"""The error for opening the list of a fork that has not yet copied all of its parent's extents."""


class ExtentOperation(IntEnum):
    """What an UpdateExtents asks for."""

    OPEN = 0
    LIST = 1
    APPEND = 2
    TRIM = 3
    CUT = 4
    INHERIT = 5
    UPLOAD = 6
    """A request to a partition's leader, not to this coordinator: see `node/tiering/tails.py`."""
    TAIL = 7
    COMMIT = 8
    COLLECT = 20
    RETIRE = 21
    EVICT = 22
    """A follower's request to its leader, not to this coordinator: see `node/tiering/eviction.py`."""


@mutable
class ExtentList:
    """A partition's committed list. Its extents include the expired ones that are yet to be removed."""

    head: ListHead = field(factory=ListHead)
    extents: Extents = field(factory=Extents)

    @property
    def expired(self) -> int:
        """How many of the first extents are to be removed."""
        return len(self.extents) if self.head.is_closed else self.extents.index_of(self.head.start_offset)


_Change = tuple[ListHead, list[ShardRecord]]
"""A list's next head, and the records that go with it."""


@mutable(repr=False)
class ExtentShard:
    """The coordinator's state machine for the one partition of `__remote_extents`.

    As in Kafka's group coordinator, `handle` returns the records to write, and `apply` changes the state. Here a
    record is applied only once it is committed. A fork is a topic that starts with the records of its parent topic,
    by sharing the parent's objects.
    """

    image: Image
    home: Uuid
    """The id that marks objects in the store as belonging to this cluster."""
    on_garbage: Callable[[ObjectId | BundleId], None]
    """Called with each object or bundle that is no longer needed and can be deleted."""
    tails: Tails
    lists: dict[ListKey, ExtentList] = field(factory=dict)
    highest_version: int = 0
    """The highest list version that is committed."""
    object_bytes: int = 0
    """The size of the records in all objects that a list names."""
    _heirs: dict[ListKey, dict[ListKey, None]] = field(factory=dict)
    """For each partition that uploaded objects, the lists of the forks that share those objects."""
    _forks: tuple[int, dict[bytes, list[bytes]]] = field(factory=lambda: (-1, {}))
    """A cache: the offset of a metadata image, and the ids of each topic's forks in that image."""
    _given_version: int = 0
    """The highest list version that was given out, including versions that are not committed yet."""
    _pending: dict[ListKey, None] = field(factory=dict)
    """The lists that have an uncommitted write."""
    _untidy: dict[ListKey, None] = field(factory=dict)
    """The lists that may have to be closed, or have extents to remove."""
    _tidy_at: MonoNs = MonoNs(0)
    """No list is tidied before this time, so that a failed write is repeated only after a pause."""
    _has_started: bool = False

    def is_garbage(self, found: ObjectId) -> bool:
        """Return whether an object is this cluster's, and no list names it or ever will."""
        extent_list = self.lists.get((found.topic_id, found.partition))
        # A list that is created later gets a version above `highest_version`, so it can accept none of the earlier
        # uploads.
        current_version = self.highest_version + 1 if extent_list is None else extent_list.head.version
        return found.home == self.home and found.version < current_version and not self.is_named(found)

    def is_spent(self, found: BundleId) -> bool:
        """Return whether a bundle is this cluster's, and no tail has or ever will have a piece of it."""
        return found.home == self.home and self.tails.is_garbage((found.generation, found.nonce))

    def head_of(self, key: ListKey) -> ListHead | None:
        """Return the head of a list, if there is one."""
        extent_list = self.lists.get(key)
        return None if extent_list is None else extent_list.head

    def is_named(self, found: ObjectId) -> bool:
        """Return whether any list names an object."""
        uploader = found.topic_id, found.partition
        keys = (uploader, *self._heirs.get(uploader, ()))
        return any(key in self.lists and self.lists[key].extents.has(found) for key in keys)

    # ---- records -------------------------------------------------------------------------------------

    def apply(
        self, record: ShardRecord, offset: Offset, producer: ProducerIdAndEpoch | None, now: Now
    ) -> None:
        """Apply a committed record. A record of an unknown kind or size is skipped."""
        del offset, producer, now
        key, content = record
        # A key's first byte is the kind of the record. A record without content is a tombstone.
        key_shape = (key[0] if key else -1, len(key))
        size_bytes = None if content is None else len(content)
        head_sizes = (None, records.HEAD_VALUE.size)
        if key_shape == (records.HEAD, records.HEAD_KEY.size) and size_bytes in head_sizes:
            head = None if content is None else ListHead._make(records.HEAD_VALUE.unpack(content))
            self._apply_head(records.HEAD_KEY.unpack(key)[1:], head)
        elif key_shape == (records.EXTENT, records.EXTENT_KEY.size) and size_bytes in (None, EXTENT_BYTES):
            _, topic_id, partition, end_offset = records.EXTENT_KEY.unpack(key)
            self._apply_extent((topic_id, partition), end_offset, extents_in(content or b""))
        elif key_shape == (records.HIGHEST_VERSION, 1) and content is not None:
            self.highest_version = max(self.highest_version, int.from_bytes(content))
        elif key_shape == (records.BUNDLE, records.BUNDLE_KEY.size) and (size_bytes or 0) % PIECE_BYTES == 0:
            self._apply_bundle(records.BUNDLE_KEY.unpack(key)[1:], content)
        elif key_shape == (records.GENERATION, 1) and content is not None:
            self.tails.generation = max(self.tails.generation, int.from_bytes(content))
        elif key_shape == (records.PRODUCERS, records.HEAD_KEY.size):
            self.tails.keep_producers(records.HEAD_KEY.unpack(key)[1:], content)

    def _apply_bundle(self, bundle: tuple[int, int], rows: bytes | None) -> None:
        if rows is not None:
            self.tails.add(bundle, pieces_in(rows), self.head_of)
            return
        self.tails.remove(bundle)
        if self._has_started:
            self.on_garbage(BundleId(self.home, *bundle))

    def _apply_head(self, key: ListKey, head: ListHead | None) -> None:
        """Apply a list's head. The head is the last record of each decision about a list, so the write has ended."""
        self._pending.pop(key, None)
        self.tails.cover(key, head)
        if head is None:
            _, partition = key
            deleted = self.lists.pop(key, ExtentList())
            for topic_id in deleted.extents.bytes_by_uploader:
                uploader = topic_id, partition
                heirs = self._heirs.get(uploader, {})
                heirs.pop(key, None)
                if not heirs:
                    self._heirs.pop(uploader, None)
            return
        self.lists.setdefault(key, ExtentList()).head = head
        self.highest_version = max(self.highest_version, head.version)
        self._untidy[key] = None
        if head.has_leader and (parent := self._parent_of(key)) is not None:
            self._untidy[parent] = None  # its closing may have waited for this fork

    def _apply_extent(self, key: ListKey, end_offset: int, added: list[Extent]) -> None:
        if added:
            self.lists.setdefault(key, ExtentList())
        extent_list = self.lists.get(key)
        if extent_list is None:
            return
        removed = extent_list.extents.pop(end_offset)
        if removed is not None and not self.is_named(removed.object_id):
            self.object_bytes -= removed.size_bytes
        for extent in added:
            self.object_bytes += 0 if self.is_named(extent.object_id) else extent.size_bytes
            extent_list.extents.put(extent)
            uploader = (extent.topic_id, extent.partition)
            if uploader != key:
                self._heirs.setdefault(uploader, {})[key] = None
        if removed is not None and self._has_started and self.is_garbage(removed.object_id):
            self.on_garbage(removed.object_id)

    def apply_marker(self, marker: TransactionMarker, now: Now) -> None:
        """Ignore a marker: no transaction writes here."""

    def write_failed(self, decision: ShardDecision, now: Now) -> None:
        """Release the list or the tails of a failed write, so that they accept requests again."""
        if not decision.records:
            return
        last_key, _ = decision.records[-1]
        if last_key[0] != records.HEAD:  # every write to a list ends with the list's head
            self.tails.write_failed(decision.records, now)
        else:
            key: ListKey = records.HEAD_KEY.unpack(last_key)[1:]
            self._pending.pop(key, None)
            self._untidy[key] = None
            self._tidy_at = MonoNs(now.mono + RETRY_NS)

    def started(self, now: Now) -> None:
        """Report garbage from now on. Objects that the replayed log removed are found by a listing of the store."""
        del now
        self._has_started = True
        self.tails.started(self.head_of)

    def ended(self) -> Sequence[Reply]:
        """No request is parked."""
        return ()

    # ---- requests ------------------------------------------------------------------------------------

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> ShardDecision:
        """Decide an UpdateExtents."""
        del client, now
        request = event.body
        assert isinstance(request, UpdateExtentsRequest)
        written: list[ShardRecord] = []
        match request.operation:
            case ExtentOperation.COMMIT:
                response, written = self._commit(request.extents)
            case ExtentOperation.RETIRE:
                response = self._retire(request.extents)
            case ExtentOperation.COLLECT:
                response = self._collect(request.extents)
            case ExtentOperation.TAIL:
                response = self._tail(request)
            case _:
                response, written = self._operate_on_list(request)
        return ShardDecision(written, [Reply(event.conn, event.correlation, response)])

    def _operate_on_list(
        self, request: UpdateExtentsRequest
    ) -> tuple[UpdateExtentsResponse, list[ShardRecord]]:
        """Return the response and the records for an open, list, append, trim, cut or inherit."""
        key = request.topic_id, request.partition_index
        extent_list = self.lists.get(key) or ExtentList()
        change = self._refusal(key, extent_list, request) or self._change(key, extent_list, request)
        if isinstance(change, ErrorCode):
            return UpdateExtentsResponse(error_code=change), []
        head, other_records = change
        response = self._response(extent_list, head, request)
        if request.operation == ExtentOperation.LIST:
            return response, []
        if request.producers and head.end_offset > extent_list.head.end_offset:
            other_records.append(records.producers_record(key, request.producers))
        return response, self._written(key, head, other_records)

    def _tail(self, request: UpdateExtentsRequest) -> UpdateExtentsResponse:
        """Return a page of a diskless partition's tail.

        The shard answers only if it has applied the sender's open, so that no commit of a former leader is missing.
        """
        key = request.topic_id, request.partition_index
        head = self.head_of(key)
        if head is None or head.is_closed or head.version < request.list_version:
            return UpdateExtentsResponse(error_code=STALE)
        if head.leader_epoch != request.leader_epoch:
            return UpdateExtentsResponse(error_code=ErrorCode.FENCED_LEADER_EPOCH)
        response = self._response(self.lists[key], head, request)
        response.extents, response.has_more = self.tails.page(key, request.offset)
        response.wanted_offset = self.tails.end_offset(key, head)
        response.producers = self.tails.producers.get(key, b"")
        return response

    def _commit(self, rows: bytes) -> tuple[UpdateExtentsResponse, list[ShardRecord]]:
        """Decide which pieces of a bundle are accepted. The response has one byte for each piece, 1 if accepted.

        A bundle without an accepted piece is written too: the write proves that this shard is still current, and
        causes the bundle to be deleted.
        """
        is_whole = len(rows) % PIECE_BYTES == 0 and len(rows) <= PIECES_MAX * PIECE_BYTES
        pieces = pieces_in(rows) if is_whole else []
        tails = self.tails
        keys = dict.fromkeys(piece.key for piece in pieces)
        repeats_partition = len(keys) < len(pieces)
        bundles = dict.fromkeys(piece.bundle for piece in pieces)
        if repeats_partition or len(bundles) != 1:
            return UpdateExtentsResponse(error_code=ErrorCode.INVALID_REQUEST), []
        if any(key in self._pending or tails.is_pending(key) for key in keys):
            return UpdateExtentsResponse(error_code=BUSY), []
        bundle = pieces[0].bundle
        response = UpdateExtentsResponse(home=self.home, generation=tails.current_generation)
        is_next = [tails.continues(piece, self.head_of(piece.key)) for piece in pieces]
        if bundle in tails.bundles:
            # This is a retry after a lost response. An accepted piece now ends its tail. An empty piece has not
            # moved the tail's end, so it is judged as it was the first time.
            verdicts = zip(pieces, is_next, strict=True)
            response.extents = bytes(
                tails.ends_with(piece) if piece.size_bytes else ok for piece, ok in verdicts
            )
        elif tails.is_too_old(bundle):
            response.error_code = STALE
        else:
            response.extents = bytes(is_next)
            return response, [tails.commit(bundle, list(compress(pieces, is_next)))]
        return response, []

    def _collect(self, rows: bytes) -> UpdateExtentsResponse:
        if len(rows) % EXTENT_BYTES or len(rows) > REMOVALS_MAX * EXTENT_BYTES:
            return UpdateExtentsResponse(error_code=ErrorCode.INVALID_REQUEST)
        for extent in extents_in(rows):
            if self.is_garbage(extent.object_id):
                self.on_garbage(extent.object_id)
        return UpdateExtentsResponse()

    def _retire(self, rows: bytes) -> UpdateExtentsResponse:
        if len(rows) % PIECE_BYTES or len(rows) > PIECES_MAX * PIECE_BYTES:
            return UpdateExtentsResponse(error_code=ErrorCode.INVALID_REQUEST)
        for piece in pieces_in(rows):
            if self.tails.is_garbage(piece.bundle):
                self.on_garbage(BundleId(self.home, *piece.bundle))
            else:
                self.tails.retire(piece.bundle)
        return UpdateExtentsResponse()

    def _refusal(
        self, key: ListKey, extent_list: ExtentList, request: UpdateExtentsRequest
    ) -> ErrorCode | None:
        """Return the error for a request that may not read or change the list now, or None."""
        head = extent_list.head
        operation = request.operation
        if not ExtentOperation.OPEN <= operation <= ExtentOperation.INHERIT or request.offset < 0:
            return ErrorCode.INVALID_REQUEST
        if operation == ExtentOperation.LIST:
            return STALE if head.is_closed or key not in self.lists else None
        if not self._is_tiered(key):
            return ErrorCode.UNKNOWN_TOPIC_ID
        if key in self._pending or head.is_closed:
            return BUSY
        if self._is_outdated(key, head):
            self._untidy[key] = None
            return BUSY
        first_epoch = self._first_epoch(key)
        if request.leader_epoch < head.leader_epoch or 0 <= request.leader_epoch < first_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if request.leader_epoch < 0:
            return ErrorCode.INVALID_REQUEST
        # A fork cannot be opened until it has inherited its parent's extents.
        inherits_from = None if head.has_leader else self._parent_of(key)
        if operation == ExtentOperation.OPEN:
            return None if inherits_from is None else NOT_INHERITED
        if operation == ExtentOperation.INHERIT:
            if inherits_from is None:
                return STALE
            return BUSY if inherits_from in self._pending else None
        sender_has_opened = key in self.lists and request.leader_epoch == head.leader_epoch
        is_current = operation == ExtentOperation.TRIM or request.list_version == head.version
        return None if sender_has_opened and is_current else STALE

    def _change(
        self, key: ListKey, extent_list: ExtentList, request: UpdateExtentsRequest
    ) -> _Change | ErrorCode:
        """Return the head and the records that an admitted request gives a list, or the request's error."""
        head = extent_list.head
        offset = request.offset
        match request.operation:
            case ExtentOperation.OPEN:
                opened = head._replace(
                    version=self._next_version(),
                    leader_epoch=request.leader_epoch,
                    metadata_offset=max(head.metadata_offset, self.image.offset),
                )
                generation_records = self.tails.first_generation() if self._is_diskless(key) else []
                return opened, generation_records
            case ExtentOperation.APPEND:
                return self._appended(key, head, request.extents)
            case ExtentOperation.TRIM if offset > head.end_offset:
                emptied = head._replace(start_offset=offset, end_offset=offset, last_epoch=request.last_epoch)
                return emptied, []
            case ExtentOperation.TRIM:
                return head._replace(start_offset=max(head.start_offset, offset)), []
            case ExtentOperation.CUT if self._is_diskless(key):
                return ErrorCode.INVALID_REQUEST
            case ExtentOperation.CUT:
                return self._cut(key, extent_list, min(offset, head.end_offset))
            case ExtentOperation.INHERIT:
                return self._inherited(key, extent_list, request.leader_epoch)
            case _:
                return head, []

    def _inherited(self, key: ListKey, extent_list: ExtentList, leader_epoch: int) -> _Change:
        """Copy the next page of the parent's list to a fork.

        Nothing is copied from a closed list, because the removal of any of its extents may be decided already.
        """
        parent = self._parent_of(key)
        source = None if parent is None else self.lists.get(parent)
        if source is None or source.head.is_closed or not source.head.has_leader:
            source = ExtentList()
        step = next_step(extent_list.head, extent_list.extents, source.head, source.extents, REMOVALS_MAX)
        head = step.head._replace(
            version=self._next_version(),
            leader_epoch=leader_epoch if step.is_last else -1,
            metadata_offset=max(extent_list.head.metadata_offset, self.image.offset),
        )
        removals = [records.extent_tombstone(key, extent) for extent in step.removed]
        return head, [*removals, *(records.extent_record(key, extent) for extent in step.added)]

    def _appended(self, key: ListKey, head: ListHead, rows: bytes) -> _Change | ErrorCode:
        """Add an extent to a list. If the request has no extent, or a trim has passed it, only the version rises."""
        if len(rows) not in (0, EXTENT_BYTES):
            return ErrorCode.INVALID_REQUEST
        listed = self.lists[key].extents
        added = [
            extent
            for extent in extents_in(rows)
            if extent.end_offset > head.end_offset or listed.spans(extent)
        ]
        for extent in added:
            is_own = extent.home == self.home and (extent.topic_id, extent.partition) == key
            if not is_own or extent.version != head.version:
                return ErrorCode.INVALID_REQUEST
            if extent.end_offset > head.end_offset:
                head = head._replace(end_offset=extent.end_offset, last_epoch=extent.last_epoch)
        head = head._replace(version=self._next_version())
        return head, [records.extent_record(key, extent) for extent in added]

    def _cut(self, key: ListKey, extent_list: ExtentList, offset: int) -> _Change:
        """Remove the extents that end after an offset. If they exceed REMOVALS_MAX, remove only that many of the
        last.
        """
        extents = extent_list.extents
        head = extent_list.head
        kept = extents.index_of(offset)
        if len(extents) - kept > REMOVALS_MAX:
            kept = len(extents) - REMOVALS_MAX
            offset = extents.at(kept - 1).end_offset
            last_epoch = extents.at(kept - 1).last_epoch
        else:
            last_epoch = -1
        start = min(head.start_offset, offset)
        head = head._replace(
            version=self._next_version(), start_offset=start, end_offset=offset, last_epoch=last_epoch
        )
        return head, [records.extent_tombstone(key, extents.at(index)) for index in range(kept, len(extents))]

    def _response(
        self, extent_list: ExtentList, head: ListHead, request: UpdateExtentsRequest
    ) -> UpdateExtentsResponse:
        response = UpdateExtentsResponse(
            home=self.home,
            list_version=head.version,
            start_offset=head.start_offset,
            end_offset=head.end_offset,
            last_epoch=head.last_epoch,
            generation=self.tails.current_generation,
        )
        # For INHERIT this says that the fork has more pages to copy.
        response.has_more = not head.has_leader
        if request.operation in (ExtentOperation.OPEN, ExtentOperation.LIST):
            first = extent_list.extents.index_of(max(request.offset, head.start_offset))
            response.extents = extent_list.extents.rows(first, first + PAGE_EXTENTS)
            response.has_more = first + PAGE_EXTENTS < len(extent_list.extents)
        return response

    def _written(self, key: ListKey, head: ListHead | None, others: list[ShardRecord]) -> list[ShardRecord]:
        """Mark a list as having a pending write, and return the records of that write with the head last."""
        self._pending[key] = None
        return [*others, records.head_record(key, head)]

    def _next_version(self) -> int:
        self._given_version = max(self._given_version, self.highest_version) + 1
        return self._given_version

    def _topic_of(self, key: ListKey) -> TopicImage | None:
        topic_id, _ = key
        return self.image.topic_by_id(Uuid(topic_id))

    def _is_tiered(self, key: ListKey) -> bool:
        _, partition = key
        topic = self._topic_of(key)
        if topic is None or not 0 <= partition < len(topic.partitions):
            return False
        return is_tiered(self.image.own_config(topic.name))

    def _first_epoch(self, key: ListKey) -> int:
        """Return the leader epoch in which a partition's tiering was last switched off, or 0 if it never was."""
        topic = self._topic_of(key)
        _, partition = key
        return 0 if topic is None else first_tiering_epoch(self.image, topic.name, partition)

    def _is_outdated(self, key: ListKey, head: ListHead) -> bool:
        """Return whether tiering has been switched off since a list was last opened, even if it is on again.

        A list that a restore has written was never opened, and its leader epoch means nothing.
        """
        return head.metadata_offset >= 0 and 0 <= head.leader_epoch < self._first_epoch(key)

    def _is_diskless(self, key: ListKey) -> bool:
        topic = self._topic_of(key)
        return topic is not None and is_diskless(self.image.own_config(topic.name))

    def _parent_of(self, key: ListKey) -> ListKey | None:
        """Return the list from which a fork's partition inherits its extents, or None if it inherits none."""
        topic = self._topic_of(key)
        origin = None if topic is None else fork_origin(self.image, topic.name)
        _, partition = key
        if origin is None or partition >= origin.partitions:
            return None
        return origin.topic_id, partition

    def _has_parent_ended(self, key: ListKey) -> bool:
        """Return whether the tiering of a fork's parent has been switched off since the fork was created."""
        fork = self._topic_of(key)
        return fork is not None and has_parent_ended(self.image, fork.name)

    def _is_awaited(self, key: ListKey) -> bool:
        """Return whether a fork has yet to copy a list.

        A metadata image in which the parent is deleted or no longer tiered already has all of the parent's forks.
        """
        cached_offset, fork_ids_by_parent = self._forks
        if cached_offset != self.image.offset:
            pairs = ((origin.topic_id, fork.topic_id) for fork, origin in all_forks(self.image))
            fork_ids_by_parent = grouped(pairs)
            self._forks = self.image.offset, fork_ids_by_parent
        parent_id, partition = key
        forks = [(topic_id, partition) for topic_id in fork_ids_by_parent.get(parent_id, ())]
        if self._is_outdated(key, self.lists[key].head):  # a later fork waits for the new list instead
            forks = [fork_key for fork_key in forks if self._has_parent_ended(fork_key)]
        return any(
            self._parent_of(fork_key) == key
            and (fork_key not in self.lists or not self.lists[fork_key].head.has_leader)
            for fork_key in forks
        )

    # ---- removal -------------------------------------------------------------------------------------

    def metadata_changed(self, change: MetadataChange, now: Now) -> ShardDecision:
        """Look for lists whose topic is deleted or no longer tiered."""
        del now
        if change.deleted_topics:
            self._untidy |= dict.fromkeys(key for key in self.lists if not self._is_tiered(key))
        for name in change.changed_topics:
            topic = self.image.topic(name)
            if topic is not None and not is_tiered(self.image.own_config(name)):
                keys = ((topic.topic_id, index) for index in range(len(topic.partitions)))
                self._untidy |= dict.fromkeys(key for key in keys if key in self.lists)
        return ShardDecision()

    def deadline(self) -> MonoNs | None:
        """Return when the next list is tidied."""
        tails_deadline = self.tails.deadline()
        if not self._untidy:
            return tails_deadline
        return self._tidy_at if tails_deadline is None else min(tails_deadline, self._tidy_at)

    def tick(self, now: Now) -> ShardDecision:
        """Write the tails' due records, or tidy one list. A list with a pending write is queued again after that
        write.
        """
        if written := self.tails.due_records(now):
            return ShardDecision(written)
        if now.mono < self._tidy_at:
            return ShardDecision()
        for _ in range(min(len(self._untidy), REMOVALS_MAX)):
            key, _ = self._untidy.popitem()
            extent_list = self.lists.get(key)
            if (
                extent_list is not None
                and key not in self._pending
                and (written := self._tidied(key, extent_list))
            ):
                return ShardDecision(written)
        return ShardDecision()

    def _tidied(self, key: ListKey, extent_list: ExtentList) -> list[ShardRecord]:
        """Return the next clean-up records of a list: close it, remove expired extents, or delete it once it is
        empty.
        """
        head = extent_list.head
        # An image older than the one in which the list was opened may not show the topic as tiered yet.
        has_ended = self.image.offset >= head.metadata_offset and not self._is_tiered(key)
        has_ended = has_ended or self._is_outdated(key, head)
        if not head.is_closed and has_ended and not self._is_awaited(key):
            return self._written(key, head._replace(version=self._next_version(), is_closed=True), [])
        expired = [extent_list.extents.at(index) for index in range(min(extent_list.expired, REMOVALS_MAX))]
        if expired:
            return self._written(key, head, [records.extent_tombstone(key, extent) for extent in expired])
        if head.is_closed:
            producers = [records.producers_record(key, None)] if key in self.tails.producers else []
            return self._written(key, None, [*producers, records.version_record(self.highest_version)])
        return []


@mutable(repr=False)
class ExtentCoordinator:
    """The `Coordinator` of `__remote_extents`."""

    image: Image
    on_garbage: Callable[[ObjectId | BundleId], None]
    generation_ns: int
    topic: str = REMOTE_EXTENTS
    name: str = "extents"
    write_timeout_ms: int = 5_000

    def new_shard(self, _partition: ShardPartition, /) -> ExtentShard:
        """Create an empty shard."""
        return ExtentShard(self.image, home_of(self.image), self.on_garbage, Tails(self.generation_ns))

    def split(self, event: Requested, partition_count: int) -> dict[int, object]:
        """Give every request to the one shard."""
        del partition_count
        return {0: event.body}

    def merge(self, request: object, responses: Sequence[object]) -> object:
        """Return the one response."""
        del request
        return responses[0]

    def needs_stable_read(self, request: object) -> bool:
        """No request waits: responses show only committed state, and their own write."""
        del request
        return False

    def reveals_pending_writes(self, response: object) -> bool:
        """Return False: responses show only committed state, and their own write."""
        del response
        return False

    def unavailable_response(self, event: Requested, code: ErrorCode) -> object:
        """Return an error."""
        del event
        return UpdateExtentsResponse(error_code=code)

    def failed_response(self, response: object, code: ErrorCode) -> object:
        """Return an error."""
        del response
        return UpdateExtentsResponse(error_code=code)
