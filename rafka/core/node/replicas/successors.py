"""Decides whether a corrupt leader that is alone in the ISR can hand its partition to another replica.

A follower cannot rejoin the ISR if the batches that it still needs are the corrupt ones. It may have every committed
record nevertheless. If the controller knows that too, it elects the follower once the leader has gone offline.
"""

from rafka.core.metadata.image import Image
from rafka.core.metadata.nodes.directories import LOST
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.replication.partition import Partition


def has_successor(partition: Partition, state: PartitionImage, image: Image) -> bool:
    """Whether a running candidate for leadership has shown by its fetches that it has every committed record."""
    leading = partition.leading
    if leading is None:
        return False
    committed = max(partition.high_watermark, partition.once_committed)
    for node_id in (*state.elr, *state.last_known_elr):
        broker, progress = image.brokers.get(node_id), leading.copies.get(node_id)
        if broker is None or progress is None or not broker.is_active or state.directory_of(node_id) == LOST:
            continue
        if progress.broker_epoch == broker.epoch and progress.end_offset >= committed:
            return True
    return False
