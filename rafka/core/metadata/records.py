"""Metadata records in the bytes that Kafka stores: the values of the records of `__cluster_metadata`.

    frame version   unsigned varint, 1
    record type     unsigned varint, the API_KEY of the record's class
    version         unsigned varint
    body            the record in that version, tagged fields included

Records have no key. They are written in the versions that belong to METADATA_VERSION, so that every
controller that knows this level can read them, or in the next one if they use a field of a higher level. They
are read in every version that Kafka 4.4 knows.

Sources: Kafka's `MetadataRecordSerde`, `AbstractApiMessageSerde` and `MetadataVersion`; KIP-631.
"""

from collections.abc import Iterable
from typing import Final

from rafka.core.errors import CorruptRecord, LocalProtocolError, RemoteProtocolError
from rafka.core.message import Message, codec
from rafka.core.message import decode as decode_message
from rafka.core.message.wire import STRING_LENGTH_MAX, put_uvarint, read_uvarint
from rafka.core.stored import METADATA_RECORDS, stored_class
from rafka.core.types import Buffer

METADATA_VERSION: Final = 25
"""The level of metadata.version that a new cluster begins with: 4.0-IV3."""
FRAME_VERSION: Final = 1
BATCH_BYTES_MAX: Final = 32 << 20
"""Well below the largest response that a node accepts: a batch that no follower can fetch would stop the quorum."""
_VERSIONS: Final = {0: 3, 3: 2, 5: 2, 17: 2}
"""The version in which each record type is written, where that is not 0.

These are RegisterBrokerRecord, PartitionRecord, PartitionChangeRecord and BrokerRegistrationChangeRecord, in the
versions that have directories (KIP-858).
"""


def encode(record: Message) -> bytes:
    """Return a record's value. Raises: LocalProtocolError if the record cannot be encoded in the version written."""
    record_type: int = record.API_KEY  # type: ignore[attr-defined]  # every class of METADATA_RECORDS has one
    version = _VERSIONS.get(record_type, 0)
    if getattr(record, "cordoned_log_dirs", None) is not None:
        version += 1  # the field is set only at a metadata.version that has it
    out = bytearray()
    put_uvarint(out, FRAME_VERSION)
    put_uvarint(out, record_type)
    put_uvarint(out, version)
    codec(record.__class__, version).encode(record, out)
    return bytes(out)


def encode_batch(records: Iterable[Message]) -> list[bytes]:
    """Return the values of a new batch. Raises: LocalProtocolError unless every node can fetch and decode them."""
    values, size_bytes = [], 0
    for value in map(encode, records):
        if (size_bytes := size_bytes + len(value)) > BATCH_BYTES_MAX:
            raise LocalProtocolError(f"the records of one change may have {BATCH_BYTES_MAX} bytes at most")
        if len(value) > STRING_LENGTH_MAX:  # only the decoder limits strings and arrays
            try:
                decode(value)
            except CorruptRecord as error:
                raise LocalProtocolError(f"a record could not be read back: {error}") from error
        values.append(value)
    return values


def decode(value: Buffer) -> Message | None:
    """Return the record; None for a frame, type or version that is unknown here.

    Raises: CorruptRecord for a known one that does not parse.
    """
    try:
        # Each of the three varints is usually a single byte. A byte above 127 says that one is longer.
        frame_version, record_type, version, pos = value[0], value[1], value[2], 3
        if frame_version | record_type | version > 127:
            frame_version, pos = read_uvarint(value, 0)
            record_type, pos = read_uvarint(value, pos)
            version, pos = read_uvarint(value, pos)
        cls = stored_class(METADATA_RECORDS, record_type)
        if frame_version != FRAME_VERSION or cls is None or version not in cls.VERSIONS:
            return None
        return decode_message(cls, version, memoryview(value)[pos:])
    except (RemoteProtocolError, IndexError) as error:
        raise CorruptRecord(0, f"metadata record: {error}") from error
