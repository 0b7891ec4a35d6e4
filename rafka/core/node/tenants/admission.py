"""Assigns each connection to its tenant, and closes the connection when it no longer belongs there.

A tenant is an isolated namespace in the cluster. Its prefix is put before the names of its topics, groups and
principals when they are stored. A connection is admitted at its first request other than ApiVersions. By then it
has logged in, so clients without credentials cannot use up a tenant's connection limit.
"""

from contextlib import suppress
from typing import Final

from rafka.core.api_rules import API_KEYS
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.security.tenants import tenant_listeners
from rafka.core.config.settings import Settings
from rafka.core.effects import Close
from rafka.core.events import Requested
from rafka.core.machine import bind
from rafka.core.metadata.image import Image
from rafka.core.node.routing.router import Router
from rafka.core.node.tenants.meter import UsageMeter
from rafka.core.node.tenants.refusals import TenantRefusals
from rafka.core.plain_produce import PlainProduce
from rafka.core.shape import evolve, field, mutable
from rafka.core.tenant.names import prefix_of_principal, stored_principal, visible_principal
from rafka.core.tenant.selection import TenantAccessError, select_tenant
from rafka.core.tenant.usage import CONNECTIONS
from rafka.core.types import ConnId, MonoNs, Now

CLOSE_DELAY_NS: Final = 200_000_000
"""Lets a refusal reach its client, and slows down one that reconnects at once."""
_API_VERSIONS: Final = API_KEYS["ApiVersions"]


@mutable(repr=False)
class AdmissionStage:
    """The `RequestStage` that admits connections to tenants. It comes before the quota stage."""

    settings: Settings
    router: Router
    image: Image
    meter: UsageMeter
    refusals: TenantRefusals
    listeners: dict[str, str] = field(init=False)
    _admitted: dict[ConnId, str] = field(factory=dict)
    """The principal of each admitted connection, which includes its tenant."""
    _closing: set[ConnId] = field(factory=set)

    def __attrs_post_init__(self) -> None:
        self.listeners = tenant_listeners(self.settings.given)
        # Connections from before the first tenant stay outside any tenant, unless the node has not served them yet.
        for conn, client in self.router.clients.items():
            if not client.tenant and not self.router.is_holding:
                self._admitted[conn] = client.principal

    def admit(self, request: Requested, client: ClientIdentity, now: Now) -> Requested | None:
        """Pass on a request of an admitted connection.

        Otherwise admit the connection, and route the request again under the principal with the tenant's prefix.
        """
        conn = request.conn
        # The router marks every request without a known connection as forwarded. One out of an Envelope has a
        # negative connection id. Any other has lost its connection, and is dropped.
        if client.is_forwarded:
            return request if conn < 0 else None
        if self._admitted.get(conn) == client.principal or request.api_key == _API_VERSIONS:
            return request
        if conn in self._closing:
            return None
        self._forget(conn)
        prefix = self._open(request, client, now)
        if prefix is None:
            self._closing.add(conn)
            self.router.stages.out.alarms.set(bind(self._close, conn), MonoNs(now.mono + CLOSE_DELAY_NS))
            return None
        self._admitted[conn] = principal = stored_principal(prefix, client.principal)
        self.router.clients[conn] = evolve(client, principal=principal)
        self.router.route(request, now)
        return None

    def allows_plain(self, produce: PlainProduce, client: ClientIdentity, _now: Now) -> bool:
        """Return whether the connection has been admitted."""
        return self._admitted.get(produce.conn) == client.principal

    def has_admitted(self, conn: ConnId) -> bool:
        """Return whether the identity of a connection includes its tenant yet."""
        return conn in self._admitted

    def disconnected(self, conn: ConnId) -> None:
        """Forget a connection."""
        self._forget(conn)
        self._closing.discard(conn)
        self.router.stages.out.alarms.clear(bind(self._close, conn))

    def tenants_changed(self, now: Now) -> None:
        """Close the connections that would not be given the same tenant again."""
        for conn, principal in list(self._admitted.items()):
            with suppress(TenantAccessError):
                prefix = self._select(self.router.clients[conn], visible_principal(principal))
                if prefix == prefix_of_principal(principal):
                    continue
            self._forget(conn)
            self._closing.add(conn)
            self._close(conn, now)

    def _forget(self, conn: ConnId) -> None:
        if account := self.meter.accounts.get(prefix_of_principal(self._admitted.pop(conn, ""))):
            account.counted[CONNECTIONS] -= 1

    def _close(self, conn: ConnId, _now: Now) -> None:
        self.router.stages.out.effects.append(Close(conn, "not admitted to its tenant"))

    def _open(self, request: Requested, client: ClientIdentity, now: Now) -> str | None:
        """Count a connection and return its tenant's prefix, or refuse its request."""
        try:
            prefix = self._select(client, client.principal)
        except TenantAccessError as error:
            self.refusals.deny(request, client, str(error), now)
            return None
        if prefix:
            account = self.meter.accounts[prefix]
            limit = account.limit(CONNECTIONS)
            if limit is not None and account.counted[CONNECTIONS] >= limit:
                self.refusals.refuse_at_limit(request, account, CONNECTIONS, now)
                return None
            account.counted[CONNECTIONS] += 1
        return prefix

    def _select(self, client: ClientIdentity, principal: str) -> str:
        """Return the prefix of a client's tenant, or "" for none. Raises TenantAccessError."""
        listener = client.listener
        tenant = select_tenant(
            self.image.tenants,
            self.listeners.get(listener.name),
            listener.server_name,
            principal,
            is_super_user=principal in self.settings.authorization.super_users,
        )
        if tenant is not None and (listener.is_controller or tenant.prefix not in self.meter.accounts):
            raise TenantAccessError("Only a running broker serves tenants.")
        return "" if tenant is None else tenant.prefix
