"""The metadata for receipts: the brokers' public keys, and the offset at which each partition's hash tree begins.

A receipt proves that a record is in a partition's log, by a path in a hash tree over the records. Brokers propose
their keys and the start offsets ("facts") in an IncrementalAlterConfigs with the resource type RECEIPT_FACTS. Each
fact becomes a ConfigRecord whose name is not a known setting, which both Rafka and Apache Kafka preserve.

A key stays until it is deleted by its name. The first start offset that is proposed for a partition stays until the
topic's receipts are turned off.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from rafka.core.api.incremental_alter_configs_request import AlterableConfig, AlterConfigsResource
from rafka.core.config.resource_types import BROKER, RECEIPT_FACTS, TOPIC
from rafka.core.config.topic import RECEIPTS
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.opaque_records import config_key
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.types import Uuid

_KEY: Final = "rafka.receipts.key."
_START: Final = "rafka.receipts.start."
_NUMBER: Final = "0|[1-9][0-9]{0,17}"
_TOPIC_ID: Final = "[0-9a-f]{32}"
_PUBLIC_KEY: Final = "[0-9a-f]{64}"


def has_receipts(image: Image, topic: str) -> bool:
    """Return whether a topic's receipts are on."""
    return image.own_config(topic).get(RECEIPTS) == "on"


def tree_start(image: Image, topic: str, index: int) -> int | None:
    """Return the offset at which a partition's tree begins; None until its leader has proposed one."""
    # The image keeps the ConfigRecords of unknown settings verbatim, in `carried`.
    record = image.carried.get(config_key(TOPIC, topic, f"{_START}{index}"))
    text = record.value if isinstance(record, ConfigRecord) and has_receipts(image, topic) else None
    return int(text) if text and re.fullmatch(_NUMBER, text) else None


def is_published(image: Image, key: str) -> bool:
    """Return whether the metadata has a key of this broker."""
    return config_key(BROKER, str(image.node_id), _KEY + key) in image.carried


def public_keys(image: Image) -> list[tuple[int, str]]:
    """Return every key that a broker has had, with its node id."""
    return sorted(
        (int(record.resource_name), record.name.removeprefix(_KEY))
        for record in image.carried.values()
        if isinstance(record, ConfigRecord)
        and record.resource_type == BROKER
        and record.name.startswith(_KEY)
    )


def key_proposal(node_id: int, key: str) -> AlterConfigsResource:
    """Return the resource that publishes a broker's key."""
    return AlterConfigsResource(
        resource_type=RECEIPT_FACTS, configs=[AlterableConfig(name=str(node_id), value=key)]
    )


def starts_proposal(topic_id: Uuid, starts: Sequence[tuple[int, int]]) -> AlterConfigsResource:
    """Return the resource that proposes a start for each of some partitions."""
    configs = [AlterableConfig(name=str(index), value=str(start)) for index, start in starts]
    return AlterConfigsResource(resource_type=RECEIPT_FACTS, resource_name=topic_id.hex(), configs=configs)


def accept_proposal(name: str, facts: Sequence[AlterableConfig], image: Image) -> list[Message] | Refusal:
    """Return the records for those of a resource's facts that are new and still apply.

    If `name` is empty, each fact is a node id with its public key in hex. Otherwise `name` is a topic id in hex,
    and each fact is a partition with its start offset.
    """
    if not _is_well_formed(name, facts):
        return Refusal(ErrorCode.INVALID_REQUEST, f"The resource type {RECEIPT_FACTS} is for brokers.")
    records: list[ConfigRecord] = []
    if not name:
        records += (
            ConfigRecord(resource_type=BROKER, resource_name=fact.name, name=f"{_KEY}{fact.value}", value="")
            for fact in facts
            if int(fact.name) in image.brokers
        )
    elif (topic := image.topic_by_id(Uuid(bytes.fromhex(name)))) and has_receipts(image, topic.name):
        records += (
            _start(topic, int(fact.name), fact.value)
            for fact in facts
            if int(fact.name) < len(topic.partitions)
        )
    return [
        record
        for record in records
        if config_key(record.resource_type, record.resource_name, record.name) not in image.carried
    ]


def _is_well_formed(name: str, facts: Sequence[AlterableConfig]) -> bool:
    if name and not re.fullmatch(_TOPIC_ID, name):
        return False
    value_pattern = _NUMBER if name else _PUBLIC_KEY
    return all(
        re.fullmatch(_NUMBER, fact.name) and re.fullmatch(value_pattern, fact.value or "") for fact in facts
    )


def refusal_of_receipts(topic: str, own: Mapping[str, str]) -> Refusal | None:
    """Return why a topic with these overrides cannot have receipts, if it asks for them."""
    if own.get(RECEIPTS) == "on" and topic in INTERNAL_TOPICS:
        return Refusal(ErrorCode.INVALID_CONFIG, "An internal topic cannot have receipts.")
    return None


def forgotten_starts(name: str, after: Mapping[str, str], image: Image) -> list[Message]:
    """Return the records that end a topic's trees, if its new overrides turn receipts off."""
    if after.get(RECEIPTS) == "on" or not has_receipts(image, name):
        return []
    topic = image.topics[name]
    return [
        _start(topic, partition.index, None)
        for partition in topic.partitions
        if tree_start(image, name, partition.index) is not None
    ]


def _start(topic: TopicImage, index: int, text: str | None) -> ConfigRecord:
    return ConfigRecord(resource_type=TOPIC, resource_name=topic.name, name=f"{_START}{index}", value=text)
