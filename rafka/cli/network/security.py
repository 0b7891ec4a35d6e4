"""Probes that find out whether a listener closed a connection because it requires TLS or SASL.

A server with TLS that closes a connection without an alert still answers the beginning of a TLS handshake.
"""

import socket
import ssl
from contextlib import closing, suppress

from rafka.cli.network import credentials
from rafka.client.drivers.direct import DirectConnection
from rafka.client.security.refusals import missing_login, sasl_probe
from rafka.core.errors import RafkaError

TIMEOUT_S = 1.0
TLS_RECORDS = (0x15, 0x16)
"""The first byte of an alert, and of a handshake."""


def wants_tls(address: tuple[str, int]) -> bool:
    """Whether the server at an address answers a TLS handshake."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # the probe sends no data, and ends at the first response
    context.verify_mode = ssl.CERT_NONE
    outgoing = ssl.MemoryBIO()
    session = context.wrap_bio(ssl.MemoryBIO(), outgoing)
    with suppress(ssl.SSLWantReadError):
        session.do_handshake()
    try:
        with socket.create_connection(address, TIMEOUT_S) as connection:
            connection.sendall(outgoing.read())
            return connection.recv(1)[:1] in [bytes([record_type]) for record_type in TLS_RECORDS]
    except OSError:
        return False


def wanted_login(address: tuple[str, int]) -> str:
    """Return the settings that a listener with SASL needs; "" for one without."""
    security = credentials.current()
    try:
        with closing(DirectConnection(address, credentials.client_id(), TIMEOUT_S, security)) as connection:
            connection.handshake()
            (answer,) = connection.exchange(sasl_probe())
    except (OSError, EOFError, RafkaError):
        return ""
    return missing_login(answer, security)
