"""The controller, which decides every request about the cluster's metadata.

The controller reads the metadata image and never changes it. It returns a *decision*: records and a reply. The
caller appends the records as one batch, applies them to the image once they are committed, and then sends the
reply. Only one decision with records is in flight at a time. A second one that is made meanwhile is dropped and its
request is handled again later, so there is no speculative state to undo.

Only the active controller makes decisions with records. Its `tick` fences silent brokers, restores preferred
leaders and replaces lost brokers. Other nodes answer reads from their image, refuse writes, and put their own
requests for the active controller into `wanted`.

The only state outside the image is the broker sessions, their log reports and a block of producer ids. All of it is
lost when the node stops.
"""

from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from rafka.core.api import APIS
from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.find_coordinator_response import FindCoordinatorResponse
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.quorum import CONTROLLER
from rafka.core.config.racks import AUTO_LIMIT
from rafka.core.config.security.sasl import INITIAL_USERS
from rafka.core.config.settings import Listener, Settings
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Decision, Entropy
from rafka.core.message import Message
from rafka.core.metadata.api_versions import api_versions
from rafka.core.metadata.bootstrap_records import boot_records, cluster_records, upgrade_records
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.features import RELEASE
from rafka.core.metadata.image import Image
from rafka.core.metadata.nodes.heartbeats import Heartbeats
from rafka.core.metadata.nodes.log_reports import LogReports
from rafka.core.metadata.producer_ids import ProducerIds
from rafka.core.metadata.topics.auto_creation import describe_automatic
from rafka.core.metadata.topics.descriptions import metadata
from rafka.core.shape import field, mutable
from rafka.core.stored.topic_record import TopicRecord
from rafka.core.types import ZERO_UUID, MonoNs, NodeId, Now, Uuid

if TYPE_CHECKING:
    from rafka.core.metadata.draft import Draft
    from rafka.core.metadata.partitions.elections import PeriodicElection
    from rafka.core.metadata.partitions.spreading import DisklessSpreading
    from rafka.core.quota.limit import MutationAllowance

