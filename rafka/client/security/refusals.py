"""The messages for connections that fail because of the client's security settings."""

from typing import TYPE_CHECKING, Final

from rafka.core.errors import ErrorCode, LoginRefused, ProtocolError
from rafka.core.message import Message
from rafka.net.protocol_detection import TLS

if TYPE_CHECKING:
    from rafka.client.security.settings import ClientSecurity

NEEDS_TLS: Final = "the listener requires TLS: set security.protocol to SSL or SASL_SSL"


def refusal_of(error: ProtocolError, security: "ClientSecurity | None") -> str:
    """Return the cause and the remedy of an error that no retry can resolve; "" for any other."""
    if isinstance(error, LoginRefused) and security is not None:
        return str(error) if error.hint else f"{str(error).rstrip('.')}; {security.advice}"
    return NEEDS_TLS if str(error) in TLS.values() else ""


def sasl_probe() -> Message:
    """Return the request that makes a listener with SASL name its mechanisms.

    Such a listener answers ApiVersions, and closes the connection at any other request without saying why.
    """
    from rafka.core.api.sasl_handshake_request import SaslHandshakeRequest

    return SaslHandshakeRequest(mechanism="")


def missing_login(response: Message, security: "ClientSecurity | None") -> str:
    """Read the response to `sasl_probe`: return the remedy, or "" if the listener has no SASL."""
    from rafka.core.api.sasl_handshake_response import SaslHandshakeResponse

    assert isinstance(response, SaslHandshakeResponse)
    if response.error_code != ErrorCode.UNSUPPORTED_SASL_MECHANISM:
        return ""
    protocol = "SASL_SSL" if security is not None and security.uses_tls else "SASL_PLAINTEXT"
    offered = " or ".join(filter(str.isprintable, response.mechanisms))
    return (
        f"the listener requires a login: set security.protocol to {protocol}, and sasl.mechanism to {offered}"
    )
