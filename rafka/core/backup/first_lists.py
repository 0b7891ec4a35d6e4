"""Builds the topic `__remote_extents` with which a restored cluster begins.

That internal topic has a list of extents for each tiered partition. An extent is a range of offsets that is stored
in one object. The first lists point at the backup's own copies of those objects, which are called segments, so the
new cluster can read the records without downloading them first.
"""

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from itertools import islice
from typing import Final

from rafka.core.backup.metadata import first_state
from rafka.core.backup.names import PointId
from rafka.core.backup.rows import Cut
from rafka.core.backup.segments import ExtentsByLog
from rafka.core.config.resource_types import TOPIC
from rafka.core.coordinator.extents.records import ListHead, extent_record, head_record
from rafka.core.coordinator.shard import ShardRecord
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.extents_home import lender_record
from rafka.core.metadata.topics.extents_topic import EXTENTS_CONFIGS
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.record.batch import Batch, Header, patch
from rafka.core.record.builder import Record, build_batch
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.topic_record import TopicRecord
from rafka.core.types import Uuid

BATCH_RECORDS: Final = 1_000
"""The most records in one batch of the topic."""
REPLICAS: Final = 3
"""The topic's replication factor, if the original cluster did not have the topic."""


def topic_records(old: Image, point: PointId, brokers: Sequence[int]) -> list[Message]:
    """Return the metadata records that create the topic.

    `old` is the metadata of the original cluster. The topic gets a new id, and the settings and number of replicas
    that it had there, if it existed. The last record names the backup whose objects the lists refer to.
    """
    # The id depends only on the restore point, because all nodes of a restore must compute the same id.
    topic_id = Uuid(b"\x01" + blake2b(point.name.encode(), digest_size=15).digest())
    original_topic = old.topic(REMOTE_EXTENTS)
    replica_count = REPLICAS if original_topic is None else len(original_topic.partitions[0].replicas)
    replicas = sorted(brokers)[:replica_count]
    return [
        TopicRecord(name=REMOTE_EXTENTS, topic_id=topic_id),
        first_state((topic_id, 0), replicas, 0),
        *(
            ConfigRecord(resource_type=TOPIC, resource_name=REMOTE_EXTENTS, name=name, value=text)
            for name, text in (old.own_config(REMOTE_EXTENTS) or EXTENTS_CONFIGS).items()
        ),
        lender_record(point.chain.source),
    ]


def list_batches(cuts: Sequence[Cut], lists: ExtentsByLog, time_ms: int) -> Iterator[Batch]:
    """Yield the batches of the topic's log. `cuts` has each partition's offsets in the restore point."""
    records, offset = _list_records(cuts, lists), 0
    while page := [Record(*record) for record in islice(records, BATCH_RECORDS)]:
        batch = bytearray(build_batch(page, timestamp=time_ms))
        patch(batch, offset, 0)
        offset += len(page)
        yield memoryview(batch), Header(batch)


def _list_records(cuts: Sequence[Cut], lists: ExtentsByLog) -> Iterator[ShardRecord]:
    """Yield the records of each partition's list: its extents, and then the head that holds the list's offsets."""
    for cut in cuts:
        extents = lists[cut.key]
        yield from (extent_record(cut.key, extents.at(index)) for index in range(len(extents)))
        head = ListHead(
            version=1,
            leader_epoch=0,
            start_offset=cut.start_offset,
            end_offset=cut.stored_end,
            last_epoch=cut.stored_epoch,
        )
        yield head_record(cut.key, head)
