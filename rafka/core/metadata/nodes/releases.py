"""The Rafka releases that a cluster's nodes run, and whether the cluster can still return to the previous release.

A release is a number: major * 10000 + minor * 100 + patch. RELEASE is the one that this node runs.

The level of `rafka.release` is the oldest release that may run in the cluster. The first upgraded controller sets
it to the release that the cluster comes from, and finalizing the upgrade raises it to RELEASE. A level below the
previous release is raised without that step (`core/migrations.py`). A cluster that has never been upgraded
has no level.

The level is stored as a ConfigRecord, which Apache Kafka preserves. It would stop at a feature record that it does
not know.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.message import Message
from rafka.core.metadata.features import PREVIOUS_RELEASE, RELEASE, RELEASE_FEATURE, Range, release_of
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import config_key
from rafka.core.stored.config_record import ConfigRecord

UPGRADE: Final = 110
"""The resource type of the ConfigRecord that holds the level."""


def release_level(image: Image) -> int:
    """Return the level of `rafka.release`; 0: none."""
    record = image.carried.get(config_key(UPGRADE, "", RELEASE_FEATURE))
    text = record.value if isinstance(record, ConfigRecord) else None
    return int(text) if text and text.isdecimal() else 0


def release_record(level: int) -> ConfigRecord:
    """Return the record that sets the level of `rafka.release`."""
    return ConfigRecord(resource_type=UPGRADE, resource_name="", name=RELEASE_FEATURE, value=str(level))


def node_releases(image: Image) -> dict[int, int]:
    """Return the release of each other registered node, or 0 for Apache Kafka.

    If a node is registered as both broker and controller, the older release counts.
    """
    releases: dict[int, int] = {}
    for node_id, release in _registered(image):
        if node_id != image.node_id:
            releases[node_id] = min(release, releases.get(node_id, release))
    return releases


def previous_release(image: Image) -> int:
    """Return PREVIOUS_RELEASE if the cluster can still go back to it, and otherwise 0."""
    return PREVIOUS_RELEASE if (release_level(image) or _oldest(image)) < RELEASE else 0


def is_below_previous(image: Image) -> bool:
    """Whether the level is yet to be raised to the previous release, whose controllers withhold features until then."""
    return 0 < release_level(image) < PREVIOUS_RELEASE


def is_left_behind(features: Mapping[str, Range], image: Image) -> bool:
    """Whether a node with these features runs a Rafka that is too old, or from before a finalized upgrade."""
    return 0 < release_of(features) < max(release_level(image), PREVIOUS_RELEASE)


def leader_records(image: Image, created_by: int) -> list[Message]:
    """Return the record by which a new active controller notes that an upgrade has begun, if it is needed.

    `created_by` is the release that created the controller's data directory. A lone broker has nothing else to go
    by, because its registration names no release.
    """
    oldest = min(_oldest(image), created_by)
    return [release_record(oldest)] if oldest < RELEASE and not release_level(image) else []


def _oldest(image: Image) -> int:
    """Return the oldest release of Rafka among the other nodes and this node's controller."""
    releases = list(image.node_fact("releases of the other nodes", _distinct_releases))
    if image.node_id in image.controllers:
        releases.append(release_of(image.controllers[image.node_id].features))
    return min([RELEASE, *filter(None, releases)])


def _distinct_releases(image: Image) -> list[int]:
    return sorted(set(node_releases(image).values()))


def _registered(image: Image) -> Iterator[tuple[int, int]]:
    for broker in image.brokers.values():
        yield broker.node_id, release_of(broker.features)
    for controller in image.controllers.values():
        yield controller.node_id, release_of(controller.features)
