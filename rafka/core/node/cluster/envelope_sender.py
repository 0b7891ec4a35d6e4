"""Writes a client's principal, groups and address into an Envelope request, and reads them back.

The groups are tagged fields, which nodes that do not know them skip. They are always sent: this node's metadata may
be behind, and the controller may already have an ACL that denies access to one of the groups.
Source: Kafka's `DefaultKafkaPrincipalBuilder`.
"""

from ipaddress import ip_address
from typing import Final

from rafka.core.api.envelope_request import EnvelopeRequest
from rafka.core.client_identity import FORWARDED_CLIENT, ClientIdentity
from rafka.core.errors import ErrorCode, RemoteProtocolError
from rafka.core.message import decode, encode
from rafka.core.stored.default_principal_data import DefaultPrincipalData

_VERSION: Final = bytes(2)
"""The version of DefaultPrincipalData, 0 as an int16, with which an encoded principal begins."""


def envelope_from(client: ClientIdentity, request_data: bytes) -> EnvelopeRequest:
    """Wrap a client's encoded request. Raises: LocalProtocolError."""
    principal_type, _, name = client.principal.partition(":")
    principal = DefaultPrincipalData(
        type=principal_type,
        name=name,
        token_authenticated=client.by_token,
        groups=list(client.groups or ()),
        has_unknown_groups=client.groups is None,
    )
    return EnvelopeRequest(
        request_data=request_data,
        request_principal=_VERSION + encode(principal, 0),
        client_host_address=ip_address(client.host.partition("%")[0]).packed,
    )


def sender_of(envelope: EnvelopeRequest) -> ClientIdentity | ErrorCode:
    """Return the client on whose behalf an Envelope was sent."""
    data = bytes(envelope.request_principal or b"")
    if not data.startswith(_VERSION):
        return ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE
    try:
        principal = decode(DefaultPrincipalData, 0, data[len(_VERSION) :])
        host = str(ip_address(bytes(envelope.client_host_address)))
    except RemoteProtocolError:
        return ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE
    except ValueError:
        return ErrorCode.INVALID_REQUEST
    return ClientIdentity(
        FORWARDED_CLIENT.listener,
        host,
        f"{principal.type}:{principal.name}",
        by_token=principal.token_authenticated,
        groups=None if principal.has_unknown_groups else tuple(principal.groups),
    )
