"""Certificates and in-memory handshakes for the tests of TLS."""

import contextlib
import ssl

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from rafka.tls.authority import LOCAL_HOSTS, issue, new_authority

AUTHORITY = new_authority()
SERVER = issue(AUTHORITY, "CN=server", LOCAL_HOSTS)
ALICE = issue(AUTHORITY, "CN=Alice,OU=shop")


def certificate_text(*pairs):
    return "".join(pair.chain[0].public_bytes(Encoding.PEM).decode() for pair in pairs)


def key_text(pair, encryption=None, form=PrivateFormat.PKCS8):
    return pair.key.private_bytes(Encoding.PEM, form, encryption or NoEncryption()).decode()


def inline(pair=None, trusted=AUTHORITY):
    """The settings of one end, with its stores as text."""
    own = (
        {"ssl.keystore.key": key_text(pair), "ssl.keystore.certificate.chain": certificate_text(pair)}
        if pair
        else {}
    )
    return own | {"ssl.truststore.certificates": certificate_text(trusted)}


def handshake(client, server, host="localhost"):
    """Return the client's session. Raises SSLError."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(down, up, server_hostname=host), server.wrap_bio(up, down, server_side=True)
    for end in ends * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    assert all(end.version() for end in ends)
    return ends[0]
