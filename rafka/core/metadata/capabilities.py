"""The table of capabilities: features that not every node understands, and whether all nodes of a cluster do.

A node asks two questions about its peers. Is one of them Apache Kafka, which lacks every capability? Is one of them
the previous release, which lacks the rows with `release=RELEASE`? Still older nodes are refused while they run
(`node/cluster/old_nodes.py`), so the registration of one only stands for a stopped node that will come back upgraded.

A node registers its release as the highest supported level of RELEASE_FEATURE. That feature has no feature record,
so it does not keep Apache Kafka out of the cluster.

The controller refuses to switch a capability on while a registered node, running or not, lacks it. Once a
capability is in use, the controller refuses to register a broker that would ignore it. A controller cannot be kept
out, because it votes without registering; `configs/protections.py` reports such a controller.

Until an upgrade is finalized (`nodes/releases.py`), the controller also withholds what the previous release lacks.

In this module, `own` is the settings that a topic, a broker or a tenant overrides. `image.carried` has the records
that the image keeps verbatim. The key of a ConfigRecord there is (CONFIG, resource type, resource name, setting name).
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from rafka.core.api import APIS
from rafka.core.config.group import RETRY_BACKOFF, RETRY_BACKOFF_MAX
from rafka.core.config.racks import CLUSTER_WIDE, LEADER_RACK
from rafka.core.config.remote.store import STORE_URL, is_backed_up
from rafka.core.config.remote.tiering import is_diskless, is_tiered
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.restoring import RESTORE_MARK
from rafka.core.config.security.encryption import KEY_IDS
from rafka.core.config.security.topic_bounds import BOUND_SETTINGS
from rafka.core.config.topic import (
    MIRROR_DRILL,
    MIRROR_STATE,
    MIRRORING,
    READ_ONLY,
    SCHEMA_VALIDATION,
    is_held,
)
from rafka.core.config.topic import RECEIPTS as RECEIPTS_SETTING
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.features import (
    ENCRYPTION_FEATURE,
    PREVIOUS_RELEASE,
    RELEASE,
    STORE_FEATURE,
    Range,
    release_of,
    release_text,
)
from rafka.core.metadata.image import Image
from rafka.core.metadata.nodes.releases import previous_release
from rafka.core.metadata.opaque_records import (
    BACKUP_ID,
    CONFIG,
    DISCARDED_EPOCHS,
    EARLIER_IDS,
    FROZEN_FOR,
    LAST_FAILOVER,
    MIRRORED_ENTITY,
    ORIGINS,
    STORE_FACTS,
    TIERING_END,
    USER,
    config_key,
)
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.security.acl.model import USER_GROUP, AclPermission
from rafka.core.shape import value
from rafka.core.tenant.image import TENANT


@value
class Capability:
    """Something that only some nodes understand."""

    subject: str
    """The capability's name in messages, as a plural such as "ACLs for groups"."""
    release: int = PREVIOUS_RELEASE
    """RELEASE if the previous release lacks the capability, which then waits for `rafka upgrade finalize`."""
    feature: str = ""
    """The feature that a node registers if its settings give it the capability; empty if it needs no settings."""
    is_required: Callable[[Image], bool] | None = None
    """Whether the metadata holds something that a broker must not ignore."""
    is_on_topic: Callable[[Mapping[str, str]], bool] | None = None
    """Whether a topic with these overrides needs it on every broker."""

    def is_in(self, features: Mapping[str, Range]) -> bool:
        """Whether a node that registered these features has it."""
        if self.feature:
            return self.feature in features
        release = release_of(features)
        return release > 0 and self.release <= max(release, PREVIOUS_RELEASE)

    def is_withheld(self, image: Image) -> bool:
        """Whether the capability must stay off, because using it would prevent a return to the previous release."""
        return self.release > PREVIOUS_RELEASE and previous_release(image) > 0 and not self.is_used(image)

    def is_used(self, image: Image) -> bool:
        """Whether the cluster relies on it."""
        if self.is_on_topic is not None and any(map(self.is_on_topic, image.topic_configs.values())):
            return True
        return self.is_required is not None and self.is_required(image)

    @property
    def remedy(self) -> str:
        """The advice for an operator whose node lacks the capability."""
        if self.feature == ENCRYPTION_FEATURE:
            return "run Rafka with the settings for encryption on it"
        if self.feature == STORE_FEATURE:
            return f"run Rafka with {STORE_URL} on it"
        if self.release > PREVIOUS_RELEASE:
            return f"upgrade it to Rafka {release_text(self.release)}"
        return "run Rafka on it"

    def refusal(self, node_id: int) -> Refusal:
        """Return the error that names a node without it."""
        message = (
            f"Node {node_id} runs a version that ignores {self.subject}: {self.remedy}, or unregister it."
        )
        return Refusal(ErrorCode.UNSUPPORTED_VERSION, message)


