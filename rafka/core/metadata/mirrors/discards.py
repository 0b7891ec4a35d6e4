"""The leader epochs whose records a partition has discarded, because a drill or a failover was undone.

Any other truncation is followed by a higher leader epoch, whose first offset shows consumers where the log was cut.
After `rafka mirror rejoin`, the source's lower epoch goes on instead, and the log keeps no trace of the cut. So the
metadata keeps it, in one ConfigRecord for each partition that outlives the mirror.
"""

from typing import Final, NamedTuple

from rafka.core.config.resource_types import TOPIC
from rafka.core.metadata.capabilities import UNDONE_FAILOVERS, is_available
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.mirrors.model import MirrorFact, fact
from rafka.core.metadata.opaque_records import DISCARDED_EPOCHS, config_key
from rafka.core.stored.config_record import ConfigRecord

DISCARDS_MAX: Final = 32
"""The number of undone failovers that a partition remembers."""


class DiscardedEpochs(NamedTuple):
    """The leader epochs of one partition between a failover and its undoing."""

    first_epoch: int
    last_epoch: int
    shared_end: int
    """The offset up to which consumers in those epochs saw the same records as the source's consumers."""


def discarded_epochs(image: Image, topic: str, index: int) -> list[DiscardedEpochs]:
    """Return a partition's undone failovers, oldest first."""
    record = image.carried.get(config_key(TOPIC, topic, f"{DISCARDED_EPOCHS}{index}"))
    if not isinstance(record, ConfigRecord) or not record.value:
        return []
    return [DiscardedEpochs(*map(int, entry.split(":"))) for entry in record.value.split(",")]


def discard_records(image: Image, topic: TopicImage) -> list[ConfigRecord]:
    """Return the records that remember the undoing of a topic's failover, if they may be written."""
    failover_epoch = fact(image, topic.name, 0, MirrorFact.EPOCH)
    if not failover_epoch or not is_available(UNDONE_FAILOVERS, image):
        return []
    records = []
    for partition in topic.partitions:
        # These are the cut and the first offset of each aborted transaction, which the source may still commit.
        offsets = fact(image, topic.name, partition.index, MirrorFact.CUT)[::2]
        latest = DiscardedEpochs(failover_epoch[0], partition.leader_epoch, min(offsets, default=0))
        discards = [*discarded_epochs(image, topic.name, partition.index), latest][-DISCARDS_MAX:]
        name = f"{DISCARDED_EPOCHS}{partition.index}"
        text = ",".join(":".join(map(str, discard)) for discard in discards)
        records.append(ConfigRecord(resource_type=TOPIC, resource_name=topic.name, name=name, value=text))
    return records