HEAL_INTERVAL_MS: Final = 300_000
"""The longest time between two checks for lost brokers, whose replicas are then moved ("healed")."""
HEAL_INTERVAL_MS_MIN: Final = 250
"""The shortest such time."""
RACK_CHECK_NS = 250_000_000
"""How often the controller looks whether a rack is lost or back, if it keeps min.insync.racks.limit."""
MORE_TO_HEAL_NS: Final = 5_000_000_000
"""The time until the next check, if some replicas of lost brokers could not be moved yet."""
SUSPENDED_NS: Final = 60_000_000_000
"""A tick this late means that the process or its machine was suspended, and received no heartbeats."""
# The handlers by API name. A pair (module, function) is imported at its first request, to keep start-up short.
_HANDLERS: Final[dict[str, Callable[[Any, ControllerContext], ControllerResult] | tuple[str, str]]] = {
    "Metadata": metadata,
    "FindCoordinator": ("find_coordinator", "find_coordinator"),
    "ApiVersions": api_versions,
    "CreateTopics": ("topics.admin", "create_topics"),
    "DeleteTopics": ("topics.admin", "delete_topics"),
    "DescribeConfigs": ("configs.describe_configs", "describe_configs"),
    "AlterConfigs": ("configs.alter_configs", "alter_configs"),
    "CreatePartitions": ("topics.admin", "create_partitions"),
    "IncrementalAlterConfigs": ("configs.alter_configs", "incremental_alter_configs"),
    "DescribeCluster": ("nodes.describe_cluster", "describe_cluster"),
    "ListConfigResources": ("configs.describe_configs", "list_config_resources"),
    "DescribeTopicPartitions": ("topics.partition_pages", "describe_topic_partitions"),
    "DescribeAcls": ("acls", "describe_acls"),
    "CreateAcls": ("acls", "create_acls"),
    "DeleteAcls": ("acls", "delete_acls"),
    "ElectLeaders": ("partitions.elections", "elect_leaders"),
    "AlterPartitionReassignments": ("partitions.reassignments", "alter_partition_reassignments"),
    "ListPartitionReassignments": ("partitions.reassignments", "list_partition_reassignments"),
    "AlterClientQuotas": ("configs.client_quotas", "alter_client_quotas"),
    "DescribeClientQuotas": ("configs.client_quotas", "describe_client_quotas"),
    "DescribeUserScramCredentials": ("credentials.scram_users", "describe_user_scram_credentials"),
    "AlterUserScramCredentials": ("credentials.scram_users", "alter_user_scram_credentials"),
    "CreateDelegationToken": ("credentials.delegation_tokens", "create_token"),
    "RenewDelegationToken": ("credentials.delegation_tokens", "renew_token"),
    "ExpireDelegationToken": ("credentials.delegation_tokens", "expire_token"),
    "DescribeDelegationToken": ("credentials.delegation_tokens", "describe_tokens"),
    "RevokeUser": ("credentials.revocations", "revoke_user"),
    "EraseRecords": ("topics.erasures", "erase_records"),
    "AlterMirror": ("mirrors.admin", "alter_mirror"),
    "UpdateMirror": ("mirrors.updates", "update_mirror"),
    "SaslHandshake": ("credentials.late_logins", "sasl_handshake"),
    "SaslAuthenticate": ("credentials.late_logins", "sasl_authenticate"),
    "AlterPartition": ("partitions.alter_partition", "alter_partition"),
    "UpdateFeatures": ("update_features", "update_features"),
    "DescribeUpgrade": ("nodes.upgrades", "describe_upgrade"),
    "UnregisterBroker": ("nodes.brokers", "unregister_broker"),
    "AllocateProducerIds": ("producer_id_blocks", "allocate_producer_ids"),
    "ControllerRegistration": ("nodes.controllers", "register_controller"),
    "AssignReplicasToDirs": ("nodes.assign_directories", "assign_replicas_to_dirs"),
    "UnregisterController": ("nodes.controllers", "unregister_controller"),
    "BrokerRegistration": ("nodes.brokers", "register_broker"),
    "BrokerHeartbeat": ("nodes.brokers", "broker_heartbeat"),
}
_NEED_SESSIONS: Final = ("BrokerRegistration", "BrokerHeartbeat")
"""The handlers that also take the broker sessions and the time."""
_COSTLY_WRITES: Final = (
    "AlterPartition",
    "AlterPartitionReassignments",
    "AssignReplicasToDirs",
    "BrokerRegistration",
    "CreatePartitions",
    "CreateTopics",
    "ElectLeaders",
    "UnregisterBroker",
)
"""The requests that may change thousands of partitions."""
_CONFIGURE: Final = ("AlterConfigs", "IncrementalAlterConfigs")


