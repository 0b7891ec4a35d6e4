"""The table of a node's services, and the builder that creates them when they are first needed.

A service is an optional part of a node: a class whose constructor takes a `NodeContext`. Its row in SERVICES says
when it is built, and its module is imported only then. It receives events by defining the methods that `hooks.py`
lists, and it may add a stage to the router. Two fields of its row give it requests:

    families  groups of APIs, all of which `handle(request, client, now)` serves; the first request builds the service
    checks    `take(request, client, now)` sees these APIs before they are forwarded or handled; see `RequestCheck`

Services are built, and their hooks called, in the order of the table. A service that metrics or sessions read also
has a line in `VisibleServices`. A service that is built late reads the present state from its context: of the
earlier events it receives only `on_begin` and `on_end`.

A row with `modules` makes a service supervised: its unexpected exceptions pause it instead of stopping the node
(`supervisor.py`). Its `on_end` must then stop all its work, and a new instance must be able to take over at any time.
It may define these methods:

    abandon_partition(partition, now)  throws away its state for one partition; `retry_partition` starts again
    abandon_all(now)                   does what `on_end` leaves to the end of the process
    use(service)                       takes the new instance of a service that its row `uses`

Services that guard access or count usage are not supervised, because a node without them would admit too much.
The module that a row names says what the service does.
"""

from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, TypedDict

from rafka.core.api_rules import API_KEYS, ApiRule, Family
from rafka.core.client_identity import ANONYMOUS, ClientIdentity
from rafka.core.config import scrub
from rafka.core.config.log import LogConfig
from rafka.core.config.loggers import REQUEST_LOGGER, LoggerLevels
from rafka.core.config.observability import LAG_INTERVAL_ROW, LOGGER_LEVELS, number_of
from rafka.core.config.quorum import BROKER, TRANSPORT, UCX
from rafka.core.config.remote.store import STORE_URL, is_backed_up
from rafka.core.config.remote.tiering import is_diskless, is_tiered
from rafka.core.config.resolve import broker_number
from rafka.core.config.resource_types import BROKER_LOGGER
from rafka.core.config.security.audit import is_audited
from rafka.core.config.security.encryption import KEY_IDS
from rafka.core.config.security.tenants import TENANT_LISTENERS
from rafka.core.config.setting import INT32_MAX
from rafka.core.config.settings import Settings
from rafka.core.config.topic import RECEIPTS
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import QUOTA
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node.context import NodeContext, PolicyContext
from rafka.core.node.routing.router import CheckChain, RequestHandler
from rafka.core.receipts.documents import ProofKind
from rafka.core.replication.policy import ORDINARY, PartitionPolicy
from rafka.core.shape import field, mutable, value
from rafka.core.types import ConnId, Now

if TYPE_CHECKING:
    from rafka.core.node.audit.stage import AuditStage
    from rafka.core.node.authentication.sasl import Authentication
    from rafka.core.node.backup.service import BackupService
    from rafka.core.node.cluster.protection_monitor import ProtectionMonitor
    from rafka.core.node.config.telemetry import TelemetryHandler
    from rafka.core.node.lag.monitor import LagMonitor
    from rafka.core.node.mirrors.service import MirrorService
    from rafka.core.node.quota.service import QuotaService
    from rafka.core.node.receipts.service import ReceiptService
    from rafka.core.node.scrub.service import ScrubService
    from rafka.core.node.share.handler import ShareFetchHandler
    from rafka.core.node.tenants.manager import TenantManager
    from rafka.core.node.tiering.diskless.service import DisklessService
    from rafka.core.node.tiering.service import TieringService


