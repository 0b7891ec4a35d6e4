"""Derived topics, which hold the data of other topics, and the protections that they inherit.

A view, a changelog, a dead-letter topic and a restored copy are derived topics. Their *origins* are the topics that
the data comes from, directly or through other derived topics. Whoever creates such a topic names its direct origins,
and the controller does the rest, so the creator needs no access to the origins' settings. A topic that is encrypted
later passes its key on too.

Origins are names without a tenant's prefix, and never leave their topic's tenant. They are names rather than ids,
because the console's masks go by name, and must outlast the deletion of an origin.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.security.encryption import ENCRYPTION_KEY, KEY_IDS, key_name
from rafka.core.config.setting import entries
from rafka.core.message import Message
from rafka.core.metadata.capabilities import TOPIC_ORIGINS, is_available
from rafka.core.metadata.configs.records import config_changes
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import ORIGINS, config_key
from rafka.core.metadata.topics.fork_origins import fork_origin
from rafka.core.metadata.topics.histories import earlier_ids
from rafka.core.metadata.topics.names import is_internal, wrong_with
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.tenant.names import prefix_of, visible_name
from rafka.core.types import Uuid

ORIGINS_MAX: Final = 100
"""The most origins that a topic remembers. That many of the longest names fit into one record."""


def origins_of(image: Image, topic: str) -> list[str]:
    """Return a topic's origins, nearest first."""
    record = image.carried.get(config_key(TOPIC, topic, ORIGINS))
    if isinstance(record, ConfigRecord) and record.value:
        return record.value.split(",")
    # Forks and undeleted topics from before the upgrade have no such record.
    fork = fork_origin(image, topic)
    source_ids = fork.ancestors if fork else earlier_ids(image, topic)
    sources = (image.topics_by_id.get(Uuid(topic_id)) for topic_id in source_ids)
    names = [source.name for source in sources if source and prefix_of(source.name) == prefix_of(topic)]
    return [visible_name(name) for name in ([fork.name, *names] if fork else names)]


def stored_names(topic: str, origins: Iterable[str]) -> list[str]:
    """Return the full names of a topic's origins. Invalid names, and topics of other tenants, are left out."""
    prefix = prefix_of(topic)
    own = (visible_name(name) for name in origins if prefix_of(name) in ("", prefix))
    return [prefix + name for name in own if wrong_with(name) is None]


def inherited_settings(wanted: CreatableTopic, image: Image) -> Mapping[str, str]:
    """Return the settings that a new topic gets from its origins, unless its creator names others."""
    for origin in stored_names(wanted.name, wanted.origins):
        if key := image.own_config(origin).get(ENCRYPTION_KEY):
            return {ENCRYPTION_KEY: key}
    return {}


def inherited_key_records(changes: Iterable[Message], image: Image) -> list[Message]:
    """Return the records that give the new keys among some changes to the unencrypted topics derived from theirs."""
    key_ids = {
        record.resource_name: record.value
        for record in changes
        if isinstance(record, ConfigRecord) and (record.resource_type, record.name) == (TOPIC, KEY_IDS)
    }
    records: list[Message] = []
    for topic in image.topics if key_ids else ():
        if topic in key_ids or is_internal(topic) or image.own_config(topic).get(ENCRYPTION_KEY):
            continue
        origins = stored_names(topic, origins_of(image, topic))
        if ids := next(filter(None, map(key_ids.get, origins)), None):
            current = entries(ids)[0]
            records += config_changes(TOPIC, topic, {}, {ENCRYPTION_KEY: key_name(current), KEY_IDS: current})
    return records


def origin_records(wanted: CreatableTopic, image: Image) -> list[ConfigRecord]:
    """Return the record that stores a new topic's origins, if it has any and they may be stored."""
    direct = stored_names(wanted.name, wanted.origins)[:ORIGINS_MAX]
    if not direct or not is_available(TOPIC_ORIGINS, image):
        return []
    indirect = [name for origin in direct for name in origins_of(image, origin)]
    names = list(dict.fromkeys([*map(visible_name, direct), *indirect]))[:ORIGINS_MAX]
    return [ConfigRecord(resource_type=TOPIC, resource_name=wanted.name, name=ORIGINS, value=",".join(names))]


def copied_origin_records(image: Image, topic: str, origins: Iterable[str]) -> list[ConfigRecord]:
    """Return the record that gives a mirrored topic the origins of its source, unless the topic has some already."""
    if config_key(TOPIC, topic, ORIGINS) in image.carried:
        return []
    # A topic that has failed back is among its own origins.
    others = [origin for origin in origins if origin != topic]
    return origin_records(CreatableTopic(name=topic, origins=others), image)
