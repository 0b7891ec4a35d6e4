"""The fast path of Produce, which gives the same result as the general path (`produce.py`) with less work.

It serves a `PlainProduce`, which is a request for partitions of one topic. It also serves decoded requests: those for
several topics, and those that have waited in the backlog, such as the parts of a request for very many partitions.
It checks all batches in one pass and appends them in a second. It never rejects a batch: if any batch or partition
is unusual, nothing is appended, and the whole request is left to the general path. A small batch in a transaction,
or for a topic that sets its timestamps or recompresses it, gets the general path's checks here, but no messages are
built for it.

`produce_waiters.py` makes the appended requests wait for their commits.
"""

from collections.abc import Callable, Sequence

from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.config.log import DECOMPRESSED_BYTES_MAX, LogConfig
from rafka.core.events import Requested
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.node.partitions import CheckedBatch, Partitions
from rafka.core.node.requests.produce_waiters import DecodedProduce, ProduceWaiters
from rafka.core.node.routing.produce_messages import topic_results
from rafka.core.node.validation.acceptance import timed
from rafka.core.node.validation.backlog import Backlog
from rafka.core.node.validation.division import PART_PARTITIONS
from rafka.core.node.validation.validator import IDS_FROM, SMALL_BYTES
from rafka.core.plain_produce import (
    PLAIN_FROM,
    PLAIN_PARTITIONS_MAX,
    PlainBatch,
    PlainHead,
    PlainProduce,
)
from rafka.core.record.batch import CRC_STARTS, Batch, Header
from rafka.core.record.crc32c import summed
from rafka.core.record.scan import UNREAD, UNUSUAL, scan_batch
from rafka.core.record.stream import HEADERS_MAX, TURN_NS
from rafka.core.record.validate import (
    TWIN_BATCH_NS,
    TWIN_ITEM_NS,
    BatchRejection,
    check_header,
    one_batch,
    scan_usual,
)
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable
from rafka.core.types import ZERO_UUID, Now
from rafka.speedups import hot

Target = tuple[Partition, memoryview]
"""A partition, and the records that a request has for it."""


