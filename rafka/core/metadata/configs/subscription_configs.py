"""Validates and describes the settings of a client metrics subscription, with the error codes of Kafka 4.4."""

from collections.abc import Iterator, Mapping

from rafka.core.config.client_metrics import INTERVAL, INTERVALS_MS, SUBSCRIPTION_SETTINGS
from rafka.core.config.resolve import DYNAMIC_CLIENT_METRICS, Origin
from rafka.core.config.setting import Setting
from rafka.core.errors import ErrorCode
from rafka.core.metadata.configs.topic_configs import parsed
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image


def subscription_checked(given: Mapping[str, str]) -> dict[str, str] | Refusal:
    """Validate a subscription's settings and return their canonical values."""
    for name in given:
        if name not in SUBSCRIPTION_SETTINGS:
            return Refusal(ErrorCode.INVALID_REQUEST, f"Unknown client metrics configuration: {name}")
    own = parsed(given, SUBSCRIPTION_SETTINGS, "client metrics")
    if not isinstance(own, Refusal) and INTERVAL in own and int(own[INTERVAL]) not in INTERVALS_MS:
        why = f"{INTERVAL} must be between {INTERVALS_MS[0]} and {INTERVALS_MS[-1]}"
        return Refusal(ErrorCode.INVALID_REQUEST, why)
    return own


def subscription_values(
    image: Image, subscription: str
) -> Iterator[tuple[Setting, str | None, list[Origin]]]:
    """Yield each setting of a subscription with its effective value, and its origin if it is set."""
    own = image.client_metrics_configs.get(subscription, {})
    for name, setting in SUBSCRIPTION_SETTINGS.items():
        origins = [Origin(name, own[name], DYNAMIC_CLIENT_METRICS)] if name in own else []
        yield setting, own.get(name, setting.default), origins
