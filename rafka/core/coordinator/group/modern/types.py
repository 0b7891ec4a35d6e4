"""The APIs and record types of each type of modern group: consumer, share and streams.

This table lets a shard route requests and records without importing the code of a type before its first use.
"""

from typing import Final

from rafka.core.api_rules import API_KEYS

_APIS: Final[dict[str, tuple[str, ...]]] = {
    "share": (
        "ShareGroupHeartbeat",
        "ShareGroupDescribe",
        "DescribeShareGroupOffsets",
        "AlterShareGroupOffsets",
        "DeleteShareGroupOffsets",
    ),
    "consumer": ("ConsumerGroupHeartbeat", "ConsumerGroupDescribe"),
    "streams": ("StreamsGroupHeartbeat", "StreamsGroupDescribe", "StreamsGroupTopologyDescriptionUpdate"),
}
_RECORDS: Final[dict[str, tuple[int, ...]]] = {
    "share": (10, 11, 12, 13, 14, 15),
    "consumer": (3, 4, 5, 6, 7, 8, 16),
    "streams": (17, 19, 20, 21, 22, 23),
}
"""The numbers of each type's records in __consumer_offsets, as Kafka defines them."""

TYPE_BY_API: Final = {API_KEYS[api]: name for name, apis in _APIS.items() for api in apis}
TYPE_BY_RECORD: Final = {number.to_bytes(2): name for name, records in _RECORDS.items() for number in records}
"""By the first two bytes of a record's key."""
TIMER: Final = "modern"
"""The first item in the key of a modern group's alarm."""


def is_modern(message: object) -> bool:
    """Whether a request or a response is of an API of modern groups."""
    return getattr(message, "API_KEY", None) in TYPE_BY_API
