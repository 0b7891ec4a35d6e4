"""The parts of a node that decide who a client is, what it may do, and how much.

Authentication, authorization and the audit log exist only if the settings ask for them, and are imported only then.
Quotas and tenants add their stages when the metadata log first names one.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from rafka.core.client_identity import ANONYMOUS
from rafka.core.config.security.audit import is_audited
from rafka.core.config.settings import Settings
from rafka.core.events import KeysFetched, Requested, TokenFetched
from rafka.core.machine import Entropy
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.quota.publisher import QuotaPublisher
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.requests.fetch import FetchHandler
from rafka.core.node.requests.produce import ProduceHandler
from rafka.core.node.routing.router import Router
from rafka.core.node.routing.stages import StageOrder
from rafka.core.node.tenants.publisher import TenantPublisher
from rafka.core.types import ConnId, Now

if TYPE_CHECKING:
    from rafka.core.node.audit.stage import AuditStage
    from rafka.core.node.security.authentication import Authentication
    from rafka.core.node.security.authorization.stage import AuthorizationStage
    from rafka.core.node.security.protection_monitor import ProtectionMonitor
    from rafka.core.node.security.sessions import OpenSessions


class SecurityManager:
    """Builds these parts, and tells them of connections and metadata. resume: routes a request that a quota held."""

    def __init__(
        self,
        settings: Settings,
        entropy: Entropy,
        router: Router,
        control: ControllerRuntime,
        coordinators: Coordinators,
        produces: ProduceHandler,
        fetches: FetchHandler,
        resume: Callable[[Requested, Now], None],
    ) -> None:
        self._router = router
        self._control = control
        self.authorization: AuthorizationStage | None = None
        if settings.authorization.is_enabled:
            self.authorization = _authorization(settings, router, control, produces, fetches)
        self.tenants = TenantPublisher(control, router, coordinators)
        self.quotas = QuotaPublisher(router.stages, control, resume)
        self.protections = _protections(settings, control) if settings.membership.is_clustered else None
        self._sessions: OpenSessions | None = None
        self.authentication = (
            _authentication(settings, self._open_sessions(), entropy) if settings.uses_sasl else None
        )
        self.audit = self._audit(settings, coordinators, entropy) if is_audited(settings.given) else None

    def _open_sessions(self) -> "OpenSessions":
        if self._sessions is None:
            from rafka.core.node.security.sessions import OpenSessions

            self._sessions = OpenSessions(self._control.out, self._control.image, self._router)
        return self._sessions

    def _audit(self, settings: Settings, coordinators: Coordinators, entropy: Entropy) -> "AuditStage":
        from rafka.core.node.audit.stage import AuditStage
        from rafka.core.node.security.peer_requests import PeerRequests

        peers = PeerRequests(settings, self.authorization)
        stages = self._router.stages
        stage = AuditStage.install(stages, coordinators.brokers, coordinators.partitions, peers, entropy)
        if self.authentication is not None:
            self.authentication.login_observers.append(stage.logged_in)
            self.authentication.failure_observers.append(stage.login_failed)
        return stage

    @property
    def has_authorizer(self) -> bool:
        """Whether requests are checked against ACLs."""
        return self.authorization is not None

    def begin(self) -> None:
        """Start writing the audit log, once the node serves."""
        if self.audit is not None:
            self.audit.sender.open()

    def end(self) -> Callable[[Now], bool] | None:
        """Stop the periodic work. Return the test for "the audit log is written out"; None without an audit log."""
        self.tenants.end()
        return None if self.audit is None else self.audit.has_stopped

    def connected(self, conn: ConnId, now: Now) -> None:
        """Count a new connection against the quotas, and begin the session of its certificate."""
        client = self._router.clients[conn]
        if client.principal != ANONYMOUS:
            self._open_sessions().opened(conn, client.principal)
            if self.audit is not None:
                self.audit.logged_in(client, "SSL", now)
        if self.quotas.stage is not None:
            self.quotas.stage.connected(conn, client, now)

    def disconnected(self, conn: ConnId) -> None:
        """Forget a connection's session, and the deadline of its login."""
        if self._sessions is not None:
            self._sessions.disconnected(conn)
        if self.authentication is not None:
            self.authentication.clear_alarm(conn)

    def fetched(self, event: KeysFetched | TokenFetched, now: Now) -> None:
        """Take an OAuth issuer's keys, or the node's own token."""
        assert self.authentication is not None, "only a node with logins asks an issuer"
        self.authentication.fetched(event, now)

    def quorum_changed(self, now: Now) -> None:
        """Apply the ACLs and revocations that the quorum has just committed."""
        if self._sessions is not None:
            self._sessions.metadata_changed()
        if self.authorization is not None:
            self.authorization.metadata_changed(now)

    def publish(self, now: Now) -> None:
        """Apply the image's quotas and tenants, and compare the settings of its nodes."""
        if self.protections is not None:
            self.protections.publish()
        self.quotas.publish(now)
        self.tenants.publish(now)


def _authorization(
    settings: Settings,
    router: Router,
    control: ControllerRuntime,
    produces: ProduceHandler,
    fetches: FetchHandler,
) -> "AuthorizationStage":
    """Add the authorizer's stage, and give it to the handlers whose requests wait."""
    from rafka.core.node.security.authorization.stage import AuthorizationStage

    stage = AuthorizationStage(router.stages, router.clients, control.quorum, settings, produces.errors)
    router.stages.add(StageOrder.AUTHORIZATION, stage)
    produces.authorization = control.authorization = stage
    fetches.access = stage.records
    return stage


def _protections(settings: Settings, control: ControllerRuntime) -> "ProtectionMonitor":
    from rafka.core.node.security.protection_monitor import ProtectionMonitor

    return ProtectionMonitor(control.out, control.image, settings)


def _authentication(settings: Settings, sessions: "OpenSessions", entropy: Entropy) -> "Authentication":
    from rafka.core.node.security.authentication import Authentication

    return Authentication(settings, sessions, entropy)
