"""Finds erased records in a log's batches, and leaves them out. Readers and rewrites share it.

A batch that loses all its records keeps its header. So no offset, producer, transaction or leader epoch changes.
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
HEADER_NS: Final = 2_000
_KEY: Final = itemgetter(5)


def is_covered(log: LogState, header: Header) -> bool:
    """Return whether a batch may have erased records."""
    erasures = log.config.erasures
    if erasures is None or header.is_control or not header.count:
        return False
    return header.leader_epoch < erasures.epoch_of(log.identity[1])


def erased_among(log: LogState, header: Header, keys: Collection[bytes]) -> set[bytes]:
    """Return those of a batch's keys that are erased, and note that their erasures have met a record."""
    erasures, place = log.config.erasures, (log.identity[1], header.leader_epoch)
    if erasures is None:
        return set()
    found = erasures.erased(keys, *place)
    if found:
        log.erasure.matched = log.erasure.matched or set()
        log.erasure.matched.update(one for key in found for one in erasures.covering(key, *place))
    return found


def erased_keys(log: LogState, batch: Batch) -> CpuSteps[set[bytes]]:
    """Return the erased keys of a plain batch. Raises CorruptRecord if its records are unreadable."""
    found: set[bytes] = set()
    if is_covered(log, batch[1]):
        assert log.erasure.codecs is not None
        for _, records, cost in RecordStream(*batch, log.erasure.codecs):
            keys = set(map(_KEY, records))
            keys.discard(None)
            found |= erased_among(log, batch[1], keys)
            yield cost + HASH_NS * len(keys)
    return found


def remainder(log: LogState, batch: memoryview, header: Header) -> CpuSteps[Buffer]:
    """Return a plain batch without its erased records; the batch itself if it has none. Raises CorruptRecord."""
    keys = yield from erased_keys(log, (batch, header))
    if not keys:
        return batch
    assert log.erasure.codecs is not None
    return (yield from without_keys(batch, header, keys, log.erasure.codecs, log.config.unpack_bytes_max))


def visible(log: LogState, batches: Buffer) -> CpuSteps[bytearray]:
    """Return what a reader may see of whole, plain batches. One that cannot be rewritten stays as it is."""
    data, shown = memoryview(batches), bytearray()
    while len(data) >= HEADER_BYTES:
        size_bytes = size_at(data, 0)[1]
        batch, data = data[:size_bytes], data[size_bytes:]
        left: Buffer = batch
        with suppress(CorruptRecord):
            left = yield from remainder(log, batch, Header(batch))
        shown += left
        yield HEADER_NS
    return shown
