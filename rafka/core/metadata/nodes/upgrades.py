"""DescribeUpgrade, and the update of `rafka.release` that finalizes an upgrade.

The level of `rafka.release` is the oldest release that may run in the cluster; see `releases.py`. Until it is
raised, the cluster can go back to its previous release. The capabilities that this release adds
(`capabilities.py`) are withheld for as long.
"""

from rafka.core.api.describe_upgrade_request import DescribeUpgradeRequest
from rafka.core.api.describe_upgrade_response import DescribeUpgradeResponse, NodeRelease
from rafka.core.metadata.capabilities import CAPABILITIES
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.features import RELEASE, release_text
from rafka.core.metadata.nodes.releases import node_releases, previous_release, release_level


def describe_upgrade(_request: DescribeUpgradeRequest, context: ControllerContext) -> ControllerResult:
    """Answer a DescribeUpgrade from this node's image."""
    image = context.image
    releases = sorted({**node_releases(image), image.node_id: RELEASE}.items())
    body = DescribeUpgradeResponse(
        metadata_offset=image.offset,
        nodes=[NodeRelease(node_id=node_id, release=release) for node_id, release in releases],
    )
    body.previous_release = previous_release(image)
    body.withheld = [capability.subject for capability in CAPABILITIES if capability.is_withheld(image)]
    return ControllerResult(body, [])


def finalization_refusal(level: int, context: ControllerContext) -> str | None:
    """Return why `rafka.release` cannot be set to a level, or None. As for any feature, its present level is valid."""
    if level != RELEASE:
        is_present = 0 < level == release_level(context.image)
        return None if is_present else f"It can only be raised to {RELEASE}; see `rafka upgrade --help`."
    for node_id, release in node_releases(context.image).items():
        if 0 < release < level:
            return f"Node {node_id} runs Rafka {release_text(release)}: upgrade it, or unregister it."
    for voter in context.voters:
        if voter != context.node_id and voter not in context.image.controllers:
            return f"Controller {voter} has not registered, and may run the previous version."
    return None