@mutable
class Controller:
    """The controller of one node, whether it is the active controller or a standby."""

    image: Image
    """The committed metadata. The controller only reads it."""
    settings: Settings
    entropy: Entropy
    node_id: NodeId
    cluster_id: str
    served: Mapping[int, tuple[int, int]]
    """The lowest and highest version of each API that the node serves, by API key."""
    group_partition: Callable[[str, int], int]
    """Maps a group id and the partition count of `__consumer_offsets` to the group's partition."""
    directory: Uuid = ZERO_UUID
    """The id of the node's data directory, or ZERO_UUID."""
    is_active: bool = True
    """Whether this node leads the quorum and has applied all committed records."""
    leader_id: int = -1
    """The node id of the active controller, or -1 if unknown."""
    voters: tuple[int, ...] = ()
    """The node ids of the quorum's voters. Empty on a standalone node."""
    wanted: list[Message] = field(factory=list)
    """This broker's own requests for the active controller. The forwarder takes them out and sends them."""
    replaced: tuple[int, ...] = ()
    """The lost brokers whose replicas are being copied to other brokers."""
    bootstrap_users: list[Message] = field(factory=list)
    """The credentials with which the data directory was formatted."""
    created_by: int = RELEASE
    """The release that created the data directory; see `NodeIdentity`."""
    ignores_case: bool = False
    """Whether this node's disk ignores the case of names."""
    heartbeats: Heartbeats = field(init=False)
    _balance_at: int | None = None
    """When preferred leaders are next elected, in monotonic ns."""
    _unclean_at: int | None = None
    """When unclean elections are next tried."""
    _heal_at: int | None = None
    """When the controller next looks for lost brokers; None if it never does."""
    _limit_at: int = 0
    """When min.insync.racks.limit is next compared with the racks that run."""
    _producer_ids: ProducerIds = field(factory=ProducerIds)
    _log_reports: LogReports = field(factory=LogReports)
    _balancing: "PeriodicElection | None" = None
    _electing_uncleanly: "PeriodicElection | None" = None
    """The two periodic elections, which are created when they are first due."""
    _spreading: "DisklessSpreading | None" = None
    """Follows each election of preferred leaders, and is created with the first."""

    def __attrs_post_init__(self) -> None:
        assert self.image.node_id == self.node_id, "an image is one node's"
        self.heartbeats = Heartbeats(self.settings.broker_session_timeout_ms)
        membership = self.settings.membership
        # A pure broker may store other brokers' partitions compactly. A cluster's controller indexes them by broker.
        if CONTROLLER not in membership.roles:
            self.image.may_pack = True
        elif membership.is_clustered:
            self.image.index_replicas()

    def activate(self, now: Now) -> None:
        """Become the active controller: everything committed is in the image, and no decision is under way."""
        self.is_active, self.leader_id = True, self.node_id
        self.heartbeats.begin(self.image, now.mono)
        self._log_reports = LogReports()
        self._balancing = self._electing_uncleanly = self._spreading = None
        self._balance_at = now.mono + self._balance_interval_ns
        self._unclean_at = now.mono + self._unclean_interval_ns
        self._heal_at = None if self._heal_interval_ns is None else now.mono + self._heal_interval_ns

    def resign(self, leader_id: int) -> None:
        """Become or remain a standby. `leader_id` is the active controller, or -1."""
        self.is_active, self.leader_id = False, leader_id
        self._producer_ids.resigned()

    def boot(self, now: Now, listeners: Sequence[Listener] = ()) -> Decision[Message]:  # noqa: ARG002
        """Decide the records to append before this node serves. A usual restart needs none.

        `listeners` has the bound addresses, for when the settings leave the port open.

        Raises: RafkaError if the log was written by a version that this one does not understand.
        """
        advertised = listeners or self.settings.advertised_listeners or self.settings.listeners
        records = boot_records(self.image, self.settings, self.entropy, self.directory, advertised)
        way_back = self._way_back() if self.created_by < RELEASE else []
        return Decision([*records, *way_back, *self._initial_users()], [])

    def found(self) -> Decision[Message]:
        """Found a cluster of several nodes: decide its first records."""
        return Decision([*cluster_records(self.settings), *self.bootstrap_users, *self._initial_users()], [])

    def upgrade(self, *, is_sole: bool) -> Decision[Message]:
        """Decide what a new leader adds: the previous release, the initial users and, if alone, feature levels."""
        levels = upgrade_records(self.image, self.settings) if is_sole else []
        return Decision([*levels, *self._way_back(), *self._initial_users()], [])

    def _way_back(self) -> list[Message]:
        """Return the record that keeps the way back to the previous release open, if one is needed."""
        from rafka.core.metadata.nodes.releases import leader_records

        return leader_records(self.image, self.created_by)

    def _initial_users(self) -> Sequence[Message]:
        if INITIAL_USERS not in self.settings.given:
            return ()
        from rafka.core.metadata.credentials.lookup import scram_credentials
        from rafka.core.security.sasl.credentials import initial_users

        return () if scram_credentials(self.image) else initial_users(self.settings, self.entropy)

    def postpone_if_costly(self, event: Requested, now: Now) -> bool:
        """Return True if a request may change many partitions, so that the caller should queue it undecided.

        A heartbeat that is postponed renews its broker's session now.
        """
        if not self.is_active:
            return False
        name = APIS[event.api_key].name
        if name != "BrokerHeartbeat":
            return name in _COSTLY_WRITES
        from rafka.core.metadata.nodes.brokers import renew_if_state_changes

        request: Any = event.body
        return renew_if_state_changes(request, self.image, self.settings, self.heartbeats, now)

    def handle(
        self, event: Requested, client: ClientIdentity, now: Now, allowance: "MutationAllowance | None" = None
    ) -> Decision[Message]:
        """Decide a request of the controller's family. Only the active controller returns records."""
        listener = client.listener
        context = ControllerContext(
            image=self.image,
            settings=self.settings,
            entropy=self.entropy,
            node_id=self.node_id,
            cluster_id=self.cluster_id,
            served=self.served,
            group_partition=self.group_partition,
            version=event.api_version,
            host=listener.host,
            port=listener.port,
            listener=listener.name,
            on_controller_listener=listener.is_controller,
            is_active=self.is_active,
            leader_id=self.leader_id,
            voters=self.voters,
            client=client,
            wall_ms=now.wall,
            allowance=allowance,
            log_reports=self._log_reports,
            ignores_case=self.ignores_case,
        )
        if not self.is_active and "broker" not in APIS[event.api_key].listeners:
            from rafka.core.metadata.write_errors import not_controller

            body = not_controller(event.api_key)
            return Decision([], [Reply(event.conn, event.correlation, body)])
        answer = self._decide(event, context, now)
        self.wanted += answer.wanted
        if answer.records and not self.is_active:
            answer = self._defer_to_active(answer, context)
        if answer.records and APIS[event.api_key].name in _CONFIGURE and _allows_unclean(answer.records):
            self._unclean_at = now.mono  # its operator is waiting for a leader
            self._electing_uncleanly = None  # a pass that is under way may have left the topic behind
        return Decision(answer.records, [Reply(event.conn, event.correlation, answer.body)])

    def tick(self, now: Now) -> Decision[Message] | None:
        """Decide the timed work. Called on the active controller while no decision is in flight."""
        from rafka.core.metadata.configs.racks import automatic_limit
        from rafka.core.metadata.draft import Draft
        from rafka.core.metadata.nodes.brokers import fence_overdue
        from rafka.core.metadata.partitions.elections import PeriodicElection, end_moves
        from rafka.core.metadata.partitions.partition_change import ElectionType
        from rafka.core.metadata.partitions.spreading import DisklessSpreading

        assert self.is_active
        self.heartbeats.watch(self.image, now.mono)
        # A draft collects the records of one decision. One tick does only the first task that is due.
        draft = Draft(self.image)
        fence_overdue(draft, self.heartbeats, now.mono)
        if draft.records:
            if self._spreading is not None:
                self._spreading.forget_fenced(draft)
            return Decision(draft.records, [])
        if self._limits_racks and self._limit_at <= now.mono:
            self._limit_at = now.mono + RACK_CHECK_NS
            draft.records += automatic_limit(self.image)
        elif self._balance_at is not None and self._balance_at <= now.mono:
            self._balance_at = now.mono + self._balance_interval_ns
            self._balancing = self._balancing or PeriodicElection(ElectionType.PREFERRED)
            self._spreading = self._spreading or DisklessSpreading()
            is_enabled = self.settings.auto_leader_rebalance_enable
            if is_enabled and (self._balancing.step(draft) or self._spreading.step(draft)):
                self._balance_at = now.mono  # the pass over the partitions is not finished
        elif self._unclean_at is not None and self._unclean_at <= now.mono:
            self._unclean_at = now.mono + self._unclean_interval_ns
            self._electing_uncleanly = self._electing_uncleanly or PeriodicElection(ElectionType.UNCLEAN)
            if not self._electing_uncleanly.is_under_way:
                end_moves(draft)
            if self._electing_uncleanly.step(draft):
                self._unclean_at = now.mono
        elif self._heal_at is not None and self._heal_at <= now.mono:
            self._heal(draft, now)
        return Decision(draft.records, []) if draft.records else None

    def deadline(self) -> MonoNs | None:
        """Return when `tick` is due, under the same conditions. A single broker needs no periodic elections."""
        times: list[int | None] = [self.heartbeats.deadline()]
        if len(self.image.brokers) > 1:
            times += [self._balance_at, self._unclean_at, self._heal_at]
            times += [self._limit_at] if self._limits_racks else []
        due = [time_ns for time_ns in times if time_ns is not None]
        return MonoNs(min(due)) if due else None

    @property
    def _limits_racks(self) -> bool:
        return self.image.broker_configs.get("", {}).get(AUTO_LIMIT) == "true"

    @property
    def _balance_interval_ns(self) -> int:
        return self.settings.leader_imbalance_check_interval_seconds * 1_000_000_000

    @property
    def _unclean_interval_ns(self) -> int:
        return self.settings.unclean_leader_election_interval_ms * 1_000_000

    @property
    def _heal_interval_ns(self) -> int | None:
        """Return how often to look for brokers that are gone; None: never."""
        delay_ms = self.settings.broker_replacement_delay_ms
        if delay_ms < 0:
            return None
        return max(HEAL_INTERVAL_MS_MIN, min(delay_ms, HEAL_INTERVAL_MS)) * 1_000_000

    def _heal(self, draft: "Draft", now: Now) -> None:
        """Replace brokers that are gone; sooner again if there is more to be done."""
        from rafka.core.metadata.partitions.broker_replacement import heal

        assert self._heal_interval_ns is not None
        assert self._heal_at is not None
        if now.mono - self._heal_at > SUSPENDED_NS:
            self.heartbeats.slept(now.mono)
        away = self.heartbeats.away(self.settings.broker_replacement_delay_ms, now.mono)
        pause_ns = MORE_TO_HEAL_NS if heal(draft, away) else self._heal_interval_ns
        if draft.records or not away:
            self.replaced = tuple(away)
        self._heal_at = now.mono + min(pause_ns, self._heal_interval_ns)

    def granted(self, response: Message) -> None:
        """Take the answer to an AllocateProducerIds of `wanted`."""
        self._producer_ids.granted(response)

    def refused(self, decision: Decision[Message], code: ErrorCode) -> list[Reply]:
        """Return the replies of a decision whose records could not be written."""
        from rafka.core.metadata.write_errors import refused

        return [
            Reply(reply.conn, reply.correlation, refused(reply.body, decision.records, code))
            for reply in decision.replies
        ]

    def _decide(self, event: Requested, context: ControllerContext, now: Now) -> ControllerResult:
        name, body = APIS[event.api_key].name, event.body
        if isinstance(body, InitProducerIdRequest):
            return self._producer_ids.handle(body, context)
        entry = _HANDLERS[name]
        handler: Callable[..., ControllerResult] = _imported(*entry) if isinstance(entry, tuple) else entry
        return (
            handler(body, context, self.heartbeats, now) if name in _NEED_SESSIONS else handler(body, context)
        )

    def _defer_to_active(self, answer: ControllerResult, context: ControllerContext) -> ControllerResult:
        """Answer as if nothing had been decided, and ask the active controller for the topics that are missing."""
        from rafka.core.metadata.write_errors import refused

        is_automatic = isinstance(answer.body, MetadataResponse | FindCoordinatorResponse)
        code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if is_automatic else ErrorCode.NOT_CONTROLLER
        body = refused(answer.body, answer.records, code)
        assert isinstance(body, Message)
        if not is_automatic:
            return ControllerResult(body, [])
        topics = [record for record in answer.records if isinstance(record, TopicRecord)]
        if topics:
            described = [describe_automatic(topic.name, context) for topic in topics]
            self.wanted.append(CreateTopicsRequest(topics=described))
        return ControllerResult(body, [])


def _imported(module: str, name: str) -> Callable[..., ControllerResult]:
    """Return a handler of this package, imported now if it is not yet."""
    handler: Callable[..., ControllerResult] = getattr(import_module(f"{__package__}.{module}"), name)
    return handler


def _allows_unclean(records: Sequence[Message]) -> bool:
    """Whether records may allow unclean elections that were not."""
    from rafka.core.metadata.draft import UNCLEAN_ELECTION
    from rafka.core.stored.config_record import ConfigRecord

    return any(isinstance(record, ConfigRecord) and record.name == UNCLEAN_ELECTION for record in records)
