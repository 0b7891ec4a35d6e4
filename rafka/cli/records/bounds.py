"""The offsets at which `consume` starts and stops in each partition."""

import time
from collections.abc import Collection
from typing import NamedTuple

from rafka.cli.network.errors import check
from rafka.cli.network.offsets import PartitionKey, list_offsets
from rafka.cli.network.pool import ConnectionPool
from rafka.client.offsets import EARLIEST, LATEST, READ_COMMITTED, READ_UNCOMMITTED
from rafka.core.errors import ErrorCode

TRANSACTION_POLL_S = 0.1


class Start(NamedTuple):
    """Where reading starts in each partition. `offset` takes precedence over `last`, and `last` over `timestamp`."""

    timestamp: int = LATEST
    """A time in ms since the epoch, or EARLIEST or LATEST."""
    last: int | None = None
    """Start this many offsets before the end."""
    offset: int | None = None
    """Start exactly at this offset."""

    def offsets(self, cluster: ConnectionPool, places: Collection[PartitionKey]) -> dict[PartitionKey, int]:
        """Return the first offset to read. Raises RafkaError."""
        if self.last is None and self.offset is None:
            return offsets_at(cluster, places, self.timestamp)
        earliest = offsets_at(cluster, places, EARLIEST)
        if self.offset is None:
            latest = offsets_at(cluster, places, LATEST)
            return {
                partition: max(earliest[partition], latest[partition] - (self.last or 0))
                for partition in places
            }
        latest = offsets_at(cluster, places, LATEST, READ_UNCOMMITTED)
        for partition in places:
            if not earliest[partition] <= self.offset <= latest[partition]:
                check(
                    ErrorCode.OFFSET_OUT_OF_RANGE,
                    f"{partition[0]}-{partition[1]} at offset {self.offset}",
                    None,
                )
        return dict.fromkeys(places, self.offset)


class StopCondition(NamedTuple):
    """Where reading stops in each partition. By default it never does."""

    to_end: bool = False
    """Stop at the current end."""
    until: int | None = None
    """Stop before the first record whose timestamp, in ms, is at least this."""

    def offsets(
        self, cluster: ConnectionPool, places: Collection[PartitionKey]
    ) -> dict[PartitionKey, int] | None:
        """Return the first offset not to read; None if there is none, or none yet. Raises RafkaError."""
        if self.to_end or (self.until is not None and self.until <= time.time() * 1000):
            return offsets_at(cluster, places, LATEST if self.until is None else self.until)
        return None


def await_transactions(
    cluster: ConnectionPool, places: Collection[PartitionKey], timestamp: int, wait_s: float
) -> dict[PartitionKey, int]:
    """Wait for the transactions that now keep a reader of committed records from reaching a time, or LATEST.

    Returns the first offset that is still held back after `wait_s`, by partition. Raises RafkaError.
    """
    ends = offsets_at(cluster, places, timestamp, READ_UNCOMMITTED)
    deadline_s = time.monotonic() + wait_s
    while True:
        stable = offsets_at(cluster, places, LATEST, READ_COMMITTED)
        held_back = {partition: offset for partition, offset in stable.items() if offset < ends[partition]}
        if not held_back or time.monotonic() >= deadline_s:
            return held_back
        places = held_back
        time.sleep(TRANSACTION_POLL_S)


def offsets_at(
    cluster: ConnectionPool, places: Collection[PartitionKey], timestamp: int, isolation: int | None = None
) -> dict[PartitionKey, int]:
    """Return the offset of each partition at a time, or its end if all records are older. Raises RafkaError."""
    # The end is asked first: a record that arrives between the two requests must not fall before it.
    latest = list_offsets(cluster, dict.fromkeys(places, LATEST), isolation) if timestamp >= 0 else {}
    offsets = list_offsets(cluster, dict.fromkeys(places, timestamp), isolation)
    return {
        partition: offsets[partition] if offsets[partition] >= 0 else latest.get(partition, 0)
        for partition in places
    }
