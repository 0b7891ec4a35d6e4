"""Encrypts a flight recording that holds secrets, with AES-256-GCM.

A flight recording is a file of all inputs of a broker, from which its run can be replayed (`format.py`). Decision
53 in docs/decisions says why the secrets are not removed instead. Each block, and the header's `secrets`, is a
random nonce followed by the ciphertext. A key file holds 64 hex digits.
"""

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Final

from rafka.core.machine import Entropy
from rafka.core.recording.format import RecordingError
from rafka.core.types import Buffer

KEY_BYTES: Final = 32
KEY_FILE_BYTES_MAX: Final = 1024
KEY_SUFFIX: Final = ".key"
"""Makes the default key file's path from that of the recording's directory."""
NONCE_BYTES: Final = 12


class RecordingCipher:
    """Encrypts and decrypts with the key in a key file's content. Raises RecordingError if it holds no key."""

    def __init__(self, content: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        try:
            key = bytes.fromhex(content.decode("utf-8-sig"))
        except ValueError:
            key = b""
        if len(key) != KEY_BYTES:
            raise RecordingError(f"does not hold {2 * KEY_BYTES} hexadecimal digits in UTF-8")
        self._aes = AESGCM(key)

    def encrypt(self, plain: Buffer, entropy: Entropy) -> bytes:
        """Encrypt a block."""
        nonce = entropy.bytes(NONCE_BYTES)
        return nonce + self._aes.encrypt(nonce, plain, None)

    def decrypt(self, block: Buffer) -> bytes:
        """Decrypt a block. Raises RecordingError."""
        from cryptography.exceptions import InvalidTag

        try:
            return self._aes.decrypt(block[:NONCE_BYTES], block[NONCE_BYTES:], None)
        except (InvalidTag, ValueError):
            raise RecordingError(
                "does not fit: it is another recording's key, or the recording was changed"
            ) from None

    def encrypt_settings(self, secrets: Mapping[str, str], entropy: Entropy) -> str:
        """Return the `secrets` of a header."""
        return b64encode(self.encrypt(json.dumps(secrets).encode(), entropy)).decode()

    def decrypt_settings(self, text: str) -> dict[str, str]:
        """Read the `secrets` of a header. Raises RecordingError."""
        try:
            return dict(json.loads(self.decrypt(b64decode(text))))
        except (ValueError, TypeError):
            raise RecordingError("cannot decrypt an invalid header") from None
