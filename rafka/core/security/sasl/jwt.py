"""Validates bearer tokens against an issuer's public keys (RFC 7519, RFC 7517, KIP-768).

`rafka.io.oauth` fetches the keys. Only asymmetric signatures count, and keys or addresses in a token's own header are
never used. A token with an unknown key id waits for one fetch, so that a new key works from its first use.
"""

import json
import math
import warnings
from functools import lru_cache
from typing import Any, Final

from joserfc import jwk, jws
from joserfc.errors import JoseError, SecurityWarning

from rafka.core.security.sasl.login import LoginDeferred, LoginFailure, Subject
from rafka.core.security.sasl.settings import JwtSettings
from rafka.core.shape import mutable
from rafka.core.types import MonoNs, Now

ALGORITHMS: Final = [
    *(f"{kind}{bits}" for kind in ("RS", "PS", "ES") for bits in (256, 384, 512)),
    "EdDSA",
    "Ed25519",
]
FRESH_NS: Final = 1_000_000_000
"""Keys of this age are not fetched again for an unknown key id, which bounds the issuer's load."""
KEYS_TRIED_MAX: Final = 4
RSA_BITS_MIN: Final = 2048
SECONDS_MAX: Final = 1 << 40
_MALFORMED: Final = (JoseError, ValueError, TypeError, LookupError, AttributeError, RecursionError)
"""joserfc raises built-in errors for JSON of an unexpected shape."""
_REGISTRY: Final = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
_REGISTRY.max_header_length = 16 << 10  # some issuers include their certificate chain


@lru_cache(maxsize=16)
def signature_keys(document: str) -> list[jwk.Key]:
    """Return the usable keys of a JWKS document. Raises ValueError if it is none."""
    try:
        members = list(json.loads(document)["keys"])
    except _MALFORMED:
        raise ValueError("the document is not a JSON Web Key Set") from None
    return [key for member in members if (key := _signature_key(member)) is not None]


def _signature_key(member: Any) -> jwk.Key | None:
    try:
        if member["kty"] == "oct" or member.get("use", "sig") != "sig":
            return None
        with warnings.catch_warnings(action="ignore", category=SecurityWarning):
            key = jwk.import_key(member)
    except _MALFORMED:
        return None
    return None if isinstance(key, jwk.RSAKey) and key.public_key.key_size < RSA_BITS_MIN else key


@mutable
class JwtValidator:
    """The validator of one listener. wants_keys: whether a login waits for a fetch.

    It holds the keys as text, because a snapshot cannot hold parsed ones.
    """

    settings: JwtSettings
    wants_keys: bool = False
    fetched_at: MonoNs | None = None
    _document: str = '{"keys": []}'

    def update(self, document: str, now: Now) -> None:
        """Replace the keys with those of a valid JWKS document."""
        self._document, self.fetched_at, self.wants_keys = document, now.mono, False

    def validate(self, token: str, now: Now) -> Subject:
        """Return the subject of a token. Raises LoginFailure or LoginDeferred."""
        try:
            signed = jws.extract_compact(token.encode(), registry=_REGISTRY)
            header = signed.headers()
            if header["alg"] not in ALGORITHMS:
                raise LoginFailure("the token is unsigned, or its algorithm is not accepted")
            if not any(_is_signed_by(signed, key) for key in self._keys(header.get("kid"), now)):
                raise LoginFailure("the token's signature is wrong")
            claims = {**json.loads(signed.payload)}
        except _MALFORMED:
            raise LoginFailure("the token is not a JWT") from None
        return self._subject(claims, now)

    def _keys(self, key_id: object, now: Now) -> list[jwk.Key]:
        keys = [key for key in signature_keys(self._document) if key_id in (None, key.kid)]
        if keys:
            return keys[:KEYS_TRIED_MAX]
        if self.fetched_at is not None and now.mono - self.fetched_at < FRESH_NS:
            raise LoginFailure("the issuer has no key with the token's key id")
        self.wants_keys = True
        raise LoginDeferred("the issuer's keys have not arrived")

    def _subject(self, claims: dict[str, object], now: Now) -> Subject:
        settings = self.settings
        if settings.issuer and claims.get("iss") != settings.issuer:
            raise LoginFailure(f"the token's issuer is {claims.get('iss')!r:.200}")
        audience = claims.get("aud")
        audiences = audience if isinstance(audience, list) else [audience]
        if settings.audiences and not any(one in audiences for one in settings.audiences):
            raise LoginFailure(f"the token's audience is {audience!r:.200}")
        name = claims.get(settings.subject_claim)
        if not isinstance(name, str) or not name.strip() or not name.isprintable():
            raise LoginFailure(f"the token has no name in its claim {settings.subject_claim}")
        expires_ms, skew_ms = _time_ms(claims, "exp"), settings.skew_s * 1000
        if _time_ms(claims, "iat") > expires_ms or expires_ms + skew_ms <= now.wall:
            raise LoginFailure("the token has expired")
        if "nbf" in claims and _time_ms(claims, "nbf") - skew_ms > now.wall:
            raise LoginFailure("the token is not valid yet")
        return Subject(
            f"User:{name}", expires_ms=expires_ms if expires_ms > now.wall else expires_ms + skew_ms
        )


def _is_signed_by(signed: jws.CompactSignature, key: jwk.Key) -> bool:
    try:
        with warnings.catch_warnings(action="ignore", category=SecurityWarning):  # about the name EdDSA
            return jws.validate_compact(signed, key, registry=_REGISTRY)
    except _MALFORMED:
        return False


def _time_ms(claims: dict[str, object], name: str) -> int:
    seconds = claims.get(name)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 <= seconds < SECONDS_MAX:
        raise LoginFailure(f"the token has no time in its claim {name}")
    return math.floor(seconds * 1000)
