"""Records which topics are forks, and of which parent. A fork starts with its parent's records in the object store.

The origin is a ConfigRecord whose name is not a topic setting. It therefore lasts as long as its topic, and no
client can see it among the settings, change it, or copy it to another topic.
"""

import re
from typing import Final, NamedTuple

from rafka.core.config.resource_types import TOPIC
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.opaque_records import CONFIG, config_key
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.types import Uuid

_ORIGIN: Final = "rafka.fork.origin"
FIRST_EPOCH: Final = 1
"""A fork's first leader epoch.

Inherited batches are read with epoch 0. An erasure of keys applies to the batches of earlier epochs, so it can
apply to exactly the inherited ones.
"""


class ForkOrigin(NamedTuple):
    """The parent of a fork, as it was when the fork was created."""

    topic_id: Uuid
    partitions: int
    """The parent's partition count. Partitions that are added to the fork later begin empty."""
    name: str
    ancestors: tuple[bytes, ...]
    """The ids of the topics that the parent descends from, as far as they still existed."""


def origin_record(image: Image, name: str, parent: TopicImage) -> ConfigRecord:
    """Return the record that makes a new topic a fork."""
    parent_origin = fork_origin(image, parent.name)
    ancestors = () if parent_origin is None else (parent_origin.topic_id, *parent_origin.ancestors)
    living = b"".join(
        ancestor_id for ancestor_id in ancestors if image.topic_by_id(Uuid(ancestor_id)) is not None
    )
    text = f"{parent.topic_id.hex()}:{len(parent.partitions)}:{parent.name}:{living.hex()}"
    return ConfigRecord(resource_type=TOPIC, resource_name=name, name=_ORIGIN, value=text)


def fork_origin(image: Image, name: str) -> ForkOrigin | None:
    """Return a topic's origin; None if it is no fork."""
    record = image.carried.get(config_key(TOPIC, name, _ORIGIN))
    text = record.value if isinstance(record, ConfigRecord) else None
    parts = re.fullmatch("([0-9a-f]{32}):([0-9]{1,9}):(.+):([0-9a-f]*)", text or "")
    if parts is None:
        return None
    parent_id, partition_count, parent_name, ancestor_ids = parts.groups()
    ancestors = tuple(map(bytes.fromhex, re.findall(".{32}", ancestor_ids)))
    return ForkOrigin(Uuid(bytes.fromhex(parent_id)), int(partition_count), parent_name, ancestors)


def descendants(image: Image, topic_id: Uuid) -> list[TopicImage]:
    """Return the forks of a topic, and theirs, also through forks that are deleted."""
    return [fork for fork, origin in all_forks(image) if topic_id in (origin.topic_id, *origin.ancestors)]


def all_forks(image: Image) -> list[tuple[TopicImage, ForkOrigin]]:
    """Return every fork with its origin. The parent may be deleted."""
    # The key of a ConfigRecord in `image.carried` is CONFIG, the resource's type, the resource's name and the
    # setting.
    names = [str(key[2]) for key in image.carried if key[:2] == (CONFIG, TOPIC) and key[3] == _ORIGIN]
    return [(image.topics[name], origin) for name in names if (origin := fork_origin(image, name))]
