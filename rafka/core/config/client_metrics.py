"""Client metrics subscriptions (KIP-714): their settings, and what they ask of one client.

Source: `ClientMetricsConfigs` and `ClientMetricsManager` of Kafka 4.4.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

from rafka.core.config.setting import ConfigType, Setting, entries, table
from rafka.core.errors import ConfigError
from rafka.core.regex.pattern import Pattern, PatternError
from rafka.core.shape import value

ALL_METRICS: Final = "*"
INTERVAL: Final = "interval.ms"
INTERVALS_MS: Final = range(100, 3_600_001)
_DEFAULT_INTERVAL_MS: Final = 300_000
SELECTORS: Final = (
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
)
_compiled: Final = lru_cache(maxsize=64)(Pattern)


def _wrong_with_match(text: str) -> str | None:
    for entry in entries(text):
        selector, _, pattern = map(str.strip, entry.partition("="))
        if selector not in SELECTORS or not pattern:
            return (
                f"Illegal client matching pattern: write selector=pattern, with one of {', '.join(SELECTORS)}"
            )
        try:
            _compiled(pattern)
        except PatternError as error:
            return f"Illegal client matching pattern: {error}"
    return None


SUBSCRIPTION_SETTINGS: Final = table(
    Setting(
        "metrics", ConfigType.LIST, "", "The prefixes of the metric names that clients push, or * for all."
    ),
    Setting(INTERVAL, ConfigType.INT, str(_DEFAULT_INTERVAL_MS), "The time between two pushes of a client."),
    Setting(
        "match",
        ConfigType.LIST,
        "",
        "The selector=pattern pairs that a client must all match.",
        check=_wrong_with_match,
    ),
)


@value
class RequestedMetrics:
    """The metrics that one client is asked to push: the union of the subscriptions that match it."""

    prefixes: tuple[str, ...]
    """The sorted prefixes of the metrics' names. If it is empty, the client pushes nothing."""
    interval_ms: int

    def includes(self, name: str) -> bool:
        """Whether a metric is subscribed to."""
        return self.prefixes == (ALL_METRICS,) or name.startswith(self.prefixes)


def requested_metrics(
    subscriptions: Iterable[Mapping[str, str]], client: Mapping[str, str]
) -> RequestedMetrics:
    """Combine the subscriptions that match a client. `client` has its value for each of SELECTORS."""
    prefixes: set[str] = set()
    interval_ms = _DEFAULT_INTERVAL_MS
    for subscription in subscriptions:
        try:
            values = {
                name: setting.parse(subscription.get(name, setting.default or ""))
                for name, setting in SUBSCRIPTION_SETTINGS.items()
            }
        except ConfigError:
            continue  # an Apache Kafka controller accepts patterns that only Java understands
        conditions = [entry.split("=", 1) for entry in entries(values["match"])]
        if all(
            _compiled(pattern.strip()).fullmatch(client[selector.strip()]) for selector, pattern in conditions
        ):
            prefixes.update(entries(values["metrics"]))
            interval_ms = min(interval_ms, int(values[INTERVAL]))
    return RequestedMetrics(
        (ALL_METRICS,) if ALL_METRICS in prefixes else tuple(sorted(prefixes)), interval_ms
    )
