"""Builds the metadata records that a cluster appends after it has been restored from a backup.

The original cluster went on handing out epochs and ids after the backup was taken, and clients that outlive the
restore remember them. The restored cluster must not hand out the same numbers again:

    leader epochs           each grows by a step that depends on the backup's age
    producer ids            continue from the wall clock, 1,024 per millisecond, so two restores differ too
    transactional epochs    the coordinators end and forget every producer whose id is from before the restore
    group generations       need nothing: a member's changes only through its own requests, and member ids are random

The ProducerIdsRecord names no broker, like the one in a snapshot, and has its own offset as the broker epoch. Kafka
skips the ids too when it reads it, but its coordinators keep the old producers.
"""

from typing import Final

from rafka.core.config.setting import INT32_MAX
from rafka.core.message import Message
from rafka.core.metadata.image import NO_BROKER, Image
from rafka.core.metadata.snapshot import records_of_image
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.producer_ids_record import ProducerIdsRecord

EPOCHS_MIN: Final = 1000
"""A restore skips this many leader epochs, and one more for each second of the backup's age."""
EPOCHS_SHARE: Final = 64
"""A restore skips at most one in this many of the remaining epochs, however wrong the clock is."""
IDS_PER_MS: Final = 1 << 10
"""The producer ids per millisecond of wall time. This keeps the ids below 2^53, so that they are exact in JSON."""
IDS_MIN: Final = 1 << 30
"""The number of producer ids that are skipped if the clock is behind that of the last restore."""


def restore_records(image: Image, age_ms: int, wall_ms: int) -> list[Message]:
    """Return the records that skip the producer ids and the leader epochs."""
    first_id = wall_ms * IDS_PER_MS
    if first_id <= image.next_producer_id:
        first_id = image.next_producer_id + IDS_MIN
    records: list[Message] = [
        ProducerIdsRecord(
            broker_id=NO_BROKER, broker_epoch=max(1, image.offset + 1), next_producer_id=first_id
        )
    ]
    step = EPOCHS_MIN + age_ms // 1000
    for record in records_of_image(image):  # only a whole PartitionRecord can name an epoch
        if isinstance(record, PartitionRecord):
            record.leader_epoch += min(step, (INT32_MAX - record.leader_epoch) // EPOCHS_SHARE + 1)
            record.partition_epoch += 1
            records.append(record)
    return records
