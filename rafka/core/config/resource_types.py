"""The kinds of things that have settings, in a ConfigRecord and in requests (Kafka's `ConfigResource.Type`).

Clients import this module, so it imports none of the broker's.
"""

from typing import Final

TOPIC: Final = 2
BROKER: Final = 4
BROKER_LOGGER: Final = 8
CLIENT_METRICS: Final = 16
GROUP: Final = 32
RECEIPT_FACTS: Final = 121
"""Rafka's own type, for `metadata/configs/receipts.py`. Its name is a topic id in hex, or empty for a key."""
MIRROR: Final = 122
"""Rafka's own type for mirrors, which copy topics from another cluster."""
