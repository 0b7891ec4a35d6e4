"""A client's identity, and the listener through which it connected.

The listener decides which APIs a client may use and which addresses it is given: those of brokers on a broker
listener, those of controllers on a controller listener (KIP-919). Source: Kafka's `RequestContext`.
"""

from typing import Final

from rafka.core.config.native import native_listeners
from rafka.core.config.settings import Settings
from rafka.core.events import Connected
from rafka.core.shape import evolve, value
from rafka.core.tenant.names import prefix_of_principal
from rafka.speedups import hot

_SOFTWARE_LENGTH_MAX: Final = 100
ANONYMOUS: Final = "User:ANONYMOUS"

UserGroups = tuple[str, ...] | None
"""Principals such as `Group:finance`, from a bearer token. None: the login does not tell the user's groups."""


@value
class ClientListener:
    """A listener as one client sees it.

    `host` and `port` are the advertised address, or else the address that the client connected to.
    """

    host: str
    port: int
    name: str = ""
    is_controller: bool = False
    server_name: str = ""
    """The host that the client named in its TLS handshake, if any."""
    is_native: bool = False
    """Whether it speaks the native protocol, whose session needs fetched records in memory."""


@hot
@value
class ClientIdentity:
    """The sender of a request."""

    listener: ClientListener
    host: str
    """Its IP address."""
    principal: str = ANONYMOUS
    client_id: str | None = None
    """From the request's header."""
    port: int = 0
    software: tuple[str, str] = ("unknown", "unknown")
    """The name and version of its library, from ApiVersions (KIP-511)."""
    by_token: bool = False
    """Whether it has logged in with a delegation token."""
    groups: UserGroups = ()

    @property
    def is_forwarded(self) -> bool:
        """Whether the request came out of an Envelope, and so through no listener of this node."""
        return not self.listener.name

    @property
    @hot
    def tenant(self) -> str:
        """The prefix of its tenant's stored names, or "". It is part of the principal, so an Envelope carries it."""
        return prefix_of_principal(self.principal)

    @property
    def log_source(self) -> str:
        """The key under which the log lines that this client causes are counted and limited."""
        return f"{self.host} {self.principal} {self.client_id}"

    def log_fields(self) -> dict[str, object]:
        """Return the fields by which a log line says who has made a change."""
        return {"principal": self.principal, "client_id": self.client_id or "", "host": self.host}

    def with_software(self, name: str, version: str) -> "ClientIdentity":
        """Return the identity after an ApiVersions request that names the client's library."""
        return evolve(self, software=(name[:_SOFTWARE_LENGTH_MAX], version[:_SOFTWARE_LENGTH_MAX]))


FORWARDED_CLIENT: Final = ClientIdentity(ClientListener("", 0), "")
"""A client without a connection to this node. An Envelope adds the principal and the address."""


def identify(event: Connected, settings: Settings) -> ClientIdentity:
    """Return the identity of a new connection."""
    name = event.listener
    host, port = event.server_name or event.local_host, event.local_port  # certificates rarely name addresses
    for advertised in settings.advertised_listeners:
        if advertised.name == name:
            host, port = advertised.host, advertised.port or event.local_port
    is_controller = name in settings.membership.controller_names
    is_native = name in native_listeners(settings.given)
    listener = ClientListener(host, port, name, is_controller, event.server_name, is_native)
    peer_host, _, peer_port = event.peer.rpartition(":")
    return ClientIdentity(
        listener,
        peer_host.strip("[]"),
        event.principal or ANONYMOUS,
        port=int(peer_port) if peer_port.isdecimal() else 0,
    )
