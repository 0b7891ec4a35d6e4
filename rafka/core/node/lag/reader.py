"""Computes consumer lag on a partition's leader: the number and age of unread records, and their time to live.

The age comes from the header of the first unread batch. Markers, aborted batches and batches that compaction has
emptied are skipped, because a consumer that has read everything may never commit past them. Headers are read one at
a time and cached, so a group that stands still costs no reads.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from rafka.core.api.describe_lag_request import DescribeLagRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.log import INT64_MAX
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.log.log import Log
from rafka.core.node.context import NodeContext
from rafka.core.node.lag.messages import OffsetLag, ReadOffset, lag_response, offsets_in
from rafka.core.record.batch import Header
from rafka.core.replication.partition import Partition
from rafka.core.script import Script, run
from rafka.core.types import Now, Uuid

SKIPPED_MAX: Final = 32
"""After this many batches without records to read, the next one gives the age whatever it holds."""
CACHED_MAX: Final = 100_000
"""A full cache takes no more headers. Evicting would make every offset miss, because they are asked in a cycle."""
CACHE_PERIOD_NS: Final = 60_000_000_000
"""A header that was not used for a whole such period is dropped."""
READS_MAX: Final = 64
"""The most requests that are served at once."""
RATE_WINDOW_NS: Final = 60_000_000_000
"""The window over which a log's growth is measured, to estimate when retention.bytes reaches a record."""

OffsetLags = dict[ReadOffset, OffsetLag]


class _LogEnd(NamedTuple):
    """The position of a log's end at one time: the base offset and the size of its newest segment."""

    at_ns: int
    base_offset: int
    size_bytes: int


