"""Keeps administrators from changing what a mirror decides about a topic."""

from collections.abc import Mapping

from rafka.core.config.remote.tiering import is_tiered
from rafka.core.config.topic import MIRROR_NAME, MIRROR_STATE, MIRRORING, RECEIPTS
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import mirror_of


def may_be_mirrored(own: Mapping[str, str]) -> bool:
    """Return whether a topic with these overrides keeps nothing outside its log that a rewind would break."""
    return own.get(RECEIPTS) != "on" and not is_tiered(own)


def refusal_of_settings(topic: str, after: Mapping[str, str], image: Image) -> Refusal | None:
    """Refuse new overrides of a mirrored topic that the mirror would undo, or could not honour."""
    before = image.own_config(topic)
    mirror = mirror_of(image, before[MIRROR_NAME])
    if mirror is None or before[MIRROR_STATE] != MIRRORING:
        return None
    if not may_be_mirrored(after):
        return Refusal(ErrorCode.INVALID_CONFIG, "A mirrored topic can neither have receipts nor be tiered.")
    for name in mirror.followed_settings:
        if before.get(name) != after.get(name):
            message = f"{name} follows the source of the mirror {mirror.name}"
            remedy = "change it there, or add it to the mirror's topic.properties.exclude"
            return Refusal(ErrorCode.POLICY_VIOLATION, f"{message}: {remedy}.")
    return None
