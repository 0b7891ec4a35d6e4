"""Finds erased records in a log's batches and leaves them out, both for readers and for rewrites of segments.

An erasure is an order to remove all records of a key that were written before it. It covers the batches of earlier
leader epochs: only those can have erased records.

A batch that loses all its records keeps its header. So no offset, producer, transaction or leader epoch changes.

A plain batch is one that is not encrypted. The functions that return `CpuSteps` yield their estimated CPU time in
nanoseconds, so that the caller can pause for other work.
"""

from collections.abc import Collection
from contextlib import suppress
from operator import itemgetter
from typing import Final

from rafka.core.errors import CorruptRecord
from rafka.core.log.compaction.record_filter import without_keys
from rafka.core.log.state import LogState
from rafka.core.record.batch import HEADER_BYTES, Batch, Header, size_at
from rafka.core.record.stream import CpuSteps, RecordStream
from rafka.core.types import Buffer

HASH_NS: Final = 600
"""The estimated CPU time of hashing one key."""
HEADER_NS: Final = 2_000
"""The estimated CPU time of handling one batch, apart from its records."""
_KEY: Final = itemgetter(5)
"""Picks the key from a record of a `RecordStream`."""


def is_covered(log: LogState, header: Header) -> bool:
    """Return whether a batch may have erased records."""
    erasures = log.config.erasures
    if erasures is None or header.is_control or not header.count:
        return False
    return header.leader_epoch < erasures.epoch_of(log.identity[1])


def erased_among(log: LogState, header: Header, keys: Collection[bytes]) -> set[bytes]:
    """Return those of a batch's keys that are erased, and note that their erasures have met a record."""
    erasures, partition_and_epoch = log.config.erasures, (log.identity[1], header.leader_epoch)
    if erasures is None:
        return set()
    erased = erasures.erased(keys, *partition_and_epoch)
    if erased:
        log.erasure.note_matches(
            erasure for key in erased for erasure in erasures.covering(key, *partition_and_epoch)
        )
    return erased


def erased_keys(log: LogState, batch: Batch) -> CpuSteps[set[bytes]]:
    """Return the erased keys of a plain batch. Raises CorruptRecord if its records are unreadable."""
    erased: set[bytes] = set()
    if is_covered(log, batch[1]):
        assert log.erasure.codecs is not None
        for _, records, cost in RecordStream(*batch, log.erasure.codecs):
            keys = set(map(_KEY, records))
            keys.discard(None)
            erased |= erased_among(log, batch[1], keys)
            yield cost + HASH_NS * len(keys)
    return erased


def remainder(log: LogState, batch: memoryview, header: Header) -> CpuSteps[Buffer]:
    """Return a plain batch without its erased records; the batch itself if it has none. Raises CorruptRecord."""
    keys = yield from erased_keys(log, (batch, header))
    if not keys:
        return batch
    assert log.erasure.codecs is not None
    return (yield from without_keys(batch, header, keys, log.erasure.codecs, log.config.unpack_bytes_max))


def visible(log: LogState, batches: Buffer) -> CpuSteps[bytearray]:
    """Return whole, plain batches without their erased records. A batch that cannot be rewritten stays as it is."""
    data, shown = memoryview(batches), bytearray()
    while len(data) >= HEADER_BYTES:
        size_bytes = size_at(data, 0)[1]
        batch, data = data[:size_bytes], data[size_bytes:]
        filtered: Buffer = batch
        with suppress(CorruptRecord):
            filtered = yield from remainder(log, batch, Header(batch))
        shown += filtered
        yield HEADER_NS
    return shown
