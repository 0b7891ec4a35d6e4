"""Compares the topic settings that a mirror does not simply copy (`config/transfers.py`) with the source's.

The source's encryption and legal hold, its *protections*, are translated by the controller, and so is its tiering.
Every setting that stays behind is reported, until the operator gives the copy the same value or excludes the setting
from the mirror.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.api.describe_configs_response import DescribeConfigsResult
from rafka.core.config import resolve, sources
from rafka.core.config.remote.tiering import IS_TIERED, is_tiered
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.topic import LEGAL_HOLD, PRESERVE, TOPIC_SETTINGS
from rafka.core.config.transfers import TRANSFERS, SettingFate
from rafka.core.grouping import grouped
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import Mirror, has_copied_hold
from rafka.core.metadata.mirrors.setting_notices import setting_notice
from rafka.core.metadata.mirrors.tiering import TIERING_SETTINGS

PROTECTIONS: Final = (ENCRYPTION_KEY, LEGAL_HOLD)
TRANSLATED: Final = (*PROTECTIONS, *TIERING_SETTINGS)


def uncopied_settings(result: DescribeConfigsResult, mirror: Mirror) -> dict[str, str]:
    """Return those overrides of a source topic that are translated or stay behind."""
    settings = {}
    for entry in result.configs:
        if entry.config_source != sources.DYNAMIC_TOPIC or not entry.value or entry.name not in TRANSFERS:
            continue
        is_translated = entry.name in TRANSLATED and entry.value != TOPIC_SETTINGS[entry.name].default
        stays = TRANSFERS[entry.name].mirror is SettingFate.STAYS
        if (is_translated or stays) and not mirror.excludes(entry.name):
            settings[entry.name] = entry.value
    return settings


def differs_in_protections(topic: str, uncopied: Mapping[str, str], mirror: Mirror, image: Image) -> bool:
    """Return whether a copy lacks a protection of its source, or has a hold that the source has lifted."""
    if any(name in PROTECTIONS for name in _lacking(topic, uncopied, mirror, image)):
        return True
    is_lifted = LEGAL_HOLD not in uncopied and not mirror.excludes(LEGAL_HOLD)
    return is_lifted and has_copied_hold(image, topic)


def notices_of_settings(uncopied: Mapping[str, Mapping[str, str]], mirror: Mirror, image: Image) -> list[str]:
    """Return a notice for each setting that copies lack.

    `uncopied` maps the name of each source topic to the result of `uncopied_settings`.
    """
    topics_by_setting = grouped(
        (name, topic)
        for topic, settings in sorted(uncopied.items())
        for name in _lacking(mirror.prefix + topic, settings, mirror, image)
    )
    # The protections come first, because a description of the mirror shows only the first notices.
    names = sorted(topics_by_setting, key=lambda setting: (setting not in PROTECTIONS, setting))
    return [setting_notice(name, topics_by_setting[name]) for name in names]


def _lacking(topic: str, uncopied: Mapping[str, str], mirror: Mirror, image: Image) -> list[str]:
    """Return the names of the source's settings that have another value in the copy. Any encryption key will do."""
    if topic not in image.topics:
        return []
    overrides = image.own_config(topic)
    # Of the settings for tiering, only the switch is reported: a copy is never diskless, and has its own disks.
    lacking = (
        [IS_TIERED]
        if is_tiered(uncopied) and not is_tiered(overrides) and not mirror.excludes(IS_TIERED)
        else []
    )
    for name, source_value in uncopied.items():
        if name in TIERING_SETTINGS:
            continue
        value = resolve.topic_value(TOPIC_SETTINGS[name], overrides, image.layers())[0]
        is_equivalent = bool(value) if name == ENCRYPTION_KEY else value == source_value
        if name == LEGAL_HOLD and value == PRESERVE and not has_copied_hold(image, topic):
            is_equivalent = True  # this cluster's own hold is at least as strict
        if not is_equivalent:
            lacking.append(name)
    return lacking
