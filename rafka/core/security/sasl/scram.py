"""The arithmetic of SCRAM (RFC 5802, section 3), which clients and brokers share.

Kafka departs from the RFC in one point, and so does this module: a password is its UTF-8 bytes, without SASLprep.
"""

import hashlib
import hmac
from typing import Final

from rafka.core.shape import value

ITERATIONS_MIN: Final = 4096
ITERATIONS_MAX: Final = 16384
"""Kafka's limits for a stored credential."""


@value
class ScramMechanism:
    """SCRAM with one hash function."""

    name: str
    number: int
    """The mechanism's code in Kafka's requests and records."""
    digest: str
    """The name of the hash function in `hashlib`."""

    def salted_password(self, password: str, salt: bytes, iterations: int) -> bytes:
        """Derive the secret from which both keys follow. This takes milliseconds."""
        return hashlib.pbkdf2_hmac(self.digest, password.encode(), salt, iterations)

    def stored_key(self, salted_password: bytes) -> bytes:
        """Return the key with which a broker checks proofs."""
        return self._hash(self._client_key(salted_password))

    def server_key(self, salted_password: bytes) -> bytes:
        """Return the key with which a broker signs."""
        return self.signature(salted_password, b"Server Key")

    def signature(self, key: bytes, auth_message: bytes) -> bytes:
        """Return the HMAC of a message: the server's signature, if the key is the server key."""
        return hmac.digest(key, auth_message, self.digest)

    def client_proof(self, salted_password: bytes, auth_message: bytes) -> bytes:
        """Return the client's proof that it knows the password."""
        client_key = self._client_key(salted_password)
        return _xor(client_key, self.signature(self._hash(client_key), auth_message))

    def is_valid_proof(self, stored_key: bytes, auth_message: bytes, proof: bytes) -> bool:
        """Check a client's proof, in constant time."""
        signature = self.signature(stored_key, auth_message)
        if len(proof) != len(signature):
            return False
        return hmac.compare_digest(self._hash(_xor(proof, signature)), stored_key)

    def _client_key(self, salted_password: bytes) -> bytes:
        return self.signature(salted_password, b"Client Key")

    def _hash(self, data: bytes) -> bytes:
        return hashlib.new(self.digest, data).digest()


SCRAM_MECHANISMS: Final = {
    "SCRAM-SHA-256": ScramMechanism("SCRAM-SHA-256", 1, "sha256"),
    "SCRAM-SHA-512": ScramMechanism("SCRAM-SHA-512", 2, "sha512"),
}


def escape_name(name: str) -> str:
    """Write a user name as a SCRAM message has it."""
    return name.replace("=", "=3D").replace(",", "=2C")


def _xor(left: bytes, right: bytes) -> bytes:
    return bytes(a ^ b for a, b in zip(left, right, strict=True))
