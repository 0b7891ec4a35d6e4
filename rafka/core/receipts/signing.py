"""The Ed25519 key with which a broker signs receipts. Its file in the data directory has the 32 bytes in hex."""

from errno import ENOENT
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from rafka.core.effects import SECRET_FILE, Read
from rafka.core.errors import CorruptRecord
from rafka.core.events import Failed
from rafka.core.log.directory import data_of
from rafka.core.log.formats.checkpoint import replace
from rafka.core.machine import Entropy
from rafka.core.script import Script

_SECRET_BYTES: Final = 32


class SigningKey:
    """A broker's private key."""

    def __init__(self, secret: bytes) -> None:
        self._key = Ed25519PrivateKey.from_private_bytes(secret)
        self.public = self._key.public_key().public_bytes_raw().hex()
        """The public key in hex."""

    def __reduce__(self) -> tuple[type["SigningKey"], tuple[bytes]]:
        """Allow a node with a key to be pickled for a recording. Such a recording is encrypted."""
        return SigningKey, (self._key.private_bytes_raw(),)

    def sign(self, statement: bytes) -> str:
        """Return a signature in hex. Ed25519 uses no randomness, so a replay gives the same signature."""
        return self._key.sign(statement).hex()


def load_signing_key(entropy: Entropy) -> Script[SigningKey]:
    """Read the key, or make one durably if there is no file. Raises StorageError, CorruptRecord."""
    loaded = yield Read(SECRET_FILE, 0, 4 * _SECRET_BYTES)
    if isinstance(loaded, Failed) and loaded.errno == ENOENT:
        secret = entropy.bytes(_SECRET_BYTES)
        yield from replace(SECRET_FILE, f"{secret.hex()}\n".encode(), 0)
        return SigningKey(secret)
    try:
        return SigningKey(bytes.fromhex(data_of(loaded).decode("ascii")))
    except ValueError:
        message = f"{SECRET_FILE} is not {2 * _SECRET_BYTES} hexadecimal digits: restore it, or remove it for a new key"
        raise CorruptRecord(0, message) from None