@value
class ServiceRow:
    """Says where a service's class is, and when to build it: as soon as any of the `if_…` conditions holds."""

    path: str
    """"module:class", with the module relative to this package."""
    if_set: Callable[[Settings], bool] | None = None
    """Asked when the node is built."""
    if_changed: Callable[[Image, list[str]], bool] | None = None
    """Asked before each `on_metadata`, with its topics."""
    if_connected: Callable[[ClientIdentity], bool] | None = None
    """Asked before each `on_connected`."""
    if_asked: Callable[[Any], bool] | None = None
    """Asked with each request whose API is in `checks`. It returns whether the request is meant for this service."""
    families: tuple[Family, ...] = ()
    checks: tuple[str, ...] = ()
    uses: tuple[str, ...] = ()
    """The names of earlier services in the table, which the constructor takes after the context."""
    modules: tuple[str, ...] = ()
    """The modules and packages of a supervised service, relative to this package."""

    def is_checking(self, rule: ApiRule) -> bool:
        """Return whether the service's `take` sees an API."""
        return rule.api.name in self.checks


def _has_quotas(image: Image, _topics: list[str]) -> bool:
    # The empty name in `configured` stands for a change of the brokers' settings.
    if not image.changes.quotas and "" not in image.changes.configured:
        return False
    rate = broker_number("max.connection.creation.rate", image.layers())
    # `carried` has the metadata records that the image keeps verbatim. Each key begins with the record's type.
    return rate < INT32_MAX or bool(image.tenant_configs) or any(key[0] == QUOTA for key in image.carried)


def _has_tiering(image: Image, topics: list[str]) -> bool:
    return REMOTE_EXTENTS in image.topics or any(is_tiered(image.own_config(topic)) for topic in topics)


def _logs_requests(settings: Settings) -> bool:
    return LoggerLevels(settings.given.get(LOGGER_LEVELS, "")).shows(REQUEST_LOGGER, "info")


def _measures_lag(settings: Settings) -> bool:
    return settings.metrics_listen is not None and int(number_of(LAG_INTERVAL_ROW, settings.given)) > 0


def _scrubs(settings: Settings) -> bool:
    scrubs_store = STORE_URL in settings.given and settings.number(scrub.STORE_INTERVAL) > 0
    return BROKER in settings.membership.roles and (scrubs_store or settings.number(scrub.LOG_INTERVAL) > 0)


def _asks_for_proof(request: Any) -> bool:
    """Whether a request asks for a receipt, which Rafka carries in tagged fields of DescribeProducers.

    A request for incidents does not build the service: a node without it has none, as the usual response says.
    """
    is_describing = request.api_key == API_KEYS["DescribeProducers"]
    return is_describing and request.body.proof_kind not in (0, ProofKind.INCIDENTS)


