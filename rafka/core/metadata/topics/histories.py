"""The ids that a topic's records have had in other clusters.

A mirror copies a topic with its offsets and leader epochs, but the copy has a topic id of its own. So the copy
remembers the ids of the topics that it continues, and a client can tell it from a topic that was deleted and created
again (`client/positions.py`). The first of these ids is the *history id*, which all copies of a topic share.

The ids are stored in a ConfigRecord that is not a topic setting. Every node preserves such a record, it is
deleted with its topic, and neither a fork nor a tool that copies settings passes it on to another topic. A second
record of that kind holds the leader epoch of the topic's last failover that was no promotion.

Both records are written only while the capability HISTORIES is available. Without them, a copy still knows the id of
its direct source, which is among the mirror's settings on the topic.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from rafka.core.config.resource_types import TOPIC
from rafka.core.config.topic import MIRROR_SOURCE
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import EARLIER_IDS, LAST_FAILOVER, config_key
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.types import Uuid

EARLIER_IDS_MAX: Final = 32
"""The most ids that a topic remembers: the history id, and the most recent of the others."""


def earlier_ids(image: Image, topic: str) -> list[Uuid]:
    """Return the ids of the topics that a topic continues, with the history id first. Most topics have none."""
    record = image.carried.get(config_key(TOPIC, topic, EARLIER_IDS))
    texts = record.value.split(",") if isinstance(record, ConfigRecord) and record.value else []
    # The last id is that of the mirror's source topic, which the topic's settings name.
    # The copy of an original needs no record, and another copy may not have one yet (`lacks_history`).
    source = image.own_config(topic).get(MIRROR_SOURCE)
    if source is not None and source not in texts:
        texts.append(source)
    return [Uuid(bytes.fromhex(text)) for text in texts]


def lacks_history(image: Image, topic: str, source_ids: Sequence[Uuid]) -> bool:
    """Return whether a copy can now store a history id that it lacks. `source_ids` are its source's earlier ids."""
    return bool(source_ids) and earlier_ids(image, topic)[0] != source_ids[0] and _may_store(image)


def history_records(image: Image, topic: str, ids: Iterable[Uuid]) -> list[ConfigRecord]:
    """Return the record that stores a topic's earlier ids, if it may be written. The first id is the history id."""
    if not _may_store(image):
        return []
    history_id, *others = dict.fromkeys(topic_id.hex() for topic_id in ids)
    # Keep the history id, and as many of the most recent other ids as fit.
    text = ",".join([history_id, *others[1 - EARLIER_IDS_MAX :]])
    return [ConfigRecord(resource_type=TOPIC, resource_name=topic, name=EARLIER_IDS, value=text)]


def failover_epoch(image: Image, topic: str) -> int:
    """Return the first leader epoch after the topic's last failover in this cluster, or 0 if it has had none."""
    record = image.carried.get(config_key(TOPIC, topic, LAST_FAILOVER))
    text = record.value if isinstance(record, ConfigRecord) and record.value else ""
    return int(text) if text.isdecimal() else 0


def failover_records(image: Image, topic: str, leader_epoch: int) -> list[ConfigRecord]:
    """Return the record that stores a topic's `failover_epoch`, if it may be written."""
    if not _may_store(image):
        return []
    return [
        ConfigRecord(resource_type=TOPIC, resource_name=topic, name=LAST_FAILOVER, value=str(leader_epoch))
    ]


def without_failover(image: Image, topic: str) -> list[ConfigRecord]:
    """Return the record that forgets a topic's last failover, because that has been undone."""
    if not failover_epoch(image, topic):
        return []
    return [ConfigRecord(resource_type=TOPIC, resource_name=topic, name=LAST_FAILOVER, value=None)]


def _may_store(image: Image) -> bool:
    # Every broker imports this module to answer Metadata, and starts faster without the table of capabilities.
    from rafka.core.metadata.capabilities import HISTORIES, is_available

    return is_available(HISTORIES, image)
