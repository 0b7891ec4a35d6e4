"""The table of capabilities: things that not every release understands, and whether all nodes of a cluster do.

All code that depends on the version of another node asks this module. A node registers its release as the highest
supported level of RELEASE_FEATURE. That feature has no feature record, so it does not keep older nodes or Apache
Kafka out of the cluster.

The controller refuses to switch a capability on while a registered node, running or not, lacks it. Once a
capability is in use, the controller refuses to register a broker that would ignore it. An older controller cannot
be kept out, because it votes without registering; `configs/protections.py` reports such a controller.

Until an upgrade is finalized (`nodes/releases.py`), the controller also withholds capabilities whose use would make
a return to the previous release impossible.

In this module, `own` is the settings that a topic, a broker or a tenant overrides. `image.carried` has the records
that the image keeps verbatim. The key of a ConfigRecord there is (CONFIG, resource type, resource name, setting name).
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from rafka.core.api import APIS
from rafka.core.config.group import RETRY_BACKOFF, RETRY_BACKOFF_MAX
from rafka.core.config.racks import CLUSTER_WIDE, LEADER_RACK
from rafka.core.config.remote.store import STORE_URL, chooses_topics, is_backed_up
from rafka.core.config.remote.tiering import is_diskless, is_tiered
from rafka.core.config.restoring import RESTORE_MARK
from rafka.core.config.security.authorization import STRICT_MODE
from rafka.core.config.security.encryption import KEY_IDS
from rafka.core.config.security.topic_bounds import BOUND_SETTINGS
from rafka.core.config.topic import (
    MIRROR_DRILL,
    MIRROR_STATE,
    READ_ONLY,
    SCHEMA_VALIDATION,
    is_held,
    is_preserved,
)
from rafka.core.config.topic import RECEIPTS as RECEIPTS_SETTING
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.features import (
    ENCRYPTION_FEATURE,
    LATE_0_1,
    RELEASE_0_2,
    RELEASE_FEATURE,
    STORE_FEATURE,
    TRANSACTION_FEATURE,
    Range,
    release_of,
    release_text,
)
from rafka.core.metadata.image import TOPIC, Image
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
    """Something that only some nodes understand. A node has it if it registers `feature` up to `level` or higher."""

    subject: str
    """The capability's name in messages, as a plural such as "ACLs for groups"."""
    level: int
    """The lowest level of `feature` that has the capability. For RELEASE_FEATURE it is a release: 200 is 0.2.0."""
    feature: str = RELEASE_FEATURE
    is_required: Callable[[Image], bool] | None = None
    """Whether the metadata holds something that a broker must not ignore."""
    is_on_topic: Callable[[Mapping[str, str]], bool] | None = None
    """Whether a topic with these overrides needs it on every broker."""
    apis: tuple[str, ...] = ()
    """The requests that a node without it does not understand."""
    undo: str = ""
    """How to stop using the capability before a return to an older release.

    If empty, its use cannot be undone, and it is withheld until the upgrade is finalized.
    """

    def is_in(self, features: Mapping[str, Range]) -> bool:
        """Whether a node that registered these features has it."""
        if self.feature in features:
            return features[self.feature][1] >= self.level
        return self.feature == RELEASE_FEATURE and self.level <= release_of(features)

    @property
    def release(self) -> int:
        """The first release of Rafka that has it."""
        return self.level if self.feature == RELEASE_FEATURE else LATE_0_1

    def is_withheld(self, image: Image) -> bool:
        """Whether the capability must stay off, because using it would prevent a return to the previous release."""
        if self.feature != RELEASE_FEATURE or self.undo:
            return False
        return 0 < previous_release(image) < self.level and not self.is_used(image)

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
        # Two releases call themselves 0.1.0, so that number would not tell which one is needed.
        version = release_text(max(self.release, RELEASE_0_2))
        if self.feature == STORE_FEATURE:
            return f"run Rafka {version} or later with {STORE_URL} on it"
        return f"upgrade it to Rafka {version} or later"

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


def _has_strict_mode(image: Image) -> bool:
    return image.broker_configs.get("", {}).get(STRICT_MODE) == "true"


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


def _has_mirrored_entities(image: Image) -> bool:
    return any(key[:2] == (CONFIG, MIRRORED_ENTITY) for key in image.carried)


def _has_extents(image: Image) -> bool:
    return REMOTE_EXTENTS in image.topics


def _has_erasures(image: Image) -> bool:
    return bool(image.erasures)


def _has_diskless_erasures(image: Image) -> bool:
    return any(is_diskless(image.own_config(topic)) for topic in image.erasures)