def denies_groups(image: Image) -> bool:
    """Whether an ACL denies a group of users. A node that ignored it would let them in."""
    return any(
        acl.permission != AclPermission.ALLOW
        for principal, acls in image.acls.by_principal.items()
        if principal.startswith(USER_GROUP)
        for acl in acls.values()
    )


def _bounds_topics(image: Image) -> bool:
    owners = (image.broker_configs.get("", {}), *image.tenant_configs.values())
    return any(own.get(name) for own in owners for name in BOUND_SETTINGS)


def names_racks(own: Mapping[str, str]) -> bool:
    """Whether the overrides of a topic or of brokers have a setting for several sites."""
    return any(name in own for name in (*CLUSTER_WIDE, LEADER_RACK))


def _cluster_names_racks(image: Image) -> bool:
    return any(map(names_racks, image.broker_configs.values()))


def delays_retries(own: Mapping[str, str]) -> bool:
    """Whether a group's overrides have a setting for the pause between deliveries."""
    return RETRY_BACKOFF in own or RETRY_BACKOFF_MAX in own


def _has_delayed_retries(image: Image) -> bool:
    return any(map(delays_retries, image.group_configs.values()))


def _has_revocations(image: Image) -> bool:
    return any(key[:2] == (CONFIG, USER) for key in image.carried)


def _has_tenants(image: Image) -> bool:
    return bool(image.tenants.by_name)


def _has_encrypted_topics(image: Image) -> bool:
    return any(KEY_IDS in own for own in image.topic_configs.values())


def _has_mirrors(image: Image) -> bool:
    return bool(image.mirror_configs)


def _is_mirrored(own: Mapping[str, str]) -> bool:
    return MIRROR_STATE in own or own.get(READ_ONLY) == "true"


def _has_topic_record(image: Image, *names: str) -> bool:
    return any(key[:2] == (CONFIG, TOPIC) and key[3] in names for key in image.carried)


def _has_histories(image: Image) -> bool:
    return _has_topic_record(image, EARLIER_IDS, LAST_FAILOVER)


def _has_discarded_epochs(image: Image) -> bool:
    return _has_topic_record(image, f"{DISCARDED_EPOCHS}0")


def _has_origins(image: Image) -> bool:
    return _has_topic_record(image, ORIGINS)


def _has_freezes(image: Image) -> bool:
    return _has_topic_record(image, FROZEN_FOR)


def _has_tiering_ends(image: Image) -> bool:
    return _has_topic_record(image, TIERING_END)


def _has_mirror_protections(image: Image) -> bool:
    from rafka.core.metadata.mirrors.model import NEEDS_KEY, has_copied_hold

    needs_key = any(NEEDS_KEY in entry for entry in image.mirror_configs.values())
    return needs_key or any(has_copied_hold(image, topic) for topic in image.topic_configs)


def _has_consistent_points(image: Image) -> bool:
    from rafka.core.metadata.mirrors.model import POINTS_SINCE

    return any(POINTS_SINCE in entry for entry in image.mirror_configs.values())


def _is_in_drill(own: Mapping[str, str]) -> bool:
    return MIRROR_DRILL in own


def _is_tiered_copy(own: Mapping[str, str]) -> bool:
    return own.get(MIRROR_STATE) == MIRRORING and is_tiered(own)


def _has_recopies(image: Image) -> bool:
    from rafka.core.metadata.mirrors.model import MirrorFact, fact

    return any(
        fact(image, name, partition.index, MirrorFact.RECOPY)
        for name, own in image.topic_configs.items()
        if own.get(MIRROR_STATE) == MIRRORING
        for partition in image.topics[name].partitions
    )


def _has_mirrored_entities(image: Image) -> bool:
    return any(key[:2] == (CONFIG, MIRRORED_ENTITY) for key in image.carried)


def _has_extents(image: Image) -> bool:
    return REMOTE_EXTENTS in image.topics


def _has_erasures(image: Image) -> bool:
    return bool(image.erasures)


