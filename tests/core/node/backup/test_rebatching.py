"""The batches with which a topic is undeleted, and the broker's rules for them."""

import pytest

from rafka.core.backup.rebatching import Rebatcher
from rafka.core.config.log import LogConfig
from rafka.core.record.batch import Header, check
from rafka.core.record.builder import Record, build_batch, records_of
from rafka.core.record.compression import NONE, ZSTD
from rafka.core.record.stream import finish
from rafka.core.record.validate import BatchRejection, bounds_of, check_header, check_records
from rafka.net.compression import Compression

CODECS = Compression()
UNDELETING = LogConfig(is_read_only=True, is_mirrored=True, is_restoring=True)


def record(offset):
    return Record(b"k", b"v" * 100, (("h", b"1"),), timestamp=1000 + offset % 7, offset=offset)


def rebuilt(old_batches, end, batch_bytes=1000, codec=NONE):
    """Return the start, the end, the epoch and the offsets of each new batch."""
    rebatcher, batches = Rebatcher(batch_bytes, codec, CODECS), []
    for base_offset, epoch, offsets in old_batches:
        batches += rebatcher.add(base_offset, epoch, map(record, offsets))
    batches += rebatcher.finish(end)
    headers = [check(memoryview(batch)) for batch in batches]
    assert not any(check_header(header, UNDELETING) for header in headers)
    records = [records_of(batch, CODECS) for batch in batches]
    assert [kept for batch_records in records for kept in batch_records] == [
        record(offset) for _, _, offsets in old_batches for offset in offsets
    ]
    return [
        (
            header.base_offset,
            header.last_offset + 1,
            header.leader_epoch,
            [kept.offset for kept in batch_records],
        )
        for header, batch_records in zip(headers, records, strict=True)
    ]


@pytest.mark.parametrize("codec", [NONE, ZSTD])
def test_gaps_belong_to_the_batch_before_them_and_each_epoch_keeps_its_offsets(codec):
    old_batches = [(3, 1, [4, 6]), (7, 1, []), (9, 1, [9]), (12, 2, []), (13, 5, [13])]
    assert rebuilt(old_batches, 15, codec=codec) == [
        (0, 4, 1, []),
        (4, 12, 1, [4, 6, 9]),
        (12, 13, 2, []),
        (13, 15, 5, [13]),
    ]


def test_a_batch_is_bounded_in_bytes_and_in_offsets():
    far = 3 << 30
    assert rebuilt([(0, 0, [0, 1, 2]), (far, 0, [far])], far + 1, batch_bytes=300) == [
        (0, 2, 0, [0, 1]),
        (2, 2 + (1 << 30), 0, [2]),
        (2 + (1 << 30), 2 + (2 << 30), 0, []),
        (2 + (2 << 30), far, 0, []),
        (far, far + 1, 0, [far]),
    ]


def test_a_partition_without_records_keeps_its_end():
    assert rebuilt([], 9) == [(0, 9, 0, [])]
    assert rebuilt([], 0) == []


@pytest.mark.parametrize(
    ("offsets", "is_valid"), [([5, 7], True), ([7, 5], False), ([5, 5], False), ([5, 9], False)]
)
def test_only_an_undelete_may_leave_gaps_and_its_offsets_must_ascend(offsets, is_valid):
    batch = build_batch(list(map(record, offsets)), timestamp=0, base_offset=5, end_offset=9)
    steps = check_records((memoryview(batch), Header(batch)), UNDELETING, CODECS, 2000, bounds_of(UNDELETING))
    assert isinstance(finish(steps), BatchRejection) != is_valid
    for config in (LogConfig(), LogConfig(is_restoring=True), LogConfig(is_mirrored=True)):
        assert isinstance(check_header(Header(batch), config), BatchRejection)
