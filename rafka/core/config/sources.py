"""Where a setting's value comes from, with the numbers of DescribeConfigs (Kafka's `ConfigSource`).

Clients import this module, so it imports none of the broker's.
"""

from typing import Final

DYNAMIC_TOPIC: Final = 1
DYNAMIC_BROKER: Final = 2
DYNAMIC_ALL_BROKERS: Final = 3
STATIC: Final = 4
"""A broker's file or command line."""
DEFAULT: Final = 5
DYNAMIC_BROKER_LOGGER: Final = 6
DYNAMIC_CLIENT_METRICS: Final = 7
DYNAMIC_GROUP: Final = 8