def _is_restoring(own: Mapping[str, str]) -> bool:
    return bool(own.get(RESTORE_MARK))


def has_backup(image: Image) -> bool:
    """Whether the cluster is backed up."""
    return is_backed_up(image.broker_configs.get("", {}))


def _has_backup_id(image: Image) -> bool:
    """Whether the backup's folder has a random part in its name. A restore voids the id."""
    return config_key(STORE_FACTS, "", BACKUP_ID) in image.carried and not image.first_producer_id


def _needs_store(image: Image) -> bool:
    return _has_extents(image) or has_backup(image)


def _has_receipts(own: Mapping[str, str]) -> bool:
    return own.get(RECEIPTS_SETTING) == "on"


def _checks_schemas(own: Mapping[str, str]) -> bool:
    return any(own.get(name) == "true" for name in SCHEMA_VALIDATION)


TENANTS: Final = Capability("tenants", is_required=_has_tenants)
RECEIPTS: Final = Capability("receipts", is_on_topic=_has_receipts)
SCHEMA_CHECKS: Final = Capability("checks of schema ids", is_on_topic=_checks_schemas)
ENCRYPTION: Final = Capability(
    "encrypted topics", feature=ENCRYPTION_FEATURE, is_required=_has_encrypted_topics
)
"""It is switched on by `configs/encryption.py`, which also compares the brokers' keys."""
GROUP_ACLS: Final = Capability("ACLs for groups of users", is_required=denies_groups)
TOPIC_BOUNDS: Final = Capability("ceilings and floors of topics", is_required=_bounds_topics)
REVOCATIONS: Final = Capability("revocations", is_required=_has_revocations)
RACKS: Final = Capability(
    "min.insync.racks and preferred.leader.rack", is_required=_cluster_names_racks, is_on_topic=names_racks
)
DELAYED_RETRIES: Final = Capability("delayed retries in share groups", is_required=_has_delayed_retries)
TOPIC_ORIGINS: Final = Capability("stored origins of derived topics", is_required=_has_origins)

MIRRORS: Final = Capability(
    "mirrors and read-only topics", is_required=_has_mirrors, is_on_topic=_is_mirrored
)
HISTORIES: Final = Capability("stored histories of mirrored topics", is_required=_has_histories)
MIRROR_PROTECTIONS: Final = Capability(
    "copied legal holds and required encryption keys in mirrors", is_required=_has_mirror_protections
)
MIRROR_RECOVERY: Final = Capability(
    "drills and consistent points of mirrors", is_required=_has_consistent_points, is_on_topic=_is_in_drill
)
MIRRORED_ENTITIES: Final = Capability(
    "mirrored group settings, users and quotas", is_required=_has_mirrored_entities
)
UNDONE_FAILOVERS: Final = Capability("records of undone failovers", is_required=_has_discarded_epochs)
RESUMABLE_PROMOTIONS: Final = Capability("records of interrupted promotions", is_required=_has_freezes)
TIERED_COPIES: Final = Capability("tiered copies in mirrors", release=RELEASE, is_on_topic=_is_tiered_copy)
RECOPIES: Final = Capability(
    "checks of a failover after a rewind", release=RELEASE, is_required=_has_recopies
)

TIERING: Final = Capability("tiered topics", is_required=_has_extents, is_on_topic=is_tiered)
DISKLESS_TOPICS: Final = Capability("diskless topics", is_on_topic=is_diskless)
TIERING_ENDS: Final = Capability("safe restarts of tiering", is_required=_has_tiering_ends)
OBJECT_STORE: Final = Capability(
    "the object store", feature=STORE_FEATURE, is_required=_needs_store, is_on_topic=is_tiered
)
STORE_IDENTITIES: Final = Capability("checks of the object store's identity", is_required=_has_backup_id)
BACKUPS: Final = Capability("backups", is_required=has_backup)
CLOSED_RESTORES: Final = Capability("closed topics during a restore", is_on_topic=_is_restoring)
ERASURES: Final = Capability("erasures and legal holds", is_required=_has_erasures, is_on_topic=is_held)

