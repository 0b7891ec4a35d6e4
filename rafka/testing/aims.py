"""Lets a fault target one topic or group.

The topics and groups that a request names are found through the request's schema, so every API is covered. A
request can also be split, so that one of its topics fails while the others succeed.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse, PartitionData
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.shape import evolve
from rafka.testing.refusals import refusal

FieldPath = tuple[str, ...]
ResponseEdit = Callable[[Any], Message]
"""Turns the node's response into the one that the client gets."""
TOPIC, GROUP = "topic", "group"
FIELDS = {
    TOPIC: ("topic", "topic_name", "topic_names", "topic_id", "subscribed_topic_names"),
    GROUP: ("group_id", "group_ids", "groups", "groups_names", "coordinator_keys"),
}
TOPIC_LISTS = ("topics", "topic_data", "v3_and_below_topics")
"""The request fields that hold lists in which each item's `name` is a topic name."""


def paths_to(kind: str, struct: type[Message], parent: str = "") -> tuple[FieldPath, ...]:
    """Return the paths to the fields of a request that name a TOPIC or a GROUP."""
    paths: list[FieldPath] = []
    for name, _, inner, *_ in struct.SCHEMA:
        if inner is not None and name != "forgotten_topics_data":
            paths += [(name, *path) for path in paths_to(kind, inner, name)]
        elif (
            name in FIELDS[kind]
            or (kind == TOPIC and name == "name" and parent in TOPIC_LISTS)
            or (kind == GROUP and name == "key" and not parent)  # of FindCoordinator
        ):
            paths.append((name,))
    return tuple(paths)


def names_group(event: Requested, group: str) -> bool:
    """Return whether a request is about a group."""
    return group in _named(GROUP, event.body)


def names_topic(message: object, topic: str, image: Image, parent: str = "") -> bool:
    """Return whether a request, or an item of its list `parent`, has a topic's name or id."""
    topic_image = image.topic(topic)
    return any(
        identifier == topic or (topic_image and identifier == topic_image.topic_id)
        for identifier in _named(TOPIC, message, parent)
    )


def without_topic(
    event: Requested, topic: str, code: ErrorCode, image: Image
) -> tuple[Requested, ResponseEdit] | None:
    """Split a topic off a request, or return None if the request cannot be split or would be left empty.

    The result is the request for the other topics, and a function that adds this topic's error to its response.
    """
    body = event.body
    assert isinstance(body, Message)
    field = next((name for name in TOPIC_LISTS if getattr(body, name, None)), None)
    if field is None:
        return None
    items = getattr(body, field)
    rest = [entry for entry in items if not names_topic(entry, topic, image, field)]
    if not rest and not isinstance(body, MetadataRequest):  # that one also asks for the brokers
        return None
    aimed = [entry for entry in items if names_topic(entry, topic, image, field)]
    refused = refusal(evolve(event, body=replaced(body, **{field: aimed})), code)
    return evolve(event, body=replaced(body, **{field: rest})), partial(_joined, refused)


def failed_fetch(
    topic: TopicImage, partitions: list[int], code: ErrorCode, response: FetchResponse
) -> Message:
    """Replace a topic's records by an error. The request stays whole, or its fetch session would lose the topic."""
    if response.error_code:
        return response
    failed = [
        PartitionData(partition_index=index, error_code=code, high_watermark=-1, records=b"")
        for index in partitions
    ]
    others = [
        entry
        for entry in response.responses
        if entry.topic != topic.name and entry.topic_id != topic.topic_id
    ]
    failed_topic = FetchableTopicResponse(topic=topic.name, topic_id=topic.topic_id, partitions=failed)
    return replaced(response, responses=[*others, failed_topic])


def _joined(refused: Message, response: Message) -> Message:
    """Return `response` with the items of the error response `refused` appended to its lists."""
    lists = (name for name, kind, *_ in refused.SCHEMA if kind == "[]struct" and getattr(refused, name))
    return replaced(response, **{name: [*getattr(response, name), *getattr(refused, name)] for name in lists})


def _named(kind: str, message: object, parent: str = "") -> Iterator[object]:
    """Yield the names and ids of the topics or groups (by `kind`) that a message mentions."""
    assert isinstance(message, Message)
    for path in paths_to(kind, type(message), parent):
        yield from _at(message, path)


def _at(value: object, path: FieldPath) -> Iterator[object]:
    """Yield the values at a path of fields, through any lists on the way."""
    if isinstance(value, list):
        for item in value:
            yield from _at(item, path)
    elif not path:
        yield value
    elif value is not None:
        yield from _at(getattr(value, path[0]), path[1:])
