"""The Rafka releases that a cluster's nodes run, and the previous release, to which the cluster can still return.

A release is a number: major * 10000 + minor * 100 + patch. RELEASE is the one that this node runs.

The level of `rafka.release` is the oldest release that may run in the cluster. The first upgraded controller sets
it to the release of the other nodes, and finalizing the upgrade raises it. A cluster that has never been upgraded
has no level.

The level is stored as a ConfigRecord, which older nodes preserve. They would stop at a feature record that they do
not know.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.message import Message
from rafka.core.metadata.features import RELEASE, RELEASE_0_2, RELEASE_FEATURE, Range, release_of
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
    """Return the release that the cluster can go back to; 0: none."""
    level = release_level(image) or _oldest(image, with_own_broker=False)
    return level if level < RELEASE else 0


def allows_journal(previous: int) -> bool:
    """Whether brokers may use the journal, their shared write-ahead log, which releases before 0.2.0 cannot replay.

    `previous` is the release that the cluster can go back to, or 0 for none.
    """
    return not 0 < previous < RELEASE_0_2


def is_left_behind(features: Mapping[str, Range], image: Image) -> bool:
    """Whether a node with these features runs a Rafka from before a finalized upgrade."""
    level = release_level(image)
    return level >= RELEASE_0_2 and 0 < release_of(features) < level


def leader_records(image: Image, *, is_upgrading: bool, created_by: int) -> list[Message]:
    """Return the record by which a new active controller keeps the way back to older nodes open, if it is needed.

    `is_upgrading` says that an older release may have written this node's own broker registration, which then
    counts too. `created_by` is the release that created the controller's data directory.
    """
    level = release_level(image)
    if level >= RELEASE_0_2:
        return []  # the cluster may have journals, so a node of 0.1.0 must not lower the level
    oldest = _oldest(image, with_own_broker=is_upgrading and not level)
    if not level:
        oldest = min(oldest, created_by)  # a lone broker's registration names no release
    elif oldest >= RELEASE_0_2:
        return []  # only finalizing closes the way back to 0.1.0
    needs_record = oldest < RELEASE and oldest != level
    return [release_record(oldest)] if needs_record else []


def _oldest(image: Image, *, with_own_broker: bool) -> int:
    """Return the oldest registered release of Rafka. A lone broker registers none, and passes for 0.1.0."""
    releases = list(image.node_fact("releases of the other nodes", _distinct_releases))
    if image.node_id in image.controllers:
        releases.append(release_of(image.controllers[image.node_id].features))
    if with_own_broker and image.node_id in image.brokers:
        releases.append(release_of(image.brokers[image.node_id].features))
    return min([RELEASE, *filter(None, releases)])


def _distinct_releases(image: Image) -> list[int]:
    return sorted(set(node_releases(image).values()))


def _registered(image: Image) -> Iterator[tuple[int, int]]:
    for broker in image.brokers.values():
        yield broker.node_id, release_of(broker.features)
    for controller in image.controllers.values():
        yield controller.node_id, release_of(controller.features)
