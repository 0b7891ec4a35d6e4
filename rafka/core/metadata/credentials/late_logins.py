"""Answers SASL requests that belong to no login: on a listener without SASL, or after the login."""

from rafka.core.api.sasl_authenticate_response import SaslAuthenticateResponse
from rafka.core.api.sasl_handshake_response import SaslHandshakeResponse
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.decision import ControllerContext, ControllerResult


def sasl_handshake(_request: Message, _context: ControllerContext) -> ControllerResult:
    """Refuse a SaslHandshake."""
    return ControllerResult(SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE), [])


def sasl_authenticate(_request: Message, _context: ControllerContext) -> ControllerResult:
    """Refuse a SaslAuthenticate."""
    message = "SaslAuthenticate request received after successful authentication"
    return ControllerResult(
        SaslAuthenticateResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message=message), []
    )
