"""Reads, validates and describes the settings of a group, which the metadata image stores as text."""

from collections.abc import Iterator, Mapping
from functools import lru_cache

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.group import (
    GROUP_SETTINGS,
    INTERNAL_GROUP_SETTINGS,
    GroupConfig,
    group_config_of,
    group_text,
    wrong_with_group,
)
from rafka.core.config.resolve import Origin, broker_origins
from rafka.core.config.setting import Setting
from rafka.core.config.sources import DEFAULT, DYNAMIC_GROUP
from rafka.core.errors import ErrorCode
from rafka.core.metadata.capabilities import DELAYED_RETRIES, capability_refusal, delays_retries
from rafka.core.metadata.configs.topic_configs import parsed
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.image import Image


def group_config(image: Image, group_id: str) -> GroupConfig:
    """Return the settings in effect for a group, which need not exist. Cheap enough for every request."""
    overrides = image.group_configs.get(group_id, {})
    return _cached(tuple(overrides.items()), tuple(image.layers().merged().items()))


@lru_cache(maxsize=256)
def _cached(overrides: tuple[tuple[str, str], ...], broker: tuple[tuple[str, str], ...]) -> GroupConfig:
    return group_config_of(dict(overrides), dict(broker))


def group_checked(given: Mapping[str, str], context: ControllerContext) -> dict[str, str] | Refusal:
    """Validate a group's overrides and return their canonical values."""
    overrides = parsed(given, GROUP_SETTINGS, "group")
    if isinstance(overrides, Refusal):
        return overrides
    if delays_retries(overrides) and (refusal := capability_refusal(DELAYED_RETRIES, context)):
        return refusal
    problem = wrong_with_group(overrides, context.image.layers().merged())
    return overrides if problem is None else Refusal(ErrorCode.INVALID_CONFIG, problem)


def group_values(image: Image, group_id: str) -> Iterator[tuple[Setting, str, list[Origin]]]:
    """Yield each setting of a group with its effective value and its values in all layers."""
    overrides, layers = image.group_configs.get(group_id, {}), image.layers()
    broker = layers.merged()
    for name, setting in GROUP_SETTINGS.items():
        origins = [Origin(name, overrides[name], DYNAMIC_GROUP)] if name in overrides else []
        # A synonym is the broker setting that supplies the default.
        if setting.synonyms:
            origins += broker_origins(BROKER_SETTINGS[setting.synonyms[0]], layers)
        else:
            origins.append(Origin(name, setting.default or "", DEFAULT))
        # An internal setting is shown only if it has been set.
        if origins[0].source != DEFAULT or name not in INTERNAL_GROUP_SETTINGS:
            yield setting, group_text(setting, overrides, broker), origins