def _is_restoring(own: Mapping[str, str]) -> bool:
    return bool(own.get(RESTORE_MARK))


def has_backup(image: Image) -> bool:
    """Whether the cluster is backed up."""
    return is_backed_up(image.broker_configs.get("", {}))


def _chooses_topics(image: Image) -> bool:
    return chooses_topics(image.broker_configs.get("", {}))


def _has_backup_id(image: Image) -> bool:
    """Whether the backup's folder has a name that an older broker would not compute. A restore voids the id."""
    return config_key(STORE_FACTS, "", BACKUP_ID) in image.carried and not image.first_producer_id


def _needs_store(image: Image) -> bool:
    return _has_extents(image) or has_backup(image)


def _has_receipts(own: Mapping[str, str]) -> bool:
    return own.get(RECEIPTS_SETTING) == "on"


def _checks_schemas(own: Mapping[str, str]) -> bool:
    return any(own.get(name) == "true" for name in SCHEMA_VALIDATION)


# Apache Kafka enforces these too. Only Rafka's first release does not, which also lacks transactions.
ACLS: Final = Capability("ACLs", 1, TRANSACTION_FEATURE, apis=("CreateAcls",))
QUOTAS: Final = Capability("quotas", 1, TRANSACTION_FEATURE, apis=("AlterClientQuotas",))
SCRAM: Final = Capability("SCRAM credentials", 1, TRANSACTION_FEATURE, apis=("AlterUserScramCredentials",))
TOKENS: Final = Capability("delegation tokens", 1, TRANSACTION_FEATURE, apis=("CreateDelegationToken",))

TENANTS: Final = Capability("tenants", LATE_0_1, is_required=_has_tenants, undo="delete them")
RECEIPTS: Final = Capability("receipts", LATE_0_1, is_on_topic=_has_receipts, undo="set receipts=off")
SCHEMA_CHECKS: Final = Capability(
    "checks of schema ids", LATE_0_1, is_on_topic=_checks_schemas, undo="switch them off"
)
ENCRYPTION: Final = Capability("encrypted topics", 1, ENCRYPTION_FEATURE, is_required=_has_encrypted_topics)
"""It is switched on by `configs/encryption.py`, which also compares the brokers' keys."""

LOG_COMPARISON: Final = Capability("comparisons of logs before an election", 200)
OUTDATED_LOGS: Final = Capability("requests to copy an outdated log anew", 200)
GROUP_ACLS: Final = Capability(
    "ACLs for groups of users", 200, is_required=denies_groups, undo="remove those that deny"
)
SETTING_COMPARISON: Final = Capability("the security settings of other nodes", 200)
TOPIC_BOUNDS: Final = Capability(
    "ceilings and floors of topics",
    200,
    is_required=_bounds_topics,
    undo="remove topic.ceilings and topic.floors",
)
REVOCATIONS: Final = Capability(
    "revocations",
    200,
    is_required=_has_revocations,
    apis=("RevokeUser", "DescribeUser"),
    undo="run `rafka user revoke NAME --forget`",
)
LAG_REQUESTS: Final = Capability("typed requests for lag", 200, apis=("DescribeLag",))
UPGRADES: Final = Capability("descriptions of upgrades", 200, apis=("DescribeUpgrade",))
RACKS: Final = Capability(
    "min.insync.racks and preferred.leader.rack",
    200,
    is_required=_cluster_names_racks,
    is_on_topic=names_racks,
    undo="remove these settings",
)
MIRRORS: Final = Capability(
    "mirrors and read-only topics",
    200,
    is_required=_has_mirrors,
    is_on_topic=_is_mirrored,
    apis=("AlterMirror", "UpdateMirror", "DescribeMirrors"),
)
TIERING: Final = Capability(
    "tiered topics", 200, is_required=_has_extents, is_on_topic=is_tiered, apis=("UpdateExtents",)
)
DISKLESS_TOPICS: Final = Capability("diskless topics", 200, is_on_topic=is_diskless)
STORAGE_REPORTS: Final = Capability("descriptions of storage", 200, apis=("DescribeStorage",))
OBJECT_STORE: Final = Capability("the object store", 1, STORE_FEATURE, _needs_store, is_tiered)
BACKUPS: Final = Capability(
    "backups",
    200,
    is_required=has_backup,
    apis=("BackUpLogs", "DescribeBackup"),
    undo="run `rafka backup disable`",
)
ERASURES: Final = Capability(
    "erasures and legal holds",
    200,
    is_required=_has_erasures,
    is_on_topic=is_held,
    apis=("EraseRecords", "DescribeErasures"),
)

