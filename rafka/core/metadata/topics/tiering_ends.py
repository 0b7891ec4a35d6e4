"""Remembers that a topic's tiering was switched off, also after it has been switched on again.

For each tiered partition, the coordinator of `__remote_extents` keeps a list of the objects that hold its records.
It removes the lists of a topic that is no longer tiered. But it may be unavailable for the whole time in which
tiering is off. The old list would then be served again, with records that have been deleted since.

So the controller begins a new leader epoch when tiering ends, and stores that epoch in a ConfigRecord whose name is
not a known setting, which every node preserves. A list that a leader last opened in an earlier epoch is
obsolete.

In an upgraded cluster, tiering may have been switched off without this record. Then
`remote.log.delete.on.disable=true`, without which tiering cannot be switched off, is the only sign that an old list
may exist. So the record is written later, when that sign is removed or tiering is switched on.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.remote.tiering import DELETE_ON_DISABLE, is_tiered
from rafka.core.config.resource_types import TOPIC
from rafka.core.message import Message
from rafka.core.metadata.capabilities import TIERING_ENDS, is_available
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.records import with_epoch
from rafka.core.metadata.nodes.releases import previous_release, release_level
from rafka.core.metadata.opaque_records import TIERING_END, config_key
from rafka.core.metadata.topics.fork_origins import all_forks
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.stored.config_record import ConfigRecord

_PARENT_ENDED: Final = "rafka.fork.parent.ended"
"""The name of a record on each fork that existed when its parent's tiering ended. Only those may copy the old list."""


def _needs_late_end(name: str, overrides: Mapping[str, str], image: Image) -> bool:
    """Return whether a topic's new overrides are safe only once an earlier end of its tiering has been recorded."""
    before = image.own_config(name)
    if is_tiered(before) or before.get(DELETE_ON_DISABLE) != "true" or REMOTE_EXTENTS not in image.topics:
        return False
    was_upgraded = bool(release_level(image) or previous_release(image))
    is_unrecorded = was_upgraded and config_key(TOPIC, name, TIERING_END) not in image.carried
    return is_unrecorded and (is_tiered(overrides) or overrides.get(DELETE_ON_DISABLE) != "true")


def tiering_end_records(name: str, overrides: Mapping[str, str], image: Image) -> list[Message]:
    """Return the records that mark the end of a topic's tiering, if its new overrides call for them.

    The value of TIERING_END is the new leader epoch and the number of partitions, separated by a comma.
    """
    ends_tiering = is_tiered(image.own_config(name)) and not is_tiered(overrides)
    if not (ends_tiering or _needs_late_end(name, overrides, image)) or not is_available(TIERING_ENDS, image):
        return []
    topic = image.topics[name]
    epoch = 1 + max([partition.leader_epoch for partition in topic.partitions], default=0)
    text = f"{epoch},{len(topic.partitions)}"
    return [
        ConfigRecord(resource_type=TOPIC, resource_name=name, name=TIERING_END, value=text),
        *(
            ConfigRecord(resource_type=TOPIC, resource_name=fork.name, name=_PARENT_ENDED, value="true")
            for fork, origin in all_forks(image)
            if origin.topic_id == topic.topic_id
        ),
        *(with_epoch(topic, partition, epoch) for partition in topic.partitions),
    ]


def has_parent_ended(image: Image, fork: str) -> bool:
    """Return whether the tiering of a fork's parent has been switched off since the fork was created."""
    return config_key(TOPIC, fork, _PARENT_ENDED) in image.carried


def first_tiering_epoch(image: Image, name: str, index: int) -> int:
    """Return the leader epoch in which a partition's tiering was last switched off, or 0 if it never was."""
    record = image.carried.get(config_key(TOPIC, name, TIERING_END))
    text = record.value if isinstance(record, ConfigRecord) else None
    epoch, _, partitions = (text or "").partition(",")
    # A partition that was added later has counted its epochs from 0.
    return int(epoch) if epoch.isdecimal() and partitions.isdecimal() and index < int(partitions) else 0