class LagReader:
    """Measures lag in the partitions that this broker leads."""

    def __init__(self, node: NodeContext) -> None:
        self._out = node.out
        self._partitions = node.partitions
        self._serving = 0
        self._headers: dict[tuple[object, ...], Header] = {}
        """The headers that were used in the current period.

        The key has the leader epoch and the log's generation, so a truncation or a compaction makes old entries miss.
        """
        self._earlier_headers: dict[tuple[object, ...], Header] = {}
        """The headers that were last used in the previous period."""
        self._period_ends_at = 0
        self._ends: dict[tuple[Uuid, int], tuple[_LogEnd, _LogEnd]] = {}
        """The ends of each log with a size limit, at the start of the previous and of the current window."""

    def handle(self, request: Requested, _client: ClientIdentity, now: Now) -> None:
        """Answer a DescribeLag."""
        assert isinstance(request.body, DescribeLagRequest)
        offsets = offsets_in(request.body)
        if offsets is None or self._serving >= READS_MAX:
            code = ErrorCode.INVALID_REQUEST if offsets is None else ErrorCode.THROTTLING_QUOTA_EXCEEDED
            self._out.effects.append(Reply(request.conn, request.correlation, lag_response({}, code)))
            return
        self._serving += 1
        self.read(offsets, partial(self._reply, request), now)

    def _reply(self, request: Requested, lags: OffsetLags, _now: Now) -> None:
        self._serving -= 1
        self._out.effects.append(Reply(request.conn, request.correlation, lag_response(lags, ErrorCode.NONE)))

    def read(
        self, offsets: Sequence[ReadOffset], on_done: Callable[[OffsetLags, Now], None], now: Now
    ) -> None:
        """Pass the lags to `on_done`, without those of partitions that are led elsewhere or cannot be read."""
        if now.mono >= self._period_ends_at:
            self._forget_unused(now)
        run(self._lags(offsets, now), self._out, on_done)

    def _forget_unused(self, now: Now) -> None:
        self._period_ends_at = now.mono + CACHE_PERIOD_NS
        self._earlier_headers = self._headers
        self._headers = {}
        self._ends = {
            key: ends for key, ends in self._ends.items() if self._partitions.by_key(*key) is not None
        }

    def _led(self, topic: str, index: int) -> Partition | None:
        partition = self._partitions.find(topic, index)
        return (
            None
            if partition is None or partition.following is not None or partition.log.is_offline
            else partition
        )

    def _lags(self, offsets: Sequence[ReadOffset], now: Now) -> Script[OffsetLags]:
        lags: OffsetLags = {}
        for topic, index, offset in offsets:
            partition = self._led(topic, index)
            if partition is None:
                continue
            start, end = max(offset, partition.log.earliest_offset), partition.high_watermark
            if partition.log.is_remote(start):
                if (lag := self._remote_lag(partition, offset, now)) is not None:
                    lags[topic, index, offset] = lag
                continue
            header = yield from self._first_unread(partition, start, end)
            if isinstance(header, ErrorCode):
                continue
            age_ms, retention_ms = 0, -1
            if header is not None:
                written_ms = header.base_timestamp if header.lacks_max_timestamp else header.max_timestamp
                age_ms = -1 if written_ms < 0 else max(0, now.wall - written_ms)
                retention_ms = self._retention_ms(partition, header.last_offset, now)
            lags[topic, index, offset] = OffsetLag(max(0, end - start), start - offset, age_ms, retention_ms)
        return lags

    def _remote_lag(self, partition: Partition, offset: int, now: Now) -> OffsetLag | None:
        """Return the lag at an offset in the object store, without a read.

        The record's time is interpolated within its extent, the range of offsets that is stored in the same object.
        """
        log = partition.log
        start = max(offset, log.earliest_offset)
        extent = None if log.remote is None else log.remote.extents.after(start)
        if extent is None:
            return None
        fraction = max(0, start - extent.start_offset) / (extent.end_offset - extent.start_offset)
        written_ms = extent.first_timestamp + int(fraction * (extent.max_timestamp - extent.first_timestamp))
        age_ms = -1 if extent.first_timestamp < 0 else max(0, now.wall - written_ms)
        retention_ms = self._retention_ms(partition, start, now)
        return OffsetLag(max(0, partition.high_watermark - start), start - offset, age_ms, retention_ms)

    def _first_unread(self, partition: Partition, offset: int, end: int) -> Script[Header | ErrorCode | None]:
        """Return the header of the first batch that a consumer would get between two offsets, or None."""
        log, skipped = partition.log, 0
        while offset < end:
            key = partition.topic_id, partition.index, partition.leader_epoch, log.generation, offset
            cached = self._headers.get(key) or self._earlier_headers.pop(key, None)
            header = cached or (yield from log.batch_header(offset))
            if isinstance(header, ErrorCode):
                return header
            if self._led(partition.topic, partition.index) is not partition:
                return ErrorCode.NOT_LEADER_OR_FOLLOWER
            if len(self._headers) + len(self._earlier_headers) < CACHED_MAX:
                self._headers[key] = header
            if skipped == SKIPPED_MAX or _is_delivered(log, header):
                return header
            offset = header.last_offset + 1
            skipped += 1
        return None

    def _retention_ms(self, partition: Partition, offset: int, now: Now) -> int:
        """Return the time until retention by age or by size reaches an offset; -1 for never."""
        log = partition.log
        times = [log.time_left_ms(offset, now.wall)]
        bytes_left = log.bytes_left(offset)
        if bytes_left == 0:
            return 0
        if bytes_left is not None and (rate := self._bytes_per_ms(partition, now)) > 0:
            times.append(int(bytes_left / rate))
        return min((min(time_ms, INT64_MAX) for time_ms in times if time_ms is not None), default=-1)

    def _bytes_per_ms(self, partition: Partition, now: Now) -> float:
        """Return a log's growth over the last one or two windows; 0 at the first call."""
        segments, key = partition.log.summaries(), (partition.topic_id, partition.index)
        if not segments:
            return 0
        end = _LogEnd(now.mono, segments[-1].base_offset, segments[-1].size_bytes)
        older, newer = self._ends.get(key, (end, end))
        if now.mono - newer.at_ns >= RATE_WINDOW_NS:
            older, newer = newer, end
        self._ends[key] = older, newer
        size_bytes = partition.log.bytes_after(older.base_offset, older.size_bytes)
        return size_bytes * 1e6 / (now.mono - older.at_ns) if now.mono > older.at_ns else 0


def _is_delivered(log: Log, header: Header) -> bool:
    """Whether a batch has records for every consumer, unless its open transaction is aborted later."""
    if header.is_control or header.count == 0:
        return False
    if not header.is_transactional or log.transactions is None:
        return True
    aborted = log.transactions.aborted.overlapping(header.base_offset, header.last_offset + 1)
    return all(producer_id != header.producer_id for producer_id, _, _ in aborted)