HISTORIES: Final = Capability("stored histories of mirrored topics", 300, is_required=_has_histories)
MIRROR_PROTECTIONS: Final = Capability(
    "copied legal holds and required encryption keys in mirrors", 300, is_required=_has_mirror_protections
)
MIRROR_RECOVERY: Final = Capability(
    "drills and consistent points of mirrors",
    300,
    is_required=_has_consistent_points,
    is_on_topic=_is_in_drill,
    apis=("CutLogs",),
)
MIRRORED_ENTITIES: Final = Capability(
    "mirrored group settings, users and quotas", 300, is_required=_has_mirrored_entities
)
TIERING_ENDS: Final = Capability("safe restarts of tiering", 300, is_required=_has_tiering_ends)
STORE_IDENTITIES: Final = Capability("checks of the object store's identity", 300, is_required=_has_backup_id)
BACKUP_CHOICES: Final = Capability("backups of chosen topics", 300, is_required=_chooses_topics)
CLOSED_RESTORES: Final = Capability("closed topics during a restore", 300, is_on_topic=_is_restoring)
PRESERVATION: Final = Capability("legal holds that preserve all records", 300, is_on_topic=is_preserved)
DISKLESS_ERASURES: Final = Capability("erasures in diskless topics", 300, is_required=_has_diskless_erasures)

LOAD_REPORTS: Final = Capability("descriptions of load", 400, apis=("DescribeLoad",))
DELAYED_RETRIES: Final = Capability("delayed retries in share groups", 400, is_required=_has_delayed_retries)
UNDONE_FAILOVERS: Final = Capability("records of undone failovers", 400, is_required=_has_discarded_epochs)
TOPIC_ORIGINS: Final = Capability("stored origins of derived topics", 400, is_required=_has_origins)
RESUMABLE_PROMOTIONS: Final = Capability("records of interrupted promotions", 400, is_required=_has_freezes)
KEY_COUNTS: Final = Capability("counts of records by encryption key", 400)
SHARE_LOG_EPOCHS: Final = Capability("log epochs in the state of share groups", 400)

STRICTNESS: Final = Capability("rules of strict mode", 500, is_required=_has_strict_mode)

CAPABILITIES: Final[tuple[Capability, ...]] = (
    *(ACLS, QUOTAS, SCRAM, TOKENS),
    *(TENANTS, RECEIPTS, SCHEMA_CHECKS, ENCRYPTION),
    *(LOG_COMPARISON, OUTDATED_LOGS, GROUP_ACLS, SETTING_COMPARISON, TOPIC_BOUNDS, REVOCATIONS, LAG_REQUESTS),
    UPGRADES,
    RACKS,
    MIRRORS,
    *(TIERING, DISKLESS_TOPICS, STORAGE_REPORTS, OBJECT_STORE),
    BACKUPS,
    ERASURES,
    *(HISTORIES, MIRROR_PROTECTIONS, MIRROR_RECOVERY, MIRRORED_ENTITIES, TIERING_ENDS),
    *(STORE_IDENTITIES, BACKUP_CHOICES),
    CLOSED_RESTORES,
    *(PRESERVATION, DISKLESS_ERASURES),
    LOAD_REPORTS,
    DELAYED_RETRIES,
    *(UNDONE_FAILOVERS, TOPIC_ORIGINS, RESUMABLE_PROMOTIONS, KEY_COUNTS, SHARE_LOG_EPOCHS),
    STRICTNESS,
)
BY_API: Final = {name: capability for capability in CAPABILITIES for name in capability.apis}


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

    All nodes must support it, because an older controller would never elect one of the candidates that it stores.
    """
    return is_available(LOG_COMPARISON, image)


def capability_refusal(capability: Capability, context: ControllerContext) -> Refusal | None:
    """Return an error if a registered node lacks a capability, or if it must wait for a finalized upgrade."""
    node_id = node_without(capability, context.image)
    if node_id is not None:
        return capability.refusal(node_id)
    if not capability.is_withheld(context.image):
        return None
    previous = release_text(previous_release(context.image))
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
    is_new_choice = chooses_topics(cluster) and not _chooses_topics(context.image)
    if is_new_choice and (refusal := capability_refusal(BACKUP_CHOICES, context)):
        return refusal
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
    needed = TENANTS if is_for_tenant else BY_API.get(APIS[request.api_key].name)
    return None if needed is None or needed.is_in(leader.features) else needed.refusal(leader_id)


def lacks_required(features: Mapping[str, Range], image: Image) -> bool:
    """Whether a broker with these features would ignore something that the cluster relies on."""
    return any(not capability.is_in(features) and capability.is_used(image) for capability in CAPABILITIES)
