"""DescribeUpgrade, and the update of `rafka.release` that finalizes an upgrade.

The level of `rafka.release` is the oldest release that may run in the cluster; see `releases.py`. Until it is
raised, the cluster can go back to its previous release. A capability is a feature that not every release
understands (`capabilities.py`). It is withheld if its use would make that return impossible.
"""

from collections.abc import Iterator
from typing import Final

from rafka.core.api.describe_upgrade_request import DescribeUpgradeRequest
from rafka.core.api.describe_upgrade_response import DescribeUpgradeResponse, NodeRelease
from rafka.core.metadata.capabilities import CAPABILITIES, LOG_COMPARISON, Capability
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.features import FIRST_RELEASE, RELEASE, RELEASE_0_2, RELEASE_COMMITS, release_text
from rafka.core.metadata.image import Image
from rafka.core.metadata.nodes.releases import node_releases, previous_release
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE, TRANSACTION_STATE

_RESTORE: Final = "restore a backup from before their use"
_UNKNOWN_TO_THE_FIRST: Final = {
    TRANSACTION_STATE: f"transactions were used: {_RESTORE}",
    SHARE_GROUP_STATE: (
        f"share groups were used: stop their clients, and run `rafka topic delete {SHARE_GROUP_STATE} --force`"
    ),
}
"""By the topic that a coordinator's first use creates: the obstacle on the way back to the first release."""


def describe_upgrade(_request: DescribeUpgradeRequest, context: ControllerContext) -> ControllerResult:
    """Answer a DescribeUpgrade from this node's image."""
    image = context.image
    releases = sorted({**node_releases(image), image.node_id: RELEASE}.items())
    body = DescribeUpgradeResponse(
        metadata_offset=image.offset,
        nodes=[NodeRelease(node_id=node_id, release=release) for node_id, release in releases],
    )
    if previous := previous_release(image):
        body.previous_release = previous
        body.obstacles = list(_obstacles(image, previous))
        body.withheld = [
            capability.subject
            for capability in CAPABILITIES
            if _is_stored(capability) and capability.is_withheld(image)
        ]
    return ControllerResult(body, [])


def _is_stored(capability: Capability) -> bool:
    """Whether a capability leaves something in the metadata. Mere requests work as soon as both nodes know them."""
    return (
        capability is LOG_COMPARISON
        or capability.is_required is not None
        or capability.is_on_topic is not None
    )


def _obstacles(image: Image, previous: int) -> Iterator[str]:
    """Yield what is in use that the previous release does not understand, each with the way to remove it."""
    for capability in CAPABILITIES:
        if capability.release > previous and capability.is_used(image):
            yield f"{capability.subject} are in use: {capability.undo or _RESTORE}"
    if previous == FIRST_RELEASE:
        yield from (text for topic, text in _UNKNOWN_TO_THE_FIRST.items() if topic in image.topics)


def finalization_refusal(level: int, context: ControllerContext) -> str | None:
    """Return why `rafka.release` cannot be raised to a level, or None."""
    # A program that was written for an earlier release asks for that release's level.
    earlier_levels = [release for release in RELEASE_COMMITS if release >= RELEASE_0_2]
    if level != RELEASE and level not in earlier_levels:
        listed = ", ".join(map(str, earlier_levels))
        return f"It can only be raised to {listed} or {RELEASE}; see `rafka upgrade --help`."
    for node_id, release in node_releases(context.image).items():
        if 0 < release < level:
            return f"Node {node_id} runs Rafka {release_text(release)}: upgrade it, or unregister it."
    for voter in context.voters:
        if voter != context.node_id and voter not in context.image.controllers:
            return f"Controller {voter} has not registered, and may run an older version."
    return None
