"""Finds the records that turn the table in a query's topic into the table of its new version."""

import sqlite3
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import msgspec

from rafka.client.blocking import Admin
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import EARLIEST, ISOLATION_LEVELS, LATEST, TopicPartition
from rafka.client.partitioner import partition_of
from rafka.client.reports.records import FetchedBatch, fetch_batches
from rafka.client.script import Steps
from rafka.client.views import FETCH_BYTES, LINEAGE_HEADER
from rafka.core.record.reader import Headers, RecordRow
from rafka.net.compression import Compression

_READ_COMMITTED = ISOLATION_LEVELS.index("read_committed")
_WAIT_S = 0.2
_CHANGED = """
SELECT part, key, NULL, headers, NULL FROM old
WHERE NOT EXISTS (SELECT 1 FROM new WHERE (new.part, new.key) = (old.part, old.key))
UNION ALL
SELECT part, key, new.value, new.headers, new.time FROM new LEFT JOIN old USING (part, key)
WHERE new.value IS NOT old.value OR new.headers IS NOT old.headers
"""
"""The tombstones, which keep the headers that describe their keys, and then the rows that are new or have changed."""
_decode_headers = msgspec.msgpack.Decoder(tuple[tuple[str, bytes | None], ...]).decode


class ChangedRow(NamedTuple):
    """A record for the query's topic."""

    partition: int
    key: bytes
    value: bytes | None
    headers: Headers
    timestamp: int | None


class TopicDifference:
    """Holds the rows of two topics in a temporary database, since they may not fit into memory."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self._database = sqlite3.connect("")
        for table in ("old", "new"):
            self._database.execute(
                f"CREATE TABLE {table} (part, key, value, headers, time, PRIMARY KEY (part, key))"
            )

    def read(self, old: Sequence[TopicPartition], new: Sequence[TopicPartition]) -> None:
        """Read the partitions of the query's topic and of the staged topic. Raises ClientError."""
        for partition in old:
            for key, value, headers, timestamp, _ in _committed_records(self._admin, partition):
                # The topic of an INSERT may also have the records of other writers, which must stay.
                if key is not None and (value is None or LINEAGE_HEADER in dict(headers)):
                    self._put("old", ChangedRow(partition.partition, key, value, headers, timestamp))
        for partition in new:
            for key, value, headers, timestamp, _ in _committed_records(self._admin, partition):
                if key is not None:
                    # The query's topic may have got more partitions than the staged one has.
                    self._put("new", ChangedRow(partition_of(key, len(old)), key, value, headers, timestamp))

    def mark_erased(self, rows: Mapping[tuple[int, bytes], Headers]) -> None:
        """Make these rows of the query's topic count as changed, so that each is written again or deleted."""
        for (partition, key), headers in rows.items():
            self._put("old", ChangedRow(partition, key, b"", headers, None))

    def _put(self, table: str, row: ChangedRow) -> None:
        if row.value is None:
            self._database.execute(f"DELETE FROM {table} WHERE (part, key) = (?, ?)", row[:2])
        else:
            fields = (*row[:3], msgspec.msgpack.encode(row.headers), row.timestamp)
            self._database.execute(f"REPLACE INTO {table} VALUES (?, ?, ?, ?, ?)", fields)

    def count(self) -> int:
        return int(self._database.execute(f"SELECT count(*) FROM ({_CHANGED})").fetchone()[0])

    def records(self) -> Iterator[ChangedRow]:
        for partition, key, value, headers, timestamp in self._database.execute(_CHANGED):
            yield ChangedRow(partition, key, value, _decode_headers(headers), timestamp)

    def close(self) -> None:
        self._database.close()


def _committed_records(admin: Admin, partition: TopicPartition) -> Iterator[RecordRow]:
    """Yield a partition's committed records, up to its end. An open transaction is waited for."""
    offset = admin.list_offsets({partition: EARLIEST})[partition].offset
    end = admin.list_offsets({partition: LATEST})[partition].offset
    codecs = Compression()
    while offset < end:
        if not (batches := admin.perform(partial(_fetch, partition, offset), str(partition))):
            time.sleep(_WAIT_S)
            continue
        for batch in batches:
            yield from batch.rows(codecs, offset, batch.header.last_offset + 1)
        offset = max(offset, batches[-1].header.last_offset) + 1


def _fetch(partition: TopicPartition, offset: int, cluster: NetworkClient) -> Steps[list[FetchedBatch]]:
    yield from fetch_metadata([partition.topic], cluster.topology)
    return (yield from fetch_batches(cluster.topology, partition, offset, FETCH_BYTES, _READ_COMMITTED))
