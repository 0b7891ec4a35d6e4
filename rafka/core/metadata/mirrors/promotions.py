"""What the two clusters of a mirror remember of a promotion, which is a planned failover that loses no records.

A promotion first *freezes* the source's topics: it sets `read.only`. The source stores for which mirror it did so,
which tells an interrupted promotion from the promotion of another mirror. That record is no topic setting, so tools
neither show nor copy it.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.resource_types import TOPIC
from rafka.core.config.topic import READ_ONLY
from rafka.core.metadata.capabilities import MIRROR_RECOVERY, RESUMABLE_PROMOTIONS, is_available
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import MirrorFact, fact
from rafka.core.metadata.opaque_records import FROZEN_FOR, config_key
from rafka.core.metadata.topics.histories import failover_epoch
from rafka.core.stored.config_record import ConfigRecord

_MIRROR_CHARS_MAX: Final = 600


def frozen_for(image: Image, topic: str) -> str:
    """Return the mirror whose promotion has made a topic read-only, as "CLUSTER_ID/NAME", or "" if none has."""
    return _stored_mirror(image, topic) if _is_read_only(image.own_config(topic)) else ""


def freeze_records(image: Image, topic: str, overrides: Mapping[str, str], mirror: str) -> list[ConfigRecord]:
    """Return the record for a request that sets or deletes `read.only`, and leaves the topic with `overrides`.

    `mirror` is the mirror that the request names, or "". A topic that two parties have frozen belongs to neither.
    """
    stored_mirror = _stored_mirror(image, topic)
    is_frozen_by_others = _is_read_only(image.own_config(topic)) and stored_mirror != mirror
    may_store = len(mirror) <= _MIRROR_CHARS_MAX and is_available(RESUMABLE_PROMOTIONS, image)
    if is_frozen_by_others or not (may_store and _is_read_only(overrides)):
        mirror = ""
    if mirror == stored_mirror:
        return []
    return [ConfigRecord(resource_type=TOPIC, resource_name=topic, name=FROZEN_FOR, value=mirror or None)]


def promotion_epoch(image: Image, topic: str) -> int:
    """Return the first leader epoch after a topic's move to this cluster if that was a promotion, and otherwise 0."""
    move = fact(image, topic, 0, MirrorFact.EPOCH)
    # Without the capability, a failover leaves the same records as a promotion.
    if not move or not is_available(MIRROR_RECOVERY, image):
        return 0
    first_epoch = move[0]
    if failover_epoch(image, topic) >= first_epoch or fact(image, topic, 0, MirrorFact.CONSISTENT):
        return 0
    return first_epoch


def _stored_mirror(image: Image, topic: str) -> str:
    record = image.carried.get(config_key(TOPIC, topic, FROZEN_FOR))
    return (record.value or "") if isinstance(record, ConfigRecord) else ""


def _is_read_only(overrides: Mapping[str, str]) -> bool:
    return overrides.get(READ_ONLY) == "true"
