"""Which operations get the space that is set aside on a full disk."""

import pytest

from rafka.core.effects import MakeDir, Rename, Write
from rafka.core.record.batch import batch_of_pairs
from rafka.core.reserve import BLOCK_BYTES, BYTES_MIN, Purpose, Reserve, purpose_of

RECORD = batch_of_pairs([(b"key", b"value")], 5)
WRITES = {
    Purpose.HASH_TREES: Write("t-0/receipts.0.tiles", 0, [b"tile"]),
    Purpose.METADATA: Write("__cluster_metadata-0/0.log", 0, [RECORD]),
    Purpose.CHECKPOINTS: Write("t-0/log-start-offset-checkpoint.1.tmp", 0, [b"0\n"]),
}


@pytest.mark.parametrize(
    ("effect", "purpose"),
    [
        *((write, purpose) for purpose, write in WRITES.items()),
        (Rename("t-0", "t-0.0a-delete"), Purpose.CHECKPOINTS),
        (MakeDir("t-0.0a-stray"), Purpose.CHECKPOINTS),
        (MakeDir("t-0"), None),
        (Write("t-0/0.log", 0, [RECORD]), None),
        (Write("receipts-0/0.log", 0, [RECORD]), None),
        (Write("__cluster_metadata-copy-0/0.log", 0, [RECORD]), None),
        (Write("t-0/0.index", 0, [bytes(64)]), None),
    ],
)
def test_only_operations_that_lead_to_free_space_have_a_share(effect, purpose):
    assert purpose_of(effect) is purpose


def test_a_segment_may_be_rewritten_but_not_extended():
    write = Write("t-0/0.log", 100, [bytes(50)])
    assert (purpose_of(write, file_bytes=150), purpose_of(write, file_bytes=149)) == (Purpose.RECOVERY, None)


def drained(reserve, purpose):
    return sum(reserve.take(WRITES[purpose]) for _ in range(100))


def test_no_purpose_starves_another():
    assert BYTES_MIN == 32 * BLOCK_BYTES
    reserve = Reserve(BYTES_MIN)
    assert [drained(reserve, purpose) for purpose in WRITES] == [8, 16, 8]
    reserve.resize(BYTES_MIN)
    assert drained(reserve, Purpose.METADATA) == 16


def test_space_that_comes_back_renews_only_the_share_that_took_it_last():
    reserve = Reserve(BYTES_MIN)
    drained(reserve, Purpose.METADATA)
    assert reserve.take(WRITES[Purpose.HASH_TREES])
    reserve.resize(reserve.size_bytes + BLOCK_BYTES)
    assert (drained(reserve, Purpose.METADATA), drained(reserve, Purpose.HASH_TREES)) == (0, 8)
