"""Validates and describes the settings of a client metrics subscription, with the error codes of Kafka 4.4."""

from collections.abc import Iterator, Mapping

from rafka.core.config.client_metrics import INTERVAL, INTERVALS_MS, SUBSCRIPTION_SETTINGS
from rafka.core.config.resolve import Origin
from rafka.core.config.setting import Setting
from rafka.core.config.sources import DYNAMIC_CLIENT_METRICS
from rafka.core.errors import ErrorCode
from rafka.core.metadata.configs.topic_configs import parsed
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image


def subscription_checked(given: Mapping[str, str]) -> dict[str, str] | Refusal:
    """Validate a subscription's settings and return their canonical values."""
    for name in given:
        if name not in SUBSCRIPTION_SETTINGS:
            return Refusal(ErrorCode.INVALID_REQUEST, f"Unknown client metrics configuration: {name}")
    overrides = parsed(given, SUBSCRIPTION_SETTINGS, "client metrics")
    if (
        not isinstance(overrides, Refusal)
        and INTERVAL in overrides
        and int(overrides[INTERVAL]) not in INTERVALS_MS
    ):
        message = f"{INTERVAL} must be between {INTERVALS_MS[0]} and {INTERVALS_MS[-1]}"
        return Refusal(ErrorCode.INVALID_REQUEST, message)
    return overrides


def subscription_values(
    image: Image, subscription: str
) -> Iterator[tuple[Setting, str | None, list[Origin]]]:
    """Yield each setting of a subscription with its effective value, and its origin if it is set."""
    overrides = image.client_metrics_configs.get(subscription, {})
    for name, setting in SUBSCRIPTION_SETTINGS.items():
        origins = [Origin(name, overrides[name], DYNAMIC_CLIENT_METRICS)] if name in overrides else []
        yield setting, overrides.get(name, setting.default), origins
