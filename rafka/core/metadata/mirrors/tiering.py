"""Decides which copies of a mirror are tiered into this cluster's object store.

The copy of a tiered or diskless topic is tiered as soon as this cluster can do that. The operator prevents it by
excluding remote.storage.enable from the mirror, or by setting it to false on the copy. The mirror never switches
tiering off, because that would delete records.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.remote.tiering import DISKLESS, IS_TIERED, is_tiered
from rafka.core.config.settings import Settings
from rafka.core.metadata.capabilities import OBJECT_STORE, TIERED_COPIES, is_available
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import Mirror

LOCAL_RETENTION: Final = ("local.retention.bytes", "local.retention.ms")
TIERING_SETTINGS: Final = (IS_TIERED, DISKLESS, *LOCAL_RETENTION)
"""The settings of a source topic from which the tiering of its copy is derived."""


def added_tiering(
    topic: str, source: Mapping[str, str], mirror: Mirror, image: Image, settings: Settings
) -> dict[str, str]:
    """Return the overrides that tier a copy; none if it is to stay as it is. `source` has the source's overrides."""
    overrides = image.own_config(topic)
    if not is_tiered(source) or IS_TIERED in overrides or mirror.excludes(IS_TIERED):
        return {}
    has_store = STORE_URL in settings.given and is_available(OBJECT_STORE, image)
    if not has_store or not is_available(TIERED_COPIES, image):
        return {}
    return {IS_TIERED: "true"} | {
        name: source[name] for name in LOCAL_RETENTION if name in source and name not in overrides
    }


def with_local_retention(overrides: Mapping[str, str], source: Mapping[str, str]) -> dict[str, str]:
    """Return a copy's overrides with the source's local retention, which fits the source's whole retention."""
    others = {name: text for name, text in overrides.items() if name not in LOCAL_RETENTION}
    return others | {name: source[name] for name in LOCAL_RETENTION if name in source}
