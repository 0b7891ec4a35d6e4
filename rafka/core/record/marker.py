"""Transaction markers: the control batches that commit or abort a producer's transaction in one partition.

    key    int16 version, int16 type (0 abort, 1 commit; other types are not markers)
    value  int16 version, int32 coordinator epoch

Later versions may only append fields. Sources: KIP-98; Kafka's `ControlRecordType` and `EndTxnMarker`.
"""

from struct import Struct

from rafka.core.record.batch import CONTROL, TRANSACTIONAL, Header, batch_of_pairs
from rafka.core.record.builder import Record
from rafka.core.shape import value
from rafka.speedups import hot

_ABORT, _COMMIT = 0, 1
_key = Struct(">hh")
_value = Struct(">hi")


@hot
@value
class ProducerIdAndEpoch:
    """The producer of a transaction."""

    producer_id: int
    epoch: int


@hot
@value
class TransactionMarker:
    """The commit or abort of a transaction in one partition."""

    producer: ProducerIdAndEpoch
    is_commit: bool
    coordinator_epoch: int
    """The epoch of the transaction coordinator that ended the transaction."""


PRODUCER_RESET = TransactionMarker(ProducerIdAndEpoch(-1, -1), True, -1)
"""The marker of no producer. A log forgets all producers there.

Consumers skip it like any other commit. It is hidden from those that may not (`log/erasure/consumer_view.py`).
"""


def build_marker(marker: TransactionMarker, timestamp: int) -> bytearray:
    """Build the control batch of a marker."""
    pair = _key.pack(0, _COMMIT if marker.is_commit else _ABORT), _value.pack(0, marker.coordinator_epoch)
    producer = marker.producer
    return batch_of_pairs([pair], timestamp, TRANSACTIONAL | CONTROL, producer.producer_id, producer.epoch)


@hot
def marker_of(header: Header, record: Record) -> TransactionMarker | None:
    """Decode the record of a control batch; None if it is of another type or too short."""
    key, content = record.key or b"", record.value or b""
    if len(key) < _key.size or len(content) < _value.size:
        return None
    _, control_type = _key.unpack_from(key)
    if control_type not in (_ABORT, _COMMIT):
        return None
    _, coordinator_epoch = _value.unpack_from(content)
    producer = ProducerIdAndEpoch(header.producer_id, header.producer_epoch)
    return TransactionMarker(producer, control_type == _COMMIT, coordinator_epoch)
