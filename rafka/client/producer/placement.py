"""The partitioning of records, and records and flushes that wait for metadata."""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate

from rafka.client.errors import RETRIABLE, BrokerError, ClientError, TimedOut, known
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.topology import TopicLeaders
from rafka.client.outputs import Pending
from rafka.client.partitioner import partition_of
from rafka.client.producer.batches import BatchDelivery, Delivery
from rafka.core.machine import Entropy
from rafka.core.record.builder import Record
from rafka.core.record.columns import RecordColumns
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now


@mutable
class SizedColumns:
    """Records that were sent together, with the size of each."""

    records: RecordColumns
    sizes: list[int]


Submitted = Record | SizedColumns
AnyDelivery = Delivery | BatchDelivery


@mutable
class UnplacedRecord:
    """Records that wait for metadata. partition: as requested; due: the deadline; number: the order of arrival."""

    record: Submitted
    delivery: AnyDelivery
    size_bytes: int
    partition: int | None
    due: MonoNs
    number: int


@mutable
class UnplacedQueue:
    """A topic's records that wait for metadata, in order. due: their earliest deadline."""

    records: list[UnplacedRecord]
    due: MonoNs


def set_aside(unplaced: dict[str, UnplacedQueue], one: UnplacedRecord) -> None:
    """Let records wait behind those of their topic."""
    if (queue := unplaced.get(one.delivery.topic)) is None:
        unplaced[one.delivery.topic] = _queue_of([one])
    else:
        queue.due = min(queue.due, one.due)
        queue.records.append(one)


def divided(
    records: Sequence[UnplacedRecord], partitions: Collection[int], now: Now
) -> tuple[list[UnplacedRecord], list[UnplacedRecord]]:
    """Divide a topic's records into those to partition or fail now, and those that wait for a new partition."""
    ready: list[UnplacedRecord] = []
    waiting: list[UnplacedRecord] = []
    for one in records:
        may_come = one.partition is not None and one.partition not in partitions and one.due > now.mono
        (waiting if may_come else ready).append(one)
    return ready, waiting


def resolved(
    unplaced: dict[str, UnplacedQueue], cluster: NetworkClient, now: Now
) -> Iterator[tuple[UnplacedRecord, ClientError | None]]:
    """Remove and yield the records whose metadata has arrived and, with an error, those that have timed out."""
    for topic, queue in list(unplaced.items()):
        found, records = cluster.topology.topics.get(topic), queue.records
        if found is not None and not found.error:
            del unplaced[topic]
            ready, waiting = divided(records, found.leaders, now)
            yield from ((one, None) for one in ready)
            if waiting:
                unplaced[topic] = _queue_of(waiting)
                cluster.refresh()
            continue
        is_final = found is not None and known(found.error) not in RETRIABLE
        if not is_final and queue.due > now.mono:
            continue  # there may be a turn for each record, so it must not visit them all
        if found is None:
            why = cluster.failure or "no broker returned metadata within topic_timeout_ms"
            error: ClientError = TimedOut(f"{topic}: {why}")
        else:
            error = BrokerError(found.error, topic)
        yield from ((one, error) for one in records if is_final or one.due <= now.mono)
        if waiting := [one for one in records if not is_final and one.due > now.mono]:
            unplaced[topic] = _queue_of(waiting)
        else:
            del unplaced[topic]
            cluster.untrack(topic)
            cluster.topology.topics.pop(topic, None)  # the next record fetches fresh metadata


def _queue_of(records: list[UnplacedRecord]) -> UnplacedQueue:
    return UnplacedQueue(records, min(one.due for one in records))


@mutable
class Flush:
    """A flush that waits for all records up to `last_record`. last_batch: None until each of them is in a batch."""

    pending: Pending[None]
    last_record: int
    last_batch: int | None = None

    def is_done(self, unplaced: Mapping[str, UnplacedQueue], latest: int, unsettled: Iterable[int]) -> bool:
        """Return whether all its records are settled. latest, unsettled: creation numbers of batches."""
        if self.last_batch is None and not self._awaits_metadata(unplaced):
            self.last_batch = latest
        last = self.last_batch
        return last is not None and all(serial > last for serial in unsettled)

    def _awaits_metadata(self, unplaced: Mapping[str, UnplacedQueue]) -> bool:
        """Return whether one of the flush's records waits for metadata. Each topic's records are in order."""
        return any(queue.records[0].number <= self.last_record for queue in unplaced.values())


@mutable
class StickyPartitioner:
    """Sends records without a key to one partition of a topic until a batch's worth of bytes went there.

    So batches fill sooner than if every record went elsewhere. Sources: KIP-480, KIP-794.
    """

    batch_bytes: int
    entropy: Entropy
    _chosen: dict[str, tuple[int, int]] = field(factory=dict)
    """By topic: the partition, and how many bytes are still to go there."""

    def partition(self, topic: TopicLeaders, key: bytes | None, size_bytes: int) -> int:
        """Return the partition for a record."""
        return self.choose(topic, size_bytes) if key is None else partition_of(key, len(topic.leaders))

    def choose(self, topic: TopicLeaders, size_bytes: int) -> int:
        """Return the partition for records without a key: one that has a leader, if any has."""
        partition, left = self._chosen.get(topic.name, (-1, 0))
        if left <= 0 or topic.leaders.get(partition, -1) < 0:
            choice = [index for index, leader in topic.leaders.items() if leader >= 0] or list(topic.leaders)
            if left <= 0 or partition not in choice:
                partition, left = choice[self.entropy.below(len(choice))], self.batch_bytes
        self._chosen[topic.name] = (partition, left - size_bytes)
        return partition

    def batches(
        self, topic: TopicLeaders, many: SizedColumns, partition: int | None
    ) -> Iterator[tuple[int, Sequence[int], int]]:
        """Divide records into batches, in order, and yield each one's partition, indices and size."""
        keys, sizes = many.records.keys, many.sizes
        if partition is not None or not keys:
            for start, end, size in _runs(sizes, self.batch_bytes):
                yield self.choose(topic, size) if partition is None else partition, range(start, end), size
            return
        chosen: dict[bytes | None, int] = {
            key: partition_of(key, len(topic.leaders)) for key in set(keys) if key is not None
        }
        if None in keys:
            chosen[None] = self.choose(
                topic, sum(size for key, size in zip(keys, sizes, strict=True) if key is None)
            )
        groups: dict[int, list[int]] = {}
        for index, key in enumerate(keys):
            groups.setdefault(chosen[key], []).append(index)
        for target, indices in groups.items():
            for start, end, size in _runs(map(sizes.__getitem__, indices), self.batch_bytes):
                yield target, indices[start:end], size


def _runs(sizes: Iterable[int], limit: int) -> Iterator[tuple[int, int, int]]:
    """Yield the start, end and size of each run of records within a limit. A larger record is a run of its own."""
    sums, start = list(accumulate(sizes, initial=0)), 0
    while start < len(sums) - 1:
        end = max(bisect_right(sums, sums[start] + limit) - 1, start + 1)
        yield start, end, sums[end] - sums[start]
        start = end
