"""The consumer protocol: subscriptions, assignments and the range assignor.

A member's subscription and its assignment are opaque to the broker: an int16 version, then a message of that
version (ConsumerProtocolSubscription, ConsumerProtocolAssignment). A later version only adds to the end, so a
reader ignores unknown trailing fields.
Source: Kafka's `ConsumerProtocol` and `RangeAssignor`.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from rafka.core.errors import RemoteProtocolError
from rafka.core.message import codec, encode
from rafka.core.stored.consumer_protocol_assignment import ConsumerProtocolAssignment, TopicPartition
from rafka.core.stored.consumer_protocol_subscription import ConsumerProtocolSubscription
from rafka.core.types import Buffer

PROTOCOL_TYPE: Final = "consumer"
RANGE: Final = "range"
VERSION: Final = 0
"""The version written: the range assignor needs nothing that later ones add."""

MemberAssignment = dict[str, list[int]]
"""Partitions by topic."""


def subscription_of(topics: Sequence[str]) -> bytes:
    """Return the bytes of a subscription to topics."""
    return VERSION.to_bytes(2) + encode(ConsumerProtocolSubscription(topics=list(topics)), VERSION)


def read_subscription(data: Buffer) -> list[str]:
    """Return the topics of a subscription. Raises RemoteProtocolError."""
    return _subscription(data).topics


def read_owned(data: Buffer) -> MemberAssignment:
    """Return the partitions that a subscription says its member still has. Raises RemoteProtocolError."""
    return {entry.topic: list(entry.partitions) for entry in _subscription(data).owned_partitions}


def assignment_of(partitions: Mapping[str, Sequence[int]]) -> bytes:
    """Return the bytes of an assignment."""
    assigned = [
        TopicPartition(topic=topic, partitions=list(indexes)) for topic, indexes in partitions.items()
    ]
    return VERSION.to_bytes(2) + encode(ConsumerProtocolAssignment(assigned_partitions=assigned), VERSION)


def read_assignment(data: Buffer) -> MemberAssignment:
    """Return the partitions of an assignment; none if it is empty. Raises RemoteProtocolError."""
    if not len(data):
        return {}
    version, view = _version(data, ConsumerProtocolAssignment.VERSIONS)
    message, _ = codec(ConsumerProtocolAssignment, version).decode(view, 2)
    return {entry.topic: list(entry.partitions) for entry in message.assigned_partitions}


def assign_by_range(
    subscriptions: Mapping[str, Sequence[str]], partitions: Mapping[str, int]
) -> dict[str, MemberAssignment]:
    """Give each member a contiguous range of each topic's partitions.

    If the partitions do not divide evenly, the first members get one more. `subscriptions` has the topics of each
    member id, and `partitions` has the partition count of each topic. A topic without a count has no partitions.
    """
    assignments: dict[str, MemberAssignment] = {member: {} for member in subscriptions}
    for topic in sorted({topic for topics in subscriptions.values() for topic in topics}):
        subscribers = sorted(member for member, topics in subscriptions.items() if topic in topics)
        size, extra = divmod(partitions.get(topic, 0), len(subscribers))
        start = 0
        for index, member in enumerate(subscribers):
            end = start + (size + 1 if index < extra else size)
            if end > start:
                assignments[member][topic] = list(range(start, end))
            start = end
    return assignments


def _subscription(data: Buffer) -> ConsumerProtocolSubscription:
    version, view = _version(data, ConsumerProtocolSubscription.VERSIONS)
    return codec(ConsumerProtocolSubscription, version).decode(view, 2)[0]


def _version(data: Buffer, known_versions: range) -> tuple[int, memoryview]:
    view = memoryview(data)
    if len(view) < 2:
        raise RemoteProtocolError("a group's member sent less than a version")
    version = int.from_bytes(view[:2], signed=True)
    if version < 0:
        raise RemoteProtocolError(f"a group's member sent version {version}")
    return min(version, known_versions.stop - 1), view
