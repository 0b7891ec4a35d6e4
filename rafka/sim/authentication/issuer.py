"""A simulated OAuth issuer. It signs by Ed25519, whose signatures are deterministic."""

import json

from rafka.core.machine import Entropy
from rafka.sim.authentication.settings import ISSUER, LISTENER


class SimIssuer:
    """An issuer with one signing key, which it publishes in the JWKS document `jwks`.

    All issuers use the same key id, so a second issuer can forge tokens of the first.
    """

    def __init__(self, entropy: Entropy) -> None:
        from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
        from joserfc import jwk

        self._key = jwk.OKPKey.import_key(
            Ed25519PrivateKey.from_private_bytes(entropy.bytes(32)), {"kid": "key"}
        )
        self.jwks = json.dumps({"keys": [self._key.as_dict(private=False)]})

    def token(self, subject: str, expires_ms: int, issued_ms: int = 0) -> str:
        """Sign a token."""
        from joserfc import jwt

        claims = {
            "iss": ISSUER,
            "aud": LISTENER,
            "sub": subject,
            "iat": issued_ms // 1000,
            "exp": expires_ms / 1000,
        }
        return jwt.encode({"alg": "Ed25519", "kid": "key"}, claims, self._key, algorithms=["Ed25519"])
