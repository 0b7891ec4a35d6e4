"""Saves and loads a log's transactions: the open ones with the producer snapshot, the aborted ones in `.txnindex`.

Kafka's index has no checksum, and a missing entry would show aborted records. So the snapshot has the size and CRC of
every segment's index, and after a mismatch recovery reads all batches.
"""

from collections.abc import Mapping, Sequence

from rafka.core.effects import Sync, Write
from rafka.core.log.directory import content, ensure
from rafka.core.log.formats.producer_snapshot import TransactionSnapshot
from rafka.core.log.formats.txn_index import TXN_INDEX
from rafka.core.log.segment import file_name
from rafka.core.log.state import LogState
from rafka.core.log.upkeep import RecoveryPoint
from rafka.core.record.crc32c import crc32c
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER


def take_snapshot(log: LogState) -> TransactionSnapshot | None:
    """Copy the state at the log's end; None if the log has had no transaction."""
    transactions = log.transactions
    if transactions is None:
        return None
    indexes = [
        (segment.base_offset, len(entries), crc32c(entries))
        for segment in (log.segments if transactions.aborted.data else ())
        if (entries := transactions.aborted.entries(segment.base_offset, log.end_of(segment)))
    ]
    return TransactionSnapshot(
        dict(transactions.open),
        dict(transactions.coordinator_epochs),
        transactions.settled_offset,
        list(transactions.ended),
        indexes,
    )


def save_index(log: LogState, point: RecoveryPoint) -> Script[None]:
    """Append a point's new entries to its segment's index. It is synced, because Kafka would trust the file."""
    if log.transactions is None:
        return
    aborted, segment = log.transactions.aborted, point.segment
    start = segment.base_offset if segment.saved is None else segment.saved.end_offset
    if entries := aborted.entries(start, point.end_offset):
        file = log.file(segment.base_offset, TXN_INDEX)
        position = aborted.position_of(start) - aborted.position_of(segment.base_offset)
        ensure((yield Write(file, position, [entries])))
        ensure((yield Sync(file, NO_ANSWER)))


def restore(
    log: LogState, snapshot: TransactionSnapshot | None, bases: Sequence[int], sizes: Mapping[str, int]
) -> Script[bool]:
    """Load the transactions of a snapshot, and return whether the `.txnindex` files match it.

    `bases` are the base offsets of the log's segments, and `sizes` are the sizes of its files by name.
    """
    if snapshot is None:
        return not any(sizes.get(file_name(base, TXN_INDEX)) for base in bases)
    transactions = log.track_transactions()
    transactions.open, transactions.coordinator_epochs = snapshot.open, snapshot.coordinator_epochs
    transactions.settled_offset = snapshot.settled_offset
    transactions.ended.extend(snapshot.ended)
    for base, size, crc in snapshot.indexes:
        if base >= bases[0]:
            entries = yield from content(log.file(base, TXN_INDEX), size)
            if crc32c(entries) != crc:
                return False
            transactions.aborted.data += entries
    return True
