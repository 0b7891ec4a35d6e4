"""What Rafka adds to Kafka's metadata and requests, and whether all nodes of a cluster understand it.

A node registers its release as the highest level of RELEASE_FEATURE, which is never finalized. Apache Kafka's nodes and
those of Rafka 0.1.0 register none. The controller refuses to switch a capability on while a registered node, running
or not, lacks it, and afterwards refuses a broker that would ignore it.
"""

from collections.abc import Callable, Mapping
from typing import Final

from rafka.core.config.security.topic_bounds import BOUND_SETTINGS
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.features import RELEASE_FEATURE, Range, release_text
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import CONFIG, USER
from rafka.core.security.acl.model import USER_GROUP, AclPermission
from rafka.core.shape import value


@value
class Capability:
    """subject: a plural, such as "ACLs for groups"; since: the first release that has it, as in `features.RELEASE`."""

    subject: str
    since: int
    is_required: Callable[[Image], bool] | None = None
    """Whether the metadata holds something that a broker must not ignore; None: it never does."""

    def is_in(self, features: Mapping[str, Range]) -> bool:
        """Whether a node that registered these features has it."""
        return features.get(RELEASE_FEATURE, (0, 0))[1] >= self.since


def denies_groups(image: Image) -> bool:
    """Whether an ACL denies a group of users. A node that ignored it would let them in."""
    return any(
        acl.permission != AclPermission.ALLOW
        for principal, acls in image.acls.by_principal.items()
        if principal.startswith(USER_GROUP)
        for acl in acls.values()
    )


def bounds_topics(image: Image) -> bool:
    """Whether the metadata has ceilings or floors, of the cluster or of a tenant."""
    owners = (image.broker_configs.get("", {}), *image.tenant_configs.values())
    return any(own.get(name) for own in owners for name in BOUND_SETTINGS)


def has_revocations(image: Image) -> bool:
    """Whether a user has been revoked. A node that ignored it would accept the user's old bearer tokens."""
    return any(key[:2] == (CONFIG, USER) for key in image.carried)


LOG_COMPARISON: Final = Capability("comparisons of logs before an election", 200)
OUTDATED_LOGS: Final = Capability("requests to copy an outdated log anew", 200)
GROUP_ACLS: Final = Capability("ACLs for groups of users", 200, denies_groups)
SETTING_COMPARISON: Final = Capability("the security settings of other nodes", 200)
TOPIC_BOUNDS: Final = Capability("ceilings and floors of topics", 200, bounds_topics)
REVOCATIONS: Final = Capability("revocations", 200, has_revocations)
CAPABILITIES: Final[tuple[Capability, ...]] = (
    LOG_COMPARISON,
    OUTDATED_LOGS,
    GROUP_ACLS,
    SETTING_COMPARISON,
    TOPIC_BOUNDS,
    REVOCATIONS,
)


def node_without(capability: Capability, image: Image) -> int | None:
    """Return another registered node that lacks a capability, or None."""
    for nodes in (image.brokers, image.controllers):
        for node_id in nodes:
            if node_id != image.node_id and not capability.is_in(nodes[node_id].features):
                return node_id
    return None


def capability_refusal(capability: Capability, context: ControllerContext) -> Refusal | None:
    """Return an error if a registered node lacks a capability."""
    node_id = node_without(capability, context.image)
    if node_id is None:
        return None
    return Refusal(
        ErrorCode.UNSUPPORTED_VERSION,
        f"Node {node_id} runs a version that ignores {capability.subject}: "
        f"upgrade it to Rafka {release_text(capability.since)} or later, or unregister it.",
    )


def lacks_required(features: Mapping[str, Range], image: Image) -> bool:
    """Whether a broker with these features would ignore something that the cluster relies on."""
    return any(
        one.is_required is not None and not one.is_in(features) and one.is_required(image)
        for one in CAPABILITIES
    )
