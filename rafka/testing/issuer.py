"""An OAuth issuer on loopback, for tests of OAUTHBEARER: public keys, and tokens by the client credentials grant."""

import json
import time
from base64 import b64decode
from collections.abc import Mapping
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any, Self
from urllib.parse import parse_qsl, unquote_plus

from joserfc import jwk, jwt

from rafka.core.config.security.sasl import OAUTH

AUDIENCE = "kafka"
FORM_BYTES_MAX = 64 << 10


class Issuer:
    """Serves until `close`. clients: secrets by client id, which becomes the subject of a token.

    is_available: set it to False to answer every request with status 503.
    """

    def __init__(self, clients: Mapping[str, str] | None = None, *, lifetime_s: int = 3600) -> None:
        self.clients = dict(clients or {})
        self.lifetime_s = lifetime_s
        self.is_available = True
        self._keys: list[jwk.ECKey] = []
        self.rotate()
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), partial(_IssuerHandler, self))
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        self.jwks_url, self.token_url = f"{self.url}/jwks", f"{self.url}/token"
        Thread(target=self._server.serve_forever, args=(0.05,), name="issuer", daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop serving."""
        self._server.shutdown()
        self._server.server_close()

    def broker_settings(self) -> dict[str, str]:
        """Return the settings with which a broker trusts this issuer."""
        return {
            f"{OAUTH}jwks.endpoint.url": self.jwks_url,
            f"{OAUTH}expected.issuer": self.url,
            f"{OAUTH}expected.audience": AUDIENCE,
        }

    def token(self, subject: str, **claims: object) -> str:
        """Sign a token. claims: add to the usual ones or replace them; None leaves one out."""
        now, key = int(time.time()), self._keys[-1]
        usual = {
            "iss": self.url,
            "aud": AUDIENCE,
            "sub": subject,
            "scope": AUDIENCE,
            "iat": now,
            "exp": now + self.lifetime_s,
        }
        kept = {name: claim for name, claim in (usual | claims).items() if claim is not None}
        return jwt.encode({"alg": "ES256", "kid": key.kid}, kept, key)

    def rotate(self, *, keep: bool = True) -> None:
        """Sign with a new key from now on. keep: whether the earlier keys stay published."""
        key = jwk.ECKey.generate_key("P-256", {"use": "sig", "alg": "ES256"}, auto_kid=True)
        self._keys = [*self._keys, key] if keep else [key]

    def jwks(self) -> dict[str, object]:
        """Return the published keys."""
        return {"keys": [key.as_dict(private=False) for key in self._keys]}


class _IssuerHandler(BaseHTTPRequestHandler):
    def __init__(self, issuer: Issuer, *connection: Any) -> None:
        self._issuer = issuer
        super().__init__(*connection)

    def do_GET(self) -> None:
        if self.path == "/jwks":
            self._answer(200, self._issuer.jwks())
        else:
            self._answer(404, {"error": "not_found"})

    def do_POST(self) -> None:
        issuer = self._issuer
        try:
            length = max(0, min(int(self.headers.get("Content-Length", 0)), FORM_BYTES_MAX))
            form = dict(parse_qsl(self.rfile.read(length).decode()))
            basic = b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
        except ValueError:
            form, basic = {}, ""
        name, _, secret = basic.partition(":")
        name, secret = form.get("client_id", name), form.get("client_secret", secret)
        if self.path != "/token" or form.get("grant_type") != "client_credentials":
            self._answer(400, {"error": "invalid_request"})
        elif issuer.clients.get(name) not in (secret, unquote_plus(secret)):
            self._answer(401, {"error": "invalid_client"})
        else:
            token = issuer.token(name, scope=form.get("scope", AUDIENCE))
            self._answer(
                200, {"access_token": token, "token_type": "Bearer", "expires_in": issuer.lifetime_s}
            )

    def _answer(self, status: int, content: dict[str, object]) -> None:
        if not self._issuer.is_available:
            status, content = 503, {"error": "temporarily_unavailable"}
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_arguments: object) -> None:
        """Keep requests out of the test's output."""