CAPABILITIES: Final[tuple[Capability, ...]] = (
    *(TENANTS, RECEIPTS, SCHEMA_CHECKS, ENCRYPTION, GROUP_ACLS, TOPIC_BOUNDS, REVOCATIONS),
    *(RACKS, DELAYED_RETRIES, TOPIC_ORIGINS),
    *(MIRRORS, HISTORIES, MIRROR_PROTECTIONS, MIRROR_RECOVERY, MIRRORED_ENTITIES),
    *(UNDONE_FAILOVERS, RESUMABLE_PROMOTIONS, TIERED_COPIES, RECOPIES),
    *(TIERING, DISKLESS_TOPICS, TIERING_ENDS, OBJECT_STORE, STORE_IDENTITIES),
    *(BACKUPS, CLOSED_RESTORES, ERASURES),
)
OWN_REQUESTS: Final = Capability("Rafka's own requests")
"""The APIs and fields that Rafka adds to Kafka's protocol. They leave nothing behind, so this row is in no table."""


def kafka_node(image: Image) -> int | None:
    """Return a registered node that runs Apache Kafka, or None."""
    return node_without(OWN_REQUESTS, image)


def node_without(capability: Capability, image: Image) -> int | None:
    """Return another registered node that lacks a capability, or None."""
    return image.node_fact(f"node without {capability.subject}", partial(_find_node_without, capability))


def _find_node_without(capability: Capability, image: Image) -> int | None:
    controllers = image.controllers
    if capability.feature == STORE_FEATURE:
        # For a node with both roles, only its broker counts: after a restart it is ready before its controller
        # has registered again.
        controllers = {
            node_id: controller for node_id, controller in controllers.items() if node_id not in image.brokers
        }
    for nodes in (image.brokers, controllers):
        for node_id in nodes:
            if node_id != image.node_id and not capability.is_in(nodes[node_id].features):
                return node_id
    return None


def is_available(capability: Capability, image: Image) -> bool:
    """Whether a capability may be used: all registered nodes have it, and it need not wait for a finalized upgrade."""
    return node_without(capability, image) is None and not capability.is_withheld(image)


def compares_logs(image: Image) -> bool:
    """Whether elections may compare the replicas' logs.

    A controller of Apache Kafka would never elect one of the candidates that such an election stores.
    """
    return kafka_node(image) is None


def capability_refusal(capability: Capability, context: ControllerContext) -> Refusal | None:
    """Return an error if a registered node lacks a capability, or if it must wait for a finalized upgrade."""
    node_id = node_without(capability, context.image)
    if node_id is not None:
        return capability.refusal(node_id)
    if not capability.is_withheld(context.image):
        return None
    previous = release_text(PREVIOUS_RELEASE)
    message = f"The cluster can still go back to Rafka {previous}, which lacks {capability.subject}"
    return Refusal(ErrorCode.UNSUPPORTED_VERSION, f"{message}: run `rafka upgrade finalize` first.")


def topic_refusal(topic: str, own: Mapping[str, str], context: ControllerContext) -> Refusal | None:
    """Return the `capability_refusal` of any capability that a topic's new overrides would switch on."""
    before = context.image.own_config(topic)
    for capability in CAPABILITIES:
        is_new = (
            capability.is_on_topic is not None
            and capability.is_on_topic(own)
            and not capability.is_on_topic(before)
        )
        if is_new and (refusal := capability_refusal(capability, context)):
            return refusal
    return None


def backup_refusal(cluster: Mapping[str, str], context: ControllerContext) -> Refusal | None:
    """Return an error if the wanted settings of all brokers switch on a backup that some node cannot make."""
    if not is_backed_up(cluster) or has_backup(context.image):
        return None
    if STORE_URL not in context.settings.given:
        message = f"A backup needs an object store: start every node with {STORE_URL}."
        return Refusal(ErrorCode.INVALID_CONFIG, message)
    return capability_refusal(BACKUPS, context) or capability_refusal(OBJECT_STORE, context)


def forwarding_refusal(request: Requested, image: Image, leader_id: int) -> Refusal | None:
    """Return an error if the active controller would not understand a request that is about to be forwarded."""
    leader = image.controllers.get(leader_id)
    if leader is None or leader_id == image.node_id:
        return None
    is_for_tenant = any(
        resource.resource_type == TENANT for resource in getattr(request.body, "resources", ())
    )
    if not (is_for_tenant or APIS[request.api_key].is_own):
        return None
    needed = TENANTS if is_for_tenant else OWN_REQUESTS
    return None if needed.is_in(leader.features) else needed.refusal(leader_id)


def lacks_required(features: Mapping[str, Range], image: Image) -> bool:
    """Whether a broker with these features would ignore something that the cluster relies on."""
    return any(not capability.is_in(features) and capability.is_used(image) for capability in CAPABILITIES)
