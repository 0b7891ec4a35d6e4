"""Reads an issuer's public keys (RFC 7517), also where it spells them less strictly than the standard."""

import json
import warnings
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

from joserfc import jwk
from joserfc.errors import JoseError, SecurityWarning

RSA_BITS_MIN: Final = 2048
THUMBPRINTS: Final = ("x5t", "x5t#S256")
"""The fields that identify a key by a hash of its certificate."""
MALFORMED: Final = (JoseError, ValueError, TypeError, LookupError, AttributeError, RecursionError)
"""joserfc raises built-in errors for JSON of an unexpected shape."""
_NUMBERS: Final = ("n", "e", "x", "y")
"""The fields that hold the numbers of RSA (n, e) and elliptic-curve (x, y) keys."""
_BASE64URL: Final = str.maketrans("+/", "-_", "= \t\r\n")
"""Converts ordinary base64, which some issuers publish, to the URL-safe form without padding."""


class KeySet(NamedTuple):
    """The signing keys of an issuer. Keys for encryption are in neither list."""

    keys: list[jwk.Key]
    unusable: list[tuple[str, str]]
    """The id of each key that cannot be used, and the reason."""


@lru_cache(maxsize=16)
def key_set(document: str) -> KeySet:
    """Read a JWKS document. Raises ValueError if it is none."""
    try:
        members = list(json.loads(document)["keys"])
    except MALFORMED:
        raise ValueError("the document is not a JSON Web Key Set") from None
    result = KeySet([], [])
    for member in members:
        fields = member if isinstance(member, dict) else {}
        key = _key_of(fields) if _is_for_signatures(fields) else None
        if isinstance(key, str):
            result.unusable.append((f"{fields.get('kid', '')!s:.200}", key))
        elif key is not None:
            result.keys.append(key)
    return result


def has_thumbprint(key: jwk.Key, header: Mapping[str, Any]) -> bool:
    """Return whether a token's header names a key by its certificate (RFC 7515, sections 4.1.7 and 4.1.8)."""
    named = [(name, header[name]) for name in THUMBPRINTS if isinstance(header.get(name), str)]
    return any(text.translate(_BASE64URL) in (key.get(name), key.kid) for name, text in named)


def _is_for_signatures(fields: Mapping[str, Any]) -> bool:
    operations = fields.get("key_ops")
    is_verifying = not isinstance(operations, list) or not operations or "verify" in operations
    return is_verifying and str(fields.get("use") or "sig").lower() == "sig"


def _key_of(fields: Mapping[str, Any]) -> jwk.Key | str:
    """Return a public key, or why there is none. Members that verification does not need are not looked at."""
    if fields.get("kty") not in ("RSA", "EC", "OKP"):
        return "its kty is not RSA, EC or OKP"
    member: dict[str, Any] = {
        name: str(fields[name]) for name in ("kty", "crv", "kid", "alg") if fields.get(name) not in (None, "")
    }
    for name in (*_NUMBERS, *THUMBPRINTS):
        if isinstance(fields.get(name), str):
            member[name] = fields[name].translate(_BASE64URL)
    try:
        with warnings.catch_warnings(action="ignore", category=SecurityWarning):
            key = jwk.import_key(member)
    except MALFORMED as error:
        return f"it is malformed: {error!s:.200}"
    if isinstance(key, jwk.RSAKey) and key.public_key.key_size < RSA_BITS_MIN:
        return f"it has fewer than {RSA_BITS_MIN} bits"
    return key