SERVICES: Final = {
    "sessions": ServiceRow(
        "authentication.sessions:OpenSessions",
        if_set=lambda settings: settings.uses_sasl,
        if_connected=lambda client: client.principal != ANONYMOUS,
        families=(Family.SESSIONS,),
    ),
    "authentication": ServiceRow(
        "authentication.sasl:Authentication", if_set=lambda settings: settings.uses_sasl, uses=("sessions",)
    ),
    "audit": ServiceRow("audit.stage:AuditStage", if_set=lambda settings: is_audited(settings.given)),
    "protections": ServiceRow(
        "cluster.protection_monitor:ProtectionMonitor",
        if_set=lambda settings: settings.membership.is_clustered,
        modules=("cluster.protection_monitor",),
    ),
    "transport": ServiceRow(
        "cluster.transport_requests:TransportRequests",
        if_set=lambda settings: settings.given.get(TRANSPORT) == UCX,
        checks=("ApiVersions",),
    ),
    "quotas": ServiceRow("quota.service:QuotaService", if_changed=_has_quotas),
    "tenants": ServiceRow(
        "tenants.manager:TenantManager",
        if_set=lambda settings: bool(settings.given.get(TENANT_LISTENERS)),
        if_changed=lambda image, _: bool(image.tenant_configs),
    ),
    "loggers": ServiceRow(
        "config.broker_loggers:BrokerLoggers",
        if_set=_logs_requests,
        if_asked=lambda request: any(
            resource.resource_type == BROKER_LOGGER for resource in request.body.resources
        ),
        checks=("DescribeConfigs", "IncrementalAlterConfigs"),
    ),
    "key_retirement": ServiceRow(
        "config.key_retirement:KeyRetirementGuard",
        if_asked=lambda request: any(
            config.name == KEY_IDS for resource in request.body.resources for config in resource.configs
        ),
        checks=("AlterConfigs", "IncrementalAlterConfigs"),
    ),
    "lag_reader": ServiceRow(
        "lag.reader:LagReader", if_set=_measures_lag, families=(Family.LAG,), modules=("lag.reader",)
    ),
    "lag": ServiceRow(
        "lag.monitor:LagMonitor", if_set=_measures_lag, uses=("lag_reader",), modules=("lag.monitor",)
    ),
    "receipts": ServiceRow(
        "receipts.service:ReceiptService",
        if_changed=lambda image, topics: any(
            image.own_config(topic).get(RECEIPTS) == "on" for topic in topics
        ),
        if_asked=_asks_for_proof,
        checks=("DescribeProducers", "DeleteRecords"),
        modules=("receipts",),
    ),
    "mirrors": ServiceRow(
        "mirrors.service:MirrorService",
        if_changed=lambda image, _: bool(image.mirror_configs),
        families=(Family.MIRRORS,),
        modules=("mirrors",),
    ),
    "discards": ServiceRow(
        "mirrors.discards:DiscardedEpochEnds", if_asked=lambda _: True, checks=("OffsetForLeaderEpoch",)
    ),
    "share_state": ServiceRow(
        "share.routes:ShareRoutes", if_set=lambda _: True, families=(Family.SHARE_STATE,)
    ),
    "shares": ServiceRow("share.handler:ShareFetchHandler", families=(Family.SHARE_FETCH,)),
    "extents": ServiceRow(
        "tiering.routes:ExtentRoutes",
        if_set=lambda settings: STORE_URL in settings.given,
        families=(Family.EXTENTS,),
    ),
    "tiering": ServiceRow(
        "tiering.service:TieringService", if_changed=_has_tiering, uses=("extents",), modules=("tiering",)
    ),
    "diskless": ServiceRow(
        "tiering.diskless.service:DisklessService",
        if_changed=lambda image, topics: any(is_diskless(image.own_config(topic)) for topic in topics),
        uses=("tiering",),
        modules=("tiering.diskless",),
    ),
    "scrub": ServiceRow("scrub.service:ScrubService", if_set=_scrubs, modules=("scrub",)),
    "storage": ServiceRow(
        "tiering.descriptions:StorageDescriber",
        families=(Family.STORAGE,),
        modules=("tiering.descriptions", "tiering.key_census"),
    ),
    "load": ServiceRow("load.describer:LoadDescriber", families=(Family.LOAD,), modules=("load",)),
    "erasure": ServiceRow(
        "erasure.service:ErasureService",
        if_changed=lambda image, _: bool(image.erasures),
        families=(Family.ERASURES,),
        modules=("erasure",),
    ),
    "backup": ServiceRow(
        "backup.service:BackupService",
        if_changed=lambda image, _: is_backed_up(image.broker_configs.get("", {})),
        families=(Family.BACKUP,),
        checks=("EndTxn",),
        modules=("backup",),
    ),
    "cuts": ServiceRow(
        "backup.cut_service:CutService", families=(Family.CUTS,), modules=("backup.cut_service",)
    ),
    "telemetry": ServiceRow(
        "config.telemetry:TelemetryHandler", families=(Family.TELEMETRY,), modules=("config.telemetry",)
    ),
}


POLICIES: Final[dict[str, Callable[[LogConfig], bool]]] = {
    "tiering.diskless.policy:DisklessPolicy": lambda config: config.is_diskless,
    "mirrors.policy:MirroredPolicy": lambda config: config.is_mirrored,
}
"""The partition policies that services supply, each with the settings that select it. No topic may have two."""


def _class_at(path: str) -> Any:
    """Import the class that "module:class" names, with the module relative to this package."""
    module, _, class_name = path.partition(":")
    return getattr(import_module(f"rafka.core.node.{module}"), class_name)


