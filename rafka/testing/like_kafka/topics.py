"""Kafka's responses about topics and their settings, where Rafka's differ."""

from collections.abc import Mapping
from typing import Any

from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.config.sources import DEFAULT, STATIC
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.time_units import MS
from rafka.core.types import MonoNs

CREATION_MS = 500
"""How long a new topic stays unknown. One refusal would not do, because librdkafka asks twice in quick succession."""


class NewTopics:
    """The topics that Metadata requests have created at one node. Kafka creates such topics in the background."""

    def __init__(self) -> None:
        self._hidden_until: dict[str, MonoNs] = {}

    def hidden_in(self, missing: set[str], now: MonoNs, response: MetadataResponse) -> Message:
        """Report the topics as unknown that Kafka would still be creating. `missing` did not exist at the request."""
        topics = []
        for topic in response.topics:
            name = topic.name or ""
            if name in missing and not topic.error_code:
                self._hidden_until[name] = MonoNs(now + CREATION_MS * MS)
            if now < self._hidden_until.get(name, now) and not topic.error_code:
                topics.append(
                    MetadataResponseTopic(name=name, error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
                )
            else:
                topics.append(topic)
        return replaced(response, topics=topics)


def timed_out(field: str, response: Message) -> Message:
    """Report a timeout for each successful result in the list `field`."""
    results = [
        replaced(result, error_code=result.error_code or ErrorCode.REQUEST_TIMED_OUT)
        for result in getattr(response, field)
    ]
    return replaced(response, **{field: results})


def with_deleted_topics_unknown(response: FetchResponse) -> Message:
    """Change the error for a deleted topic of a fetch session. Kafka's sessions know their topics by name."""

    def edited(partition: Any) -> Any:
        if partition.error_code != ErrorCode.UNKNOWN_TOPIC_ID:
            return partition
        return replaced(partition, error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

    topics = [replaced(topic, partitions=list(map(edited, topic.partitions))) for topic in response.responses]
    return replaced(response, responses=topics)


def with_default_retention(broker_settings: Mapping[str, str], response: DescribeConfigsResponse) -> Message:
    """Describe a retention.ms that follows from the broker's hours or minutes as a default."""

    def edited(config: Any) -> Any:
        if config.name != "retention.ms" or config.config_source != STATIC:
            return config
        return replaced(config, config_source=DEFAULT, synonyms=[])

    if "log.retention.ms" in broker_settings:
        return response
    results = [replaced(result, configs=list(map(edited, result.configs))) for result in response.results]
    return replaced(response, results=results)
