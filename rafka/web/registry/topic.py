"""The schemas topic as a log with a conditional append.

A change that was decided with the log ending at offset N is written as the first batch of the idempotent producer
PRODUCER_BASE + N. A broker stores one first batch for each producer, so of all changes decided at N only one is
stored, and the others are decided again. docs/decisions/connectors.md (58) has the reasons.

A restore, an undelete or a failover can lose the last schemas, whose ids clients may have cached. Each of them raises
the leader epoch by far more than elections do. Such a "leap", a rise of LEAP_MIN or more, makes the image skip ids. A
"promotion" is the planned move of a mirrored topic to this cluster: it leaps too, but loses nothing.

The methods do no I/O themselves. They return generators of requests (`Steps`), which an admin client runs.
"""

from collections.abc import Callable
from itertools import groupby
from typing import TypeVar

import attrs

from rafka.client.admin import REQUEST_MS
from rafka.client.admin_requests import TopicToCreate, create_topics_request
from rafka.client.batches.fetch import FetchPosition, batches_in, fetch_partition
from rafka.client.batches.writer import BatchWriter
from rafka.client.configs import config_values, skip_refused
from rafka.client.consumer.completed_fetch import records_in
from rafka.client.errors import BrokerError, ClientError, Unanswered, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.offsets import EARLIEST, Position, TopicPartition, ask_leaders
from rafka.client.script import Steps, call, persist
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.record.builder import Record
from rafka.core.types import Uuid
from rafka.net.compression import Compression
from rafka.web.registry.image import LEAP_MIN, RegistryImage

T = TypeVar("T")
PRODUCER_BASE = 1 << 62
"""Far above the ids that a cluster hands out."""
FETCH_BYTES = 1 << 20
RELOAD_AFTER_MS = 3_600_000
"""An image that was not read for this long is loaded anew, because compaction may have removed tombstones."""
_IDS_REUSED = (
    "the ids of lost schemas may be given to others; import them again before new ones are registered"
)
_TAKEN = (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.DUPLICATE_SEQUENCE_NUMBER)
"""The errors that mean that another change has already been appended at the same offset."""


