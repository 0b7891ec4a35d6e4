"""The batches that a reader takes from a Fetch response."""

import pytest

from rafka.client.batches.fetch import batches_in
from rafka.core.errors import CorruptRecord
from rafka.core.record.builder import Record, build_batch

FLIPPED = 1 << 26


def offsets_in(*bases, high_watermark):
    batch = bytes(build_batch([Record(None, b"value")], timestamp=1))
    content = b"".join(base.to_bytes(8, "big") + batch[8:] for base in bases)
    return [one.header.base_offset for one in batches_in(content, 4, None, high_watermark)]


def test_an_offset_that_jumps_past_the_high_watermark_is_damage():
    assert offsets_in(4, 5 | FLIPPED, 6, high_watermark=7) == [4]
    with pytest.raises(CorruptRecord, match=f"offset {4 | FLIPPED} follows 3"):
        offsets_in(4 | FLIPPED, 5, high_watermark=7)


def test_gaps_of_compaction_and_a_stale_high_watermark_are_no_damage():
    assert offsets_in(6, 9, high_watermark=10) == [6, 9]
    assert offsets_in(4, 5, 6, high_watermark=4) == [4, 5, 6]
    assert offsets_in(6, 9, high_watermark=-1) == [6, 9]
