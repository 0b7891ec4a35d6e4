"""The records with which metadata that was restored from a backup skips the numbers that the original gave out since.

Clients outlive a restore, and keep what they were told:

    leader epochs           each grows by a step that follows from the backup's age
    producer ids            continue at the wall clock's time, 1,024 to the millisecond, so two restores differ too
    transactional epochs    the coordinators end and forget every producer whose id is from before the restore
    generations of groups   need nothing: a member's changes only through its own requests, and member ids are random

The record of the producer ids names no broker, like that of a snapshot, and has its own offset as the broker epoch.
Kafka and Rafka 0.1.0 skip the ids too, but their coordinators keep the old producers.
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
"""It skips at most one in this many of the epochs that are left, however wrong the clock is."""
IDS_PER_MS: Final = 1 << 10
"""This keeps the ids below 2^53, so that they are exact in JSON."""
IDS_MIN: Final = 1 << 30
"""The ids that it skips if the clock is behind the last restore."""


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