@mutable(repr=False)
class PolicyChooser:
    """Chooses the policy of a partition from its settings. A policy is in force before its service is built."""

    context: PolicyContext
    _policies: dict[str, PartitionPolicy] = field(factory=dict)

    def choose(self, config: LogConfig) -> PartitionPolicy:
        """Return the policy for these settings. All partitions of one kind share it."""
        for path, applies in POLICIES.items():
            if applies(config):
                if path not in self._policies:
                    self._policies[path] = _class_at(path)(self.context)
                return self._policies[path]
        return ORDINARY


class VisibleServices(TypedDict):
    """The services that code outside the node reads. None: not built."""

    audit: "AuditStage | None"
    authentication: "Authentication | None"
    backup: "BackupService | None"
    diskless: "DisklessService | None"
    lag: "LagMonitor | None"
    mirrors: "MirrorService | None"
    protections: "ProtectionMonitor | None"
    quotas: "QuotaService | None"
    receipts: "ReceiptService | None"
    scrub: "ScrubService | None"
    shares: "ShareFetchHandler | None"
    telemetry: "TelemetryHandler | None"
    tenants: "TenantManager | None"
    tiering: "TieringService | None"


def services_of(node: NodeContext) -> VisibleServices:
    """Return a node's services with their types, which its context may not import."""
    return node.services  # type: ignore[return-value]


@mutable(repr=False)
class ServiceBuilder:
    """Builds the services of one node as they are needed. The events that can cause that pass through it."""

    context: NodeContext
    has_begun: bool = False

    def __attrs_post_init__(self) -> None:
        context = self.context
        context.services.update(dict.fromkeys(SERVICES))
        self.supervise()
        if context.authorization is not None:
            context.add("authorization", context.authorization)
        for name, row in SERVICES.items():
            if row.if_set is not None and row.if_set(context.settings):
                self.built(name, context.router.stages.now)

    def supervise(self) -> None:
        """Connect the node's supervisor with its services."""
        supervisor = self.context.supervisor
        modules = {f"core.node.{module}": name for name, row in SERVICES.items() for module in row.modules}
        # The first match decides, so a package comes after the modules in it.
        supervisor.modules = dict(sorted(modules.items(), reverse=True))
        supervisor.services = self.context.services
        supervisor.lifecycle = self
        self.context.out.contain = supervisor.contain

    def built(self, name: str, now: Now) -> Any:
        """Return a service, after building it if the node lacks it."""
        context = self.context
        service = context.services[name]
        if service is None:
            dependencies = [self.built(dependency, now) for dependency in SERVICES[name].uses]
            service = _class_at(SERVICES[name].path)(context, *dependencies)
            context.add(name, service)
            if self.has_begun and hasattr(service, "on_begin"):
                service.on_begin(now)
            if context.is_stopping and hasattr(service, "on_end"):
                service.on_end(now)
        return service

    def abandon(self, name: str, now: Now, /) -> None:
        """Stop all work of a service that has failed. The ended instance stays in place until `rebuild`."""
        service: Any = self.context.services[name]
        if hasattr(service, "on_end"):
            service.on_end(now)
        if hasattr(service, "abandon_all"):
            service.abandon_all(now)

    def rebuild(self, name: str, now: Now, /) -> None:
        """Replace a failed service by a new instance, which learns the metadata as it would at the node's start."""
        context = self.context
        if context.is_stopping:
            return
        self.abandon(name, now)  # if its constructor has failed, another service may have built it since
        context.services[name] = None
        service = self.built(name, now)
        for user_name, row in SERVICES.items():
            user: Any = context.services[user_name]
            if name in row.uses and user is not None:
                user.use(service)
        if hasattr(service, "on_metadata"):
            service.on_metadata(list(context.image.topics), now)

    def contains(self, error: Exception, name: str) -> bool:
        """Like `Outbox.contains`, for an exception in a call of a service, which may not be built yet."""
        supervisor = self.context.supervisor
        return supervisor.contain(error, name) if SERVICES[name].modules else supervisor.contain(error)

    def add_handlers(self, handlers: dict[Family, RequestHandler]) -> None:
        """Add the handlers of the services' families."""
        for name, row in SERVICES.items():
            for family in row.families:
                assert family not in handlers, f"{family.name} has two handlers"
                handlers[family] = _ServiceRoute(self, name).handle

    def chain(self) -> CheckChain:
        """Return the services' checks."""
        return [(_ServiceRoute(self, name).take, row.is_checking) for name, row in SERVICES.items()]

    def begin(self, now: Now) -> None:
        """Call `on_begin`, once, unless the node stops."""
        if not self.has_begun and not self.context.is_stopping:
            self.has_begun = True
            for hook in self.context.hooks.on_begin:
                hook(now)

    def end(self, now: Now) -> None:
        """Call `on_end`, once."""
        if not self.context.is_stopping:
            self.context.is_stopping = True
            for hook in self.context.hooks.on_end:
                hook(now)

    def metadata_changed(self, topics: list[str], now: Now) -> None:
        """Build the services that the image asks for, and call `on_metadata`."""
        context = self.context
        for name, row in SERVICES.items():
            if row.if_changed and context.services[name] is None and row.if_changed(context.image, topics):
                self._build_unless_paused(name, now)
        for hook in context.hooks.on_metadata:
            hook(topics, now)
        context.image.changes.quotas = False

    def _build_unless_paused(self, name: str, now: Now) -> None:
        try:
            if not self.context.supervisor.is_paused(name):
                self.built(name, now)
        except Exception as error:
            if not self.contains(error, name):
                raise

    def connected(self, conn: ConnId, client: ClientIdentity, now: Now) -> None:
        """Build the services that a client needs, and call `on_connected`."""
        for name, row in SERVICES.items():
            if row.if_connected and row.if_connected(client):
                self.built(name, now)
        for hook in self.context.hooks.on_connected:
            hook(conn, client, now)