@hot
@mutable(repr=False)
class ProduceFastPath:
    """Checks and appends plain produces."""

    partitions: Partitions
    backlog: Backlog
    waiters: ProduceWaiters
    is_verified: Callable[[str, Partition, Header], bool]
    """Whether a transactional batch needs no coordinator."""

    @hot
    def try_plain(self, produce: PlainProduce, now: Now) -> bool:
        """Append a plain produce. Return False if nothing was done, so that it needs the general path."""
        if produce.conn in self.backlog.queues:
            return False
        head = produce.head
        targets = self._targets(
            head.topic_id if head.api_version >= IDS_FROM else head.topic, produce.batches
        )
        batches = None if targets is None else self._check(produce, targets, now)
        if batches is None:
            return False
        self._append(produce, batches, now)
        return True

    def try_topics(self, event: Requested, request: ProduceRequest, now: Now) -> bool:
        """Like `try_plain`, for a request to several topics, which the session has decoded in full."""
        return event.conn not in self.backlog.queues and self.try_decoded(event, request, now)

    def try_decoded(self, event: Requested, request: ProduceRequest, now: Now) -> bool:
        """Like `try_topics`, for a request or a part before which nothing of its connection waits in the backlog."""
        targets = self._decoded_targets(event, request)
        if targets is None:
            return False
        produce = _produce_of(event, request)
        batches = self._check(produce, targets, now)
        if batches is None:
            return False
        # The parts of a divided request may be committed in any order, so each takes its place in the response now.
        produce.response = self.backlog.divided.response_for(event)
        produce.response.responses += [topic for topic, _ in produce.topics]
        self._append(produce, batches, now)
        return True

    def try_shared(self, produces: Sequence[PlainProduce], offset_deltas: Sequence[int], now: Now) -> bool:
        """Like `try_plain`, for several produces whose records have been combined into the one batch of the first.

        `offset_deltas` says where the records of each produce begin in that batch.
        """
        first, queues = produces[0], self.backlog.queues
        if queues and any(produce.conn in queues for produce in produces):
            return False
        partition = self.partitions.find(first.head.topic, first.batches[0][0])
        if partition is None or not self.try_plain(first, now):
            return False
        index, base_offset, log_append_time_ms, log_start_offset = first.results[0]
        for produce, offset_delta in zip(produces[1:], offset_deltas[1:], strict=True):
            produce.results = [(index, base_offset + offset_delta, log_append_time_ms, log_start_offset)]
            self.waiters.share(produce, partition, base_offset + offset_delta, now)
        return True

    # ---- checking ----------------------------------------------------------------------------------

    @hot
    def _targets(self, topic: str | bytes, batches: list[PlainBatch]) -> list[Target] | None:
        """Find the partition of each of a topic's batches; None if there is no batch, or one may not be written."""
        hosted = self.partitions.by_name_or_id(topic)
        if hosted is None or not batches:
            return None
        try:
            targets = [(hosted[index], view) for index, view in batches]
        except KeyError:
            return None
        return None if targets[0][0].topic in INTERNAL_TOPICS else targets

    def _decoded_targets(self, event: Requested, request: ProduceRequest) -> list[Target] | None:
        """Like `_targets`, for all topics of a decoded request."""
        if event.api_version < PLAIN_FROM or request.acks not in (1, -1):
            return None
        targets: list[Target] = []
        for topic in request.topic_data:
            name_or_id = topic.topic_id if event.api_version >= IDS_FROM else topic.name
            topic_targets = self._targets(name_or_id, _plain_batches(topic))
            if topic_targets is None or len(targets) + len(topic_targets) > PLAIN_PARTITIONS_MAX:
                return None
            targets += topic_targets
        return targets or None

    @hot
    def _check(self, produce: PlainProduce, targets: list[Target], now: Now) -> list[CheckedBatch] | None:
        """Return the batches to append, or None if the request needs the general path.

        Neither a log nor the request changes before the last check, since any batch may send all of them to the
        general path.
        """
        head = produce.head
        if (head.options is not None and not head.options.allows_plain()) or not _may_take_at_once(targets):
            return None
        # Validation may take only so much of a turn for each connection. A request that begins within that share may
        # take as much again, because giving up halfway would waste the work so far.
        earlier_ns = self.backlog.spent.get(produce.conn, 0)
        allowed_ns = TURN_NS if earlier_ns <= TURN_NS else 0
        spent_ns = 0
        checked: list[CheckedBatch] = []
        size_bytes = 0
        may_change = False
        for target in targets:
            partition, view = target
            if partition.append_refusal(head.acks, now) is not None:
                return None
            log = partition.log
            config = log.config
            if config.stores_unchanged and head.transactional_id is None:
                # These checks repeat those of `one_batch`, `check_header`, `needs_records` and `accept`.
                items = scan_batch(
                    view,
                    config.batch_bytes_max,
                    now.wall + config.message_timestamp_after_max_ms,
                    HEADERS_MAX if config.scans_with_header else 0,
                    config.cleanup_compact,
                )
                if items == UNUSUAL:
                    return None
                header = Header(view)
                if (
                    (not head.is_built_here and summed(view[CRC_STARTS:], 0) != header.crc)
                    or (header.attributes and config.max_decompressed_message_bytes != DECOMPRESSED_BYTES_MAX)
                    or (log.transactions is not None and log.has_open_transaction(header.producer_id))
                ):
                    return None
            else:
                items, may_change = UNREAD, True
                small_header = _small_batch_header(view, config)
                if small_header is None or not self._fits_transaction(partition, small_header, head):
                    return None
                header = small_header
            if (config.encryption_key_ids and log.lacks_key) or (
                header.producer_id >= 0 and log.producers.check(header) is not None
            ):
                return None
            if items == UNREAD:
                batch, cost_ns = self._read_records(
                    produce, partition, (view, header), allowed_ns - spent_ns, now
                )
                if batch is None:
                    return None
                view, header = batch
            else:
                cost_ns = TWIN_BATCH_NS + items * TWIN_ITEM_NS
            spent_ns += cost_ns
            if spent_ns > allowed_ns:
                return None
            checked.append((partition, view, header))
            size_bytes += len(view)
        if not self.partitions.space.has_plenty(len(checked), size_bytes):
            return None
        if spent_ns:
            self.backlog.spent[produce.conn] = earlier_ns + spent_ns
        return [_with_time(batch, now) for batch in checked] if may_change else checked

    def _read_records(
        self, produce: PlainProduce, partition: Partition, batch: Batch, spare_ns: int, now: Now
    ) -> tuple[Batch | None, int]:
        """Validate the records that `scan_batch` has not read, if they are to be read. See `validate_at_once`."""
        validator, config = self.backlog.validator, partition.log.config
        if config.stores_unchanged and produce.head.transactional_id is None:
            if config.reads_all and not config.checks_schemas:
                cost_ns = scan_usual(batch[0], batch[1], config, validator.codecs, partition.topic)
                if cost_ns:
                    return batch, cost_ns
            if not validator.may_read(produce.conn, config, now):
                return batch, 0
        return validator.validate_at_once(produce.conn, partition, batch, now, spare_ns)

    def _fits_transaction(self, partition: Partition, header: Header, head: PlainHead) -> bool:
        """Return whether a batch is inside its producer's open transaction, or has none and needs none."""
        if head.transactional_id is None:
            return not (header.is_transactional or partition.log.has_open_transaction(header.producer_id))
        return header.is_transactional and self.is_verified(head.transactional_id, partition, header)

    # ---- appending ---------------------------------------------------------------------------------

    def _append(self, produce: PlainProduce, batches: list[CheckedBatch], now: Now) -> None:
        produce.results = self.partitions.append_each(batches, now)
        self.waiters.wait(produce, batches, now)