@attrs.define
class SchemasTopic:
    """Reads and appends to the schemas topic.

    It keeps an image for each topic id, because one name can mean several topics: each tenant has its own, and a
    topic can be created again.
    """

    name: str
    warn: Callable[[str], object]
    _images: dict[Uuid, tuple[RegistryImage, int]] = attrs.Factory(dict)
    """By topic id, with the time of the last read."""

    def read(self, topology: Topology, wall_ms: int) -> Steps[tuple[Uuid, RegistryImage]]:
        """Apply all committed records, and return the topic's id and image. A missing topic is created."""

        def once() -> Steps[tuple[Uuid, RegistryImage]]:
            topic_id = topology.topic_id(self.name)
            self._images = {
                key: entry for key, entry in self._images.items() if wall_ms - entry[1] < RELOAD_AFTER_MS
            }
            if topic_id not in self._images:
                yield from self._check_topic(topology)
                start = yield from self._start(topology)
                self._images.setdefault(topic_id, (RegistryImage(end=start, start=start), wall_ms))
            image = self._images[topic_id][0]
            while True:
                position = Position(image.end, image.last_epoch)
                records, after, end = yield from self._fetch(topology, topic_id, position)
                if after.offset > image.end:
                    image.last_epoch = after.leader_epoch
                for record in records:
                    if record.offset >= image.end and (reason := image.apply(record)):
                        self.warn(f"{self.name}: the record at offset {record.offset} is skipped: {reason}")
                image.end = max(image.end, after.offset)  # another script may be ahead
                if image.end >= end:
                    yield from self._note_epoch(image, topology)
                    self._images[topic_id] = image, wall_ms
                    return topic_id, image

        return self._at_leader(topology, once)

    def append(
        self, topology: Topology, topic_id: Uuid, end: int, records: list[Record], wall_ms: int
    ) -> Steps[bool]:
        """Append records atomically if the log still ends at `end`; return whether they are there."""
        partition, writer = TopicPartition(self.name, 0), BatchWriter((PRODUCER_BASE + end, 0))
        batches = {partition: writer.build(partition, records, wall_ms)}

        def once() -> Steps[bool]:
            if topology.topic_id(self.name) != topic_id:
                return False
            yield from self._check_topic(topology)
            outcome = (yield from writer.send(topology, batches, REQUEST_MS, lane="append"))[partition]
            if isinstance(outcome, BrokerError):
                if outcome.code not in _TAKEN:
                    raise BrokerError(outcome.raw_code, self.name, outcome.message)
            elif isinstance(outcome, ClientError):
                raise outcome
            # A duplicate is acknowledged too, so only the log tells whose batch is there.
            stored, after, _ = yield from self._fetch(topology, topic_id, Position(end))
            if after.offset <= end:
                raise Unanswered(f"{self.name}: offset {end} is not committed yet")
            return [(record.key, record.value) for record in stored[: len(records)]] == [
                (record.key, record.value) for record in records
            ]

        if (yield from persist(lambda: self._has_missed_leap(topology, topic_id))):
            return False
        return (yield from self._at_leader(topology, once))

    def _has_missed_leap(self, topology: Topology, topic_id: Uuid) -> Steps[bool]:
        """Whether the image was read with the metadata from before a failover, and so may reuse lost ids."""
        yield from fetch_metadata([self.name], topology)
        if topic_id not in self._images:
            return False
        image, _ = self._images[topic_id]
        return topology.epoch(self.name, 0) - image.leader_epoch >= LEAP_MIN

    def _at_leader(self, topology: Topology, attempt: Callable[[], Steps[T]]) -> Steps[T]:
        """Retry `attempt`. Fetch the metadata before each retry, and before the first try if no leader is known."""
        is_known = topology.leader(self.name, 0) >= 0

        def once() -> Steps[T]:
            nonlocal is_known
            if not is_known:
                yield from self._find_or_create(topology)
            is_known = False
            return (yield from attempt())

        return persist(once)

    def _find_or_create(self, topology: Topology) -> Steps[None]:
        """Fetch the topic's metadata, and create the topic if it is missing.

        It raises the metadata's error even after a creation, so that the caller retries with new metadata.
        """
        seen_before = set(topology.topics)
        metadata = yield from fetch_metadata([self.name], topology)
        code = metadata.topics[0].error_code
        if code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and metadata.brokers:
            if self.name in seen_before:
                self.warn(f"{self.name} was deleted, and is created again: {_IDS_REUSED}")
            replicas = min(3, len(metadata.brokers))
            settings = {
                "cleanup.policy": "compact",
                "min.insync.replicas": str(max(1, replicas - 1)),
                "unclean.leader.election.enable": "false",
            }
            wanted = TopicToCreate(self.name, 1, replicas, settings.items())
            response = yield from call(create_topics_request([wanted], REQUEST_MS), CreateTopicsResponse)
            (result,) = response.topics
            if result.error_code != ErrorCode.TOPIC_ALREADY_EXISTS:
                check(result.error_code, f"creating {self.name}", result.error_message)
        check(code, self.name)

    def _note_epoch(self, image: RegistryImage, topology: Topology) -> Steps[None]:
        """Tell the image the topic's leader epoch and, after a leap, whether a promotion can explain that."""
        leader_epoch = max(topology.epoch(self.name, 0), image.last_epoch)  # the topology may be outdated
        if leader_epoch != image.leader_epoch and leader_epoch >= LEAP_MIN:
            request = metadata_request([self.name])
            request.with_history = True
            (described,) = (yield from call(request, MetadataResponse)).topics
            image.promotion_epoch = described.promotion_epoch
        image.leader_epoch = leader_epoch

    def _check_topic(self, topology: Topology) -> Steps[None]:
        """Refuse a topic that would lose or reorder schemas."""
        if len(topology.topics[self.name].leaders) > 1:
            raise ClientError(f"{self.name} has several partitions: use a topic with one")
        settings = yield from config_values(TOPIC, [self.name], ["cleanup.policy"], on_refusal=skip_refused)
        if "delete" in settings.get(self.name, {}).get("cleanup.policy", ""):
            raise ClientError(
                f"retention would delete the schemas in {self.name}: set its cleanup.policy to compact"
            )

    def _start(self, topology: Topology) -> Steps[int]:
        """Return the topic's first offset, and warn if records are deleted."""
        partition = TopicPartition(self.name, 0)
        offsets, errors = yield from ask_leaders(topology, {partition: EARLIEST})
        if errors:
            raise errors[0]
        if start := offsets[partition].offset:
            self.warn(
                f"the records of {self.name} before offset {start} are deleted: import the lost schemas again"
            )
        return start

    def _fetch(
        self, topology: Topology, topic_id: Uuid, position: Position
    ) -> Steps[tuple[list[Record], Position, int]]:
        """Return records of one leader epoch, the position after them, and the high watermark."""
        offset = position.offset
        wanted = FetchPosition(
            TopicPartition(self.name, 0), topic_id, offset, last_epoch=position.leader_epoch
        )
        fetched = yield from fetch_partition(topology, wanted, FETCH_BYTES)
        if fetched is None:
            if self._images.pop(topic_id, None):
                self.warn(f"{self.name} no longer has the record before offset {offset}: reading it anew")
            raise Unanswered(f"{self.name} was truncated")
        try:
            batches = batches_in(fetched.records, offset, None, fetched.high_watermark)
            epochs = groupby(batches, lambda batch: batch.header.leader_epoch)
            records, after = records_in(next((same for _, same in epochs), ()), position, Compression())
        except CorruptRecord as error:
            raise ClientError(f"{self.name} is damaged at offset {offset}: {error}") from error
        if after.offset <= offset < fetched.high_watermark:
            raise Unanswered(f"{self.name}: the broker sends no records from offset {offset}")
        return records, after, fetched.high_watermark