@mutable(repr=False)
class _ServiceRoute:
    """Stands in the router's table for a service that may not be built yet."""

    builder: ServiceBuilder
    name: str

    def handle(self, request: Requested, client: ClientIdentity, now: Now) -> None:
        if self._is_unavailable():
            self._refuse(request)
            return
        try:
            self.builder.built(self.name, now).handle(request, client, now)
        except Exception as error:
            if not self.builder.contains(error, self.name):
                raise
            self._disconnect(request)

    def take(self, request: Requested, client: ClientIdentity, now: Now) -> bool:
        """Offer a request to the service, and return whether it was taken, so that no other handler gets it."""
        is_for_service = SERVICES[self.name].if_asked
        is_built = self.builder.context.services[self.name] is not None
        if not is_built and not (is_for_service and is_for_service(request)):
            return False
        if self._is_unavailable():
            is_meant_for_it = is_for_service is not None and is_for_service(request)
            if is_meant_for_it:
                self._refuse(request)
            return is_meant_for_it
        try:
            return bool(self.builder.built(self.name, now).take(request, client, now))
        except Exception as error:
            if not self.builder.contains(error, self.name):
                raise
        self._disconnect(request)
        return True

    def _is_unavailable(self) -> bool:
        """Whether the service is paused and cannot answer. One that has `on_end` answers as during a shutdown."""
        context = self.builder.context
        return context.supervisor.is_paused(self.name) and not hasattr(context.services[self.name], "on_end")

    def _refuse(self, request: Requested) -> None:
        from rafka.core.node.routing.refusals import ErrorResults

        message = f"The broker's {self.name} service has failed, and will be retried: see `rafka health`."
        results = ErrorResults(request.api_key, request.api_version, ErrorCode.REQUEST_TIMED_OUT, message)
        self.builder.context.out.effects.append(
            Reply(request.conn, request.correlation, results.response(request.body))
        )

    def _disconnect(self, request: Requested) -> None:
        """End the connection of an interrupted request. An error response could be followed by the service's own.

        A request without a client's connection comes from a node, which repeats it after a timeout.
        """
        context = self.builder.context
        if request.conn in context.router.clients:
            context.out.effects.append(Close(request.conn, f"the {self.name} service has failed"))
