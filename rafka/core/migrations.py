"""Raises what brokers of earlier releases have stored to the forms of the previous release.

The previous release reads these forms, so no migration prevents a rollback, and none waits for `upgrade finalize`.
`io/migrations.py` has the part that runs before the node starts.
"""

from struct import Struct
from typing import Final
from zlib import crc32

from rafka.core.config.settings import Settings
from rafka.core.errors import StorageError
from rafka.core.log.directory import content
from rafka.core.log.formats.log_ends import HIGH_WATERMARKS
from rafka.core.message import Message
from rafka.core.metadata.bootstrap_records import coordinator_records
from rafka.core.metadata.features import FIRST_RELEASE, PREVIOUS_RELEASE, is_too_old
from rafka.core.metadata.image import Image
from rafka.core.metadata.nodes.releases import is_below_previous, node_releases, release_level, release_record
from rafka.core.script import Script
from rafka.core.types import TopicIdPartition, Uuid

_HEAD: Final = Struct(">II")
"""The length and the CRC of the entries of `.high-watermarks`."""
_ENTRY: Final = Struct(">16siq")
"""The topic id, index and high watermark of a partition."""


def raised_level_records(image: Image, settings: Settings) -> list[Message]:
    """Return the records that finalize the upgrades up to the previous release, if nobody has done that.

    There are none while a broker with an older registration is unfenced. If it has stopped, it is soon fenced or
    registers again. If it runs, this node stops instead (`node/cluster/old_nodes.py`), and the cluster stays as it is.
    """
    may_run_old_broker = any(
        is_too_old(broker.features) and not broker.fenced and broker.node_id != image.node_id
        for broker in image.brokers.values()
    )
    if may_run_old_broker or not is_below_previous(image):
        return []
    records: list[Message] = [release_record(PREVIOUS_RELEASE)]
    # The first 0.1.0 lacked transactions and the newer kinds of groups. A node of Apache Kafka may lack some too.
    if release_level(image) == FIRST_RELEASE and all(node_releases(image).values()):
        records += coordinator_records(image, settings)
    return records


def read_high_watermarks(size_bytes: int) -> Script[dict[TopicIdPartition, int]]:
    """Read the file in which brokers up to 0.2.0 recorded what their logs had committed; empty if it is torn.

    It serves for one start, and is removed once `.log-ends` has taken over (`node/restart/end_recorder.py`).
    """
    try:
        data = yield from content(HIGH_WATERMARKS, size_bytes)
    except StorageError:
        return {}
    length, crc = _HEAD.unpack_from(data) if len(data) >= _HEAD.size else (0, 0)
    entries = bytes(data[_HEAD.size : _HEAD.size + length])
    if crc32(entries) != crc or len(entries) % _ENTRY.size:
        return {}
    return {(Uuid(topic_id), index): offset for topic_id, index, offset in _ENTRY.iter_unpack(entries)}
