"""The TLS context and the token source of a `ClientSecurity`. Their modules are imported only if they are needed."""

from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

if TYPE_CHECKING:
    from rafka.client.security.settings import ClientSecurity


class SecurityProviders:
    """The objects that a client's security settings call for. Raises ConfigError."""

    def __init__(self, security: "ClientSecurity | None") -> None:
        self.tls = None
        """Supplies TLS contexts. None without TLS."""
        self.tokens = None
        """Supplies bearer tokens. None without OAUTHBEARER."""
        self._kerberos = None
        if security is not None and security.uses_tls:
            from rafka.client.drivers.tls import TlsConnector

            self.tls = TlsConnector(security)
        if security is not None and security.mechanism == "GSSAPI":
            from rafka.client.drivers.kerberos import KerberosInitiator

            self._kerberos = KerberosInitiator(security)
        elif security is not None and security.needs_token:
            from rafka.client.drivers.oauth import TokenSource

            self.tokens = TokenSource(security)

    def token(self, host: str) -> str:
        """Return the token for a login at a broker, or "" if none is needed. It may block. Raises ClientError."""
        if self._kerberos is not None:
            return self._kerberos.token(host)
        return "" if self.tokens is None else self.tokens.token()


_SHARED: "WeakKeyDictionary[ClientSecurity, SecurityProviders]" = WeakKeyDictionary()


def forget_providers() -> None:
    """Make new providers from now on. After a fork, the locks of the old ones may be held forever."""
    _SHARED.clear()


def providers_of(security: "ClientSecurity | None") -> SecurityProviders:
    """Return the providers that all connections with these settings share. Raises ConfigError."""
    if security is None:
        return SecurityProviders(None)
    return _SHARED.get(security) or _SHARED.setdefault(security, SecurityProviders(security))
