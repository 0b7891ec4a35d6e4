"""The principal, its groups and the address that an Envelope carries. Source: Kafka's `DefaultKafkaPrincipalBuilder`.

The groups are tagged fields, which other nodes skip. They are sent whatever this node knows of the others: its
metadata may be behind, and the controller may already have a denial for one of them.
"""

from ipaddress import ip_address
from typing import Final

from rafka.core.api.envelope_request import EnvelopeRequest
from rafka.core.client_identity import FORWARDED_CLIENT, ClientIdentity
from rafka.core.errors import ErrorCode, RemoteProtocolError
from rafka.core.message import decode, encode
from rafka.core.stored.default_principal_data import DefaultPrincipalData

_VERSION: Final = bytes(2)


def envelope_from(client: ClientIdentity, request_data: bytes) -> EnvelopeRequest:
    """Wrap a client's encoded request. Raises: LocalProtocolError."""
    kind, _, name = client.principal.partition(":")
    principal = DefaultPrincipalData(
        type=kind,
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
