"""HMAC signatures of webhooks, as GitHub, Stripe and the Standard Webhooks specification define them."""

import hmac
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping
from typing import Literal

from rafka.connect import Secret, SettingError

SignatureScheme = Literal["standard", "github", "stripe"]
TOLERANCE_S = 300
"""How far a signed time may be from now. It bounds the replay of a captured request."""


def signing_key(scheme: SignatureScheme, secret: Secret) -> bytes:
    """Return the key that a secret stands for. Raises SettingError."""
    text = secret.reveal()
    try:
        key = b64decode(text.removeprefix("whsec_"), validate=True) if scheme == "standard" else text.encode()
    except ValueError:
        raise SettingError(
            "secret", "Standard Webhooks wants base64, as from `openssl rand -base64 32`"
        ) from None
    if not key:
        raise SettingError("secret", "it is empty")
    return key


def _digest(key: bytes, *parts: bytes) -> bytes:
    return hmac.digest(key, b".".join(parts), "sha256")


def standard_signature(key: bytes, message_id: bytes, seconds: bytes, body: bytes) -> bytes:
    """Return the value of the header webhook-signature."""
    return b"v1," + b64encode(_digest(key, message_id, seconds, body))


def is_signed(
    scheme: SignatureScheme, key: bytes, headers: Mapping[bytes, bytes], body: bytes, now_s: float
) -> bool:
    """Return whether a request has a valid signature. The keys of `headers` are in lower case."""
    if scheme == "github":
        expected = b"sha256=" + _digest(key, body).hex().encode()
        return _is_among(expected, [headers.get(b"x-hub-signature-256", b"")])
    if scheme == "stripe":
        signatures = headers.get(b"stripe-signature", b"").split(b",")
        seconds = next((part[2:] for part in signatures if part.startswith(b"t=")), b"")
        expected = b"v1=" + _digest(key, seconds, body).hex().encode()
    else:
        signatures, seconds = (
            headers.get(b"webhook-signature", b"").split(),
            headers.get(b"webhook-timestamp", b""),
        )
        expected = standard_signature(key, headers.get(b"webhook-id", b""), seconds, body)
    # The length check keeps a huge number from overflowing the subtraction of a float.
    is_recent = seconds.isdigit() and len(seconds) < 13 and abs(int(seconds) - now_s) <= TOLERANCE_S
    return is_recent and _is_among(expected, signatures)


def _is_among(expected: bytes, signatures: Iterable[bytes]) -> bool:
    return any(hmac.compare_digest(expected, signature) for signature in signatures)
