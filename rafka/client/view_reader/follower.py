"""Keeps an index equal to the committed records of a compacted topic."""

from collections.abc import Callable
from typing import Final

import attrs

from rafka.client.batches.fetch import (
    FetchLimits,
    FetchPosition,
    batches_in,
    fetch_request,
    fetch_results,
    has_hole,
)
from rafka.client.batches.ranges import FETCH_BYTES, committed_reader
from rafka.client.drivers.row_index import RowIndex
from rafka.client.errors import ClientError, Unanswered, check
from rafka.client.network.topology import Topology
from rafka.client.offsets import READ_COMMITTED, TopicPartition
from rafka.client.protections import look_up_protections
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import RequestStep, Steps
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.errors import ErrorCode
from rafka.core.record.compression import Codecs
from rafka.core.types import ZERO_UUID

PAUSE_MS_MAX: Final = 600_000
"""A first reading that has paused for longer starts again, since compaction may remove its tombstones meanwhile."""


@attrs.define
class _Cursor:
    """How far a partition has been read."""

    initial: range
    """The partition's offsets when the reading began. Compaction has left holes only in these."""
    offset: int
    last_epoch: int = -1
    """The leader epoch of the last batch, by which a leader tells whether its log still has that batch."""
    is_behind: bool = True


class TopicFollower:
    """The index of one topic, and the positions up to which it is filled.

    Scripts of several users may run `advance` at once. Each fetches with its own rights, and the first response for
    a position is stored, so a slow user holds up nobody.
    """

    def __init__(self, topic: str, now_ms: Callable[[], int], *, notes_changes: bool = False) -> None:
        self.topic = topic
        self._now_ms = now_ms
        self._notes_changes = notes_changes
        self._index: RowIndex | None = None
        self._topic_id = ZERO_UUID
        self._cursors: dict[TopicPartition, _Cursor] = {}
        """Empty if the topic must be read from its start. A new reading gets a new dict."""
        self._needs_metadata = False
        self._advanced_ms = 0
        self.headers_changed_ms = 0
        """When a row last had other headers than the one before it, as the first row of a view's new version has."""

    @property
    def index(self) -> RowIndex:
        """The rows. They are complete from the moment at which `advance` returns True until the script yields."""
        assert self._index is not None, "`advance` creates it"
        return self._index

    @property
    def has_changes(self) -> bool:
        """Whether the index has noted changes that nobody has taken."""
        return self._index is not None and self._index.has_changes

    def advance(self, topology: Topology, codecs: Codecs, wait_ms: int = 0) -> Steps[bool]:
        """Fetch once from each leader, and return whether the index is up to date. Raises ClientError.

        An index that is up to date waits for `wait_ms` for new records.
        """
        try:
            if not self._can_go_on(topology):
                yield from self._look_up(topology)
            cursors = self._cursors
            fetched = yield from self._fetch(topology, wait_ms)
            has_records = any(data.records for _, data in fetched)
            has_news = has_records or any(
                position.offset < data.last_stable_offset for position, data in fetched
            )
            if has_news and not self.index.is_secret:
                # Asked after the fetch, since the topic may have been encrypted just before these records.
                protections = yield from look_up_protections(topology, [self.topic])
                if any(topic.is_encrypted for topic in protections.values()):
                    self.index.keep_secret()
            for position, data in fetched:
                if cursors is self._cursors:
                    yield from self._take(topology, codecs, position, data, may_be_cut=has_records)
        except ClientError:
            self._needs_metadata = True
            raise
        self._advanced_ms = self._now_ms()
        is_behind = any(cursor.is_behind for cursor in cursors.values())
        return bool(cursors) and cursors is self._cursors and not is_behind

    def _can_go_on(self, topology: Topology) -> bool:
        is_first_reading = any(cursor.offset < cursor.initial.stop for cursor in self._cursors.values())
        if is_first_reading and self._now_ms() - self._advanced_ms > PAUSE_MS_MAX:
            self._cursors = {}
        if self._index and self._index.has_failed:
            self._cursors = {}
        return not self._needs_metadata and self._knows(topology)

    def _knows(self, topology: Topology) -> bool:
        has_all_partitions = topology.counts([self.topic]).get(self.topic) == len(self._cursors)
        return has_all_partitions and topology.topic_id(self.topic) == self._topic_id

    def _look_up(self, topology: Topology) -> Steps[None]:
        """Refresh the leaders, and begin a new reading unless the topic is still the one that was read."""
        ranges = yield from offset_ranges(topology, self.topic)
        self._needs_metadata = False
        if self._knows(topology):
            return
        if self._index is None or self._index.has_failed:
            self._index = RowIndex(notes_changes=self._notes_changes)
        self._index.clear()
        self._topic_id = topology.topic_id(self.topic)
        self._cursors = {partition: _Cursor(offsets, offsets.start) for partition, offsets in ranges.items()}
        self._advanced_ms = self._now_ms()

    def _fetch(self, topology: Topology, wait_ms: int) -> Steps[list[tuple[FetchPosition, PartitionData]]]:
        by_leader: dict[int, list[FetchPosition]] = {}
        for partition, cursor in self._cursors.items():
            if (leader := topology.leader(*partition)) not in topology.addresses:
                raise Unanswered(f"{partition} has no leader now")
            position = FetchPosition(partition, self._topic_id, cursor.offset, last_epoch=cursor.last_epoch)
            by_leader.setdefault(leader, []).append(position)
        is_behind = any(cursor.is_behind for cursor in self._cursors.values())
        limits = FetchLimits(FETCH_BYTES, FETCH_BYTES, READ_COMMITTED, 0 if is_behind else wait_ms)
        lane = "follow" if wait_ms else ""  # a waiting fetch would hold up the requests behind it
        replies = yield [
            RequestStep(fetch_request(positions, limits), leader, lane)
            for leader, positions in by_leader.items()
        ]
        fetched = []
        for positions, reply in zip(by_leader.values(), replies, strict=True):
            if isinstance(reply, ClientError):
                raise reply
            assert isinstance(reply, FetchResponse)
            check(reply.error_code, self.topic)
            results = fetch_results(positions, reply)
            if len(results) < len(positions):
                raise Unanswered(f"{self.topic}: a quota throttles this client")
            fetched += results
        return fetched

    def _take(
        self,
        topology: Topology,
        codecs: Codecs,
        position: FetchPosition,
        data: PartitionData,
        *,
        may_be_cut: bool,
    ) -> Steps[None]:
        """Store one partition's part of a response. With `may_be_cut`, other partitions may have filled it."""
        cursors = self._cursors
        cursor = cursors[position.place]
        if data.error_code != ErrorCode.OFFSET_OUT_OF_RANGE:
            check(data.error_code, self.topic)
        has_lost_records = (
            data.diverging_epoch.end_offset >= 0 or data.log_start_offset > cursor.initial.start
        )
        if data.error_code or has_lost_records:
            self._cursors = {}
            return
        batches = batches_in(data.records, position.offset, data.aborted_transactions, data.high_watermark)
        next_offset = batches[-1].header.last_offset + 1 if batches else position.offset
        if not batches and not may_be_cut and next_offset < data.last_stable_offset:
            # This reader waits for an object store, and crosses a hole at the log's end.
            reader = committed_reader(position.place, range(next_offset, data.last_stable_offset))
            batches = yield from reader.fetch(topology)
            next_offset = reader.offset
        if cursors is not self._cursors:
            return
        if cursor.offset != position.offset:  # another script was faster
            cursor.is_behind |= cursor.offset < data.last_stable_offset
            return
        if has_hole(batches, range(max(cursor.offset, cursor.initial.stop), next_offset)):
            self._cursors = {}  # compaction has overtaken the reading, and may have removed a tombstone
            return
        records = [row for batch in batches for row in batch.rows(codecs, cursor.offset, next_offset)]
        if records:
            headers = self.index.last_headers
            self.index.apply(position.place.partition, records)
            if self.index.last_headers != headers:
                self.headers_changed_ms = self._now_ms()
        cursor.offset = next_offset
        cursor.last_epoch = batches[-1].header.leader_epoch if batches else cursor.last_epoch
        cursor.is_behind = next_offset < data.last_stable_offset
