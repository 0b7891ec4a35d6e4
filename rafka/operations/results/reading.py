"""Reads the committed records of partitions up to given offsets, one fetch at a time."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from rafka.client.blocking import Admin
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import READ_COMMITTED, TopicPartition
from rafka.client.reports.records import FetchedBatch, fetch_batches
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import Steps
from rafka.client.views import stable_offsets
from rafka.core.errors import RafkaError
from rafka.core.record.reader import RecordRow
from rafka.net.compression import Compression
from rafka.operations.session import ClusterSession

FETCH_BYTES: Final = 1 << 20
_TRANSACTION_POLL_S: Final = 0.1


def stored_ranges(session: ClusterSession, topics: Iterable[str]) -> dict[TopicPartition, range]:
    """Return the offsets that each partition of some topics has now, up to the high watermark."""
    ranges: dict[TopicPartition, range] = {}
    for topic in topics:
        ranges |= session.perform(offset_ranges, topic)
    return ranges


def has_processed(admin: Admin, group_id: str, ranges: Mapping[TopicPartition, range]) -> bool:
    """Whether a group has committed its work on some ranges of offsets."""
    committed = admin.group_offsets(group_id)
    return all(
        max(committed.get(partition, 0), offsets.start) >= offsets.stop
        for partition, offsets in ranges.items()
    )


class CommittedReader:
    """A position in a partition, from which committed records are read."""

    def __init__(
        self, session: ClusterSession, partition: TopicPartition, offset: int, fetch_bytes: int = FETCH_BYTES
    ) -> None:
        self._session = session
        self._fetch_bytes = fetch_bytes
        self.partition = partition
        self.offset = offset
        self.leader_epoch = -1
        """The leader epoch of the last batch that was read."""

    def batches(self, end: int) -> Iterator[list[RecordRow]]:
        """Yield the records before an offset. An open transaction is waited for. Raises RafkaError."""
        codecs = Compression()
        while self.offset < end:
            fetched = self._session.perform(self._fetch) or self._fetch_when_stable(end)
            if not fetched:  # the last records have been compacted or erased
                self.offset = end
            for batch in fetched:
                if batch.header.base_offset >= end:
                    self.offset = end
                    return
                yield batch.rows(codecs, self.offset, end)
                self.offset = min(end, max(self.offset, batch.header.last_offset) + 1)
                self.leader_epoch = batch.header.leader_epoch

    def _fetch_when_stable(self, end: int) -> list[FetchedBatch]:
        session = self._session
        partition = self.partition
        while True:
            stored = stored_ranges(session, [partition.topic]).get(partition, range(0))
            if stored.start > self.offset or stored.stop < end:
                raise RafkaError(f"{partition} has lost records while it was read: try again")
            if session.perform(stable_offsets, [partition])[partition] >= end:
                return session.perform(self._fetch)
            session.sleep(_TRANSACTION_POLL_S)

    def _fetch(self, topology: Topology) -> Steps[list[FetchedBatch]]:
        yield from fetch_metadata([self.partition.topic], topology)
        return (
            yield from fetch_batches(topology, self.partition, self.offset, self._fetch_bytes, READ_COMMITTED)
        )


def committed_batches(
    session: ClusterSession, partition: TopicPartition, offsets: range
) -> Iterator[list[RecordRow]]:
    """Yield the committed records in a range of offsets. Raises RafkaError."""
    return CommittedReader(session, partition, offsets.start).batches(offsets.stop)
