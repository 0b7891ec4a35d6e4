"""Builds the metadata records that both AlterMirror and UpdateMirror write.

A mirror copies topics from a source cluster with their offsets and leader epochs. A fact is a value that the
metadata keeps about one mirrored partition; `model.py` lists the kinds.
"""

from typing import Final

from rafka.core.config.setting import INT32_MAX
from rafka.core.message import Message
from rafka.core.metadata.capabilities import RECOPIES, is_available
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.mirrors.model import MirrorFact, fact, fact_record
from rafka.core.metadata.partition_image import RECOVERING, PartitionImage
from rafka.core.metadata.snapshot import whole_partition
from rafka.core.shape import evolve
from rafka.core.stored.partition_change_record import PartitionChangeRecord

EPOCH_MAX: Final = INT32_MAX // 2
"""The highest leader epoch that a source may have."""


def with_epoch(topic: TopicImage, partition: PartitionImage, leader_epoch: int) -> Message:
    """Return the record that raises a leader epoch. Only a whole PartitionRecord can name one."""
    assert leader_epoch > partition.leader_epoch
    raised = evolve(partition, leader_epoch=leader_epoch, partition_epoch=partition.partition_epoch + 1)
    return whole_partition(topic, raised)


def without_facts(image: Image, topic: str, index: int, *kinds: MirrorFact) -> list[Message]:
    """Return the records that remove some kinds of fact from a partition."""
    return [fact_record(topic, index, kind) for kind in kinds if fact(image, topic, index, kind)]


def rewind_records(topic: TopicImage, partition: PartitionImage, offset: int, epoch: int) -> list[Message]:
    """Return the records that have a partition's replicas truncate their logs to an offset, in a new leader epoch."""
    return [
        fact_record(topic.name, partition.index, MirrorFact.REWIND, [offset]),
        # As after an unclean election, a follower that hears of it late may lose committed records.
        PartitionChangeRecord(
            topic_id=topic.topic_id, partition_id=partition.index, leader_recovery_state=RECOVERING
        ),
        with_epoch(topic, partition, epoch),
    ]


def recopy_records(image: Image, topic: str, index: int, offset: int, shared_end: int) -> list[Message]:
    """Return the record that keeps a partition from failing over until it has reached `shared_end` again.

    It is needed if a rewind to `offset` drops records that the source has, or an earlier one has dropped some.
    """
    is_needed = offset < shared_end or bool(fact(image, topic, index, MirrorFact.RECOPY))
    if not is_needed or not is_available(RECOPIES, image):
        return []
    return [fact_record(topic, index, MirrorFact.RECOPY, [shared_end])]