def _may_take_at_once(targets: list[Target]) -> bool:
    """Return whether the partitions are all different, and can all be written in one turn."""
    if len(targets) == 1:
        return True
    if len(dict(targets)) < len(targets):
        return False
    # Creating the first files of so many logs takes several turns.
    return len(targets) <= PART_PARTITIONS or all(
        partition.log.active is not None for partition, _ in targets
    )


def _with_time(batch: CheckedBatch, now: Now) -> CheckedBatch:
    """Give a batch the timestamp that its topic asks for."""
    partition, view, header = batch
    config = partition.log.config
    return batch if config.stores_unchanged else (partition, *timed((view, header), config, now))


def _plain_batches(topic: TopicProduceData) -> list[PlainBatch]:
    """Return a topic's batches; none if any is null, cannot be changed in place, or has options (`core/append.py`)."""
    batches: list[PlainBatch] = []
    for data in topic.partition_data:
        records = data.records
        if type(data) is not PartitionProduceData or not isinstance(records, memoryview) or records.readonly:
            return []
        batches.append((data.index, records))
    return batches


def _produce_of(event: Requested, request: ProduceRequest) -> DecodedProduce:
    produce = DecodedProduce()
    produce.conn, produce.correlation, produce.batches = event.conn, event.correlation, []
    produce.head = PlainHead(
        event.api_version,
        event.client_id,
        request.acks,
        request.timeout_ms,
        "",
        ZERO_UUID,
        transactional_id=request.transactional_id,
    )
    produce.topics = [
        (topic_results(topic.name, topic.topic_id, []), len(topic.partition_data))
        for topic in request.topic_data
    ]
    return produce


def _small_batch_header(view: memoryview, config: LogConfig) -> Header | None:
    """Return the header of a batch in a transaction, or of one that may change, if the general path accepts that."""
    if not config.allows_plain or len(view) > SMALL_BYTES:
        return None
    batch = one_batch(view)
    if (
        isinstance(batch, BatchRejection)
        or len(batch[0]) != len(view)
        or check_header(batch[1], config) is not None
    ):
        return None
    return batch[1]
