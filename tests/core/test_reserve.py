"""Which writes get the space that is set aside on a full disk."""

import pytest

from rafka.core.coordinator.transaction.metadata import (
    TransactionMetadata,
    TransactionStatus,
    transaction_record,
)
from rafka.core.effects import Write
from rafka.core.record.batch import batch_of_pairs
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.reserve import BLOCK_BYTES, BYTES_MIN, Purpose, Reserve, purpose_of

MARKER = build_marker(TransactionMarker(ProducerIdAndEpoch(1, 0), False, 0), 5)
RECORD = batch_of_pairs([(b"key", b"value")], 5)


def state(status):
    return batch_of_pairs([transaction_record("id", TransactionMetadata(1, 0, 1000, 5, status), 2)], 5)


WRITES = {
    Purpose.TRANSACTIONS: Write("t-0/0.log", 0, [MARKER]),
    Purpose.CLEANING: Write("t-0/0.log.cleaned", 0, [RECORD]),
    Purpose.METADATA: Write("__cluster_metadata-0/0.log", 0, [RECORD]),
    Purpose.CHECKPOINTS: Write("t-0/log-start-offset-checkpoint.1.tmp", 0, [b"0\n"]),
}


@pytest.mark.parametrize(
    ("file", "buffers", "purpose"),
    [
        *((write.file, write.buffers, purpose) for purpose, write in WRITES.items()),
        ("t-0/receipts.0.tiles", [b"tile"], Purpose.CLEANING),
        ("__transaction_state-3/0.log", [state(TransactionStatus.PREPARE_ABORT)], Purpose.TRANSACTIONS),
        ("__transaction_state-3/0.log", [state(TransactionStatus.COMPLETE_COMMIT)], Purpose.TRANSACTIONS),
        ("__transaction_state-3/0.log", [state(TransactionStatus.ONGOING)], None),
        ("t-0/0.log", [state(TransactionStatus.PREPARE_ABORT)], None),
        ("t-0/0.log", [MARKER, RECORD], None),
        ("receipts-0/0.log", [RECORD], None),
        ("__cluster_metadata-copy-0/0.log", [RECORD], None),
        ("t-0/0.index", [bytes(64)], None),
    ],
)
def test_only_writes_that_lead_to_free_space_have_a_share(file, buffers, purpose):
    assert purpose_of(Write(file, 0, buffers)) is purpose


def drained(reserve, purpose):
    return sum(reserve.take(WRITES[purpose]) for _ in range(100))


def test_no_purpose_starves_another():
    assert BYTES_MIN == 32 * BLOCK_BYTES
    reserve = Reserve(BYTES_MIN)
    assert [drained(reserve, purpose) for purpose in WRITES] == [4, 8, 16, 4]
    reserve.resize(BYTES_MIN)
    assert drained(reserve, Purpose.METADATA) == 16


def test_space_that_comes_back_renews_only_the_share_that_took_it_last():
    reserve = Reserve(BYTES_MIN)
    drained(reserve, Purpose.METADATA)
    assert reserve.take(WRITES[Purpose.CLEANING])
    reserve.resize(reserve.size_bytes + BLOCK_BYTES)
    assert (drained(reserve, Purpose.METADATA), drained(reserve, Purpose.CLEANING)) == (0, 8)
