"""The server's side of PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628).

Clients get Kafka's error messages. Sources: `PlainSaslServer`, `ScramSaslServer`, `OAuthBearerSaslServer`.
"""

import hashlib
import hmac
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping
from typing import Final, Protocol

from rafka.core.security.sasl.login import LoginFailure, Subject
from rafka.core.security.sasl.scram import ScramMechanism
from rafka.core.stored.user_scram_credential_record import UserScramCredentialRecord
from rafka.core.types import Now

SCRAM_MESSAGE_MAX: Final = 4096
"""Bounds the state that an unfinished exchange holds."""
INVALID_JWT: Final = '{"status":"invalid_token"}'
_NAME: Final = r"(?:[^\x00,=]|=2C|=3D)+"
_NONCE: Final = r"[!-+\--~]++"
"""Printable ASCII without the comma."""
_EXTENSIONS: Final = r"(?:,[A-Za-z]++=[^\x00,]++)*"
_GS2_HEADER: Final = rf"(?P<header>[ny],(?:a=(?P<authzid>{_NAME}))?,)"
"""The start of a client's first message: its channel-binding flag, and an optional authorization id (RFC 5801)."""
_CLIENT_FIRST: Final = re.compile(
    rf"{_GS2_HEADER}(?P<bare>n=(?P<name>{_NAME}),r=(?P<nonce>{_NONCE})(?P<extensions>{_EXTENSIONS}))"
)
_CLIENT_FINAL: Final = re.compile(
    rf"(?P<signed>c=(?P<binding>[^,]++),r=(?P<nonce>{_NONCE}){_EXTENSIONS}),p=(?P<proof>[^,]++)"
)
_BEARER_MESSAGE: Final = re.compile(rf"{_GS2_HEADER}(?P<pairs>(?:\x01[A-Za-z]++=[ -~\t\r\n]*+)+)\x01\x01")
_BEARER: Final = re.compile(r"\x01auth=(?i:bearer) ++([\w.~+/-]++=*+)(?:\x01|\Z)")


class ScramUsers(Protocol):
    """The credentials that one SCRAM mechanism accepts."""

    def find(self, name: str, now: Now, *, is_token: bool) -> tuple[UserScramCredentialRecord, Subject]:
        """Return the credential of a user or token id. Raises LoginFailure or LoginDeferred."""


class PlainServer:
    """PLAIN: one message, with an optional authorization id, the name and the password."""

    def __init__(self, passwords: Mapping[str, str]) -> None:
        self._passwords = passwords

    def evaluate(self, message: bytes, _now: Now) -> tuple[bytes, Subject]:
        parts = _text(message).split("\0", 3)
        if len(parts) != 3:
            raise LoginFailure(
                "malformed message", f"Invalid SASL/PLAIN response: expected 3 tokens, got {len(parts)}"
            )
        authzid, name, password = parts
        if not name or not password:
            reason = f"{'password' if name else 'username'} not specified"
            raise LoginFailure(reason, f"Authentication failed: {reason}")
        # Digests have one length, so the time of the comparison says nothing about the password.
        offered, expected = (
            hashlib.sha256(text.encode()).digest() for text in (password, self._passwords.get(name, ""))
        )
        if not hmac.compare_digest(offered, expected):
            reason = f"wrong password for User:{name}" if name in self._passwords else "unknown user"
            raise LoginFailure(reason, "Authentication failed: Invalid username or password")
        _check_authzid(authzid, name)
        return b"", Subject(f"User:{name}")


class ScramServer:
    """SCRAM without channel binding: a challenge for the first message, and a signature for the proof.

    The credential is looked up for both messages, so one that was changed or has expired in between fails.
    """

    def __init__(self, scram: ScramMechanism, users: ScramUsers, nonce: str) -> None:
        self._scram = scram
        self._users = users
        self._server_nonce = nonce
        self._client_nonce = self._name = self._binding = ""
        self._is_token = False
        self._transcript = ""
        """The signed parts of the first two messages."""

    def evaluate(self, message: bytes, now: Now) -> tuple[bytes, Subject | None]:
        if len(message) > SCRAM_MESSAGE_MAX:
            raise LoginFailure(f"a message of more than {SCRAM_MESSAGE_MAX} bytes")
        if self._transcript:
            return self._final(_match(_CLIENT_FINAL, message), now)
        return self._first(_match(_CLIENT_FIRST, message), now), None

    def _first(self, first: re.Match[str], now: Now) -> bytes:
        self._name, self._client_nonce = _unescape(first["name"]), first["nonce"]
        self._is_token = "tokenauth=true" in first["extensions"].lower().split(",")
        credential, _ = self._users.find(self._name, now, is_token=self._is_token)
        _check_authzid(_unescape(first["authzid"] or ""), self._name)
        salt = b64encode(credential.salt).decode()
        challenge = f"r={self._client_nonce}{self._server_nonce},s={salt},i={credential.iterations}"
        self._binding = b64encode(first["header"].encode()).decode()
        self._transcript = f"{first['bare']},{challenge}"
        return challenge.encode()

    def _final(self, final: re.Match[str], now: Now) -> tuple[bytes, Subject]:
        nonce = self._client_nonce + self._server_nonce
        if final["nonce"] not in (nonce, self._client_nonce + nonce):  # older librdkafka repeats its part
            raise LoginFailure("wrong nonce")
        if final["binding"] not in (self._binding, "biws"):  # "n,,", which some clients send for any header
            raise LoginFailure("wrong channel binding")
        try:
            proof = b64decode(final["proof"], validate=True)
        except ValueError:
            raise LoginFailure("malformed message") from None
        credential, subject = self._users.find(self._name, now, is_token=self._is_token)
        signed = f"{self._transcript},{final['signed']}".encode()
        if not self._scram.is_valid_proof(credential.stored_key, signed, proof):
            raise LoginFailure(
                f"wrong {'token HMAC' if self._is_token else 'password'} for {subject.principal}"
            )
        return b"v=" + b64encode(self._scram.signature(credential.server_key, signed)), subject


class OAuthBearerServer:
    """OAUTHBEARER: one message with a token. An invalid token gets a challenge, and the next message fails."""

    def __init__(self, validate: Callable[[str, Now], Subject]) -> None:
        self._validate = validate
        self.rejection = ""
        """Why the token was invalid; empty unless it was."""

    def evaluate(self, message: bytes, now: Now) -> tuple[bytes, Subject | None]:
        if self.rejection:
            raise LoginFailure(self.rejection, INVALID_JWT)
        first = _match(_BEARER_MESSAGE, message)
        bearer = _BEARER.search(first["pairs"])
        if bearer is None:
            raise LoginFailure("no bearer token")
        try:
            subject = self._validate(bearer[1], now)
        except LoginFailure as failure:
            self.rejection = failure.reason
            return INVALID_JWT.encode(), None
        _check_authzid(_unescape(first["authzid"] or ""), subject.principal.removeprefix("User:"))
        return b"", subject


def _text(message: bytes) -> str:
    try:
        return message.decode()
    except UnicodeDecodeError:
        raise LoginFailure("a message that is not UTF-8") from None


def _match(pattern: re.Pattern[str], message: bytes) -> re.Match[str]:
    match = pattern.fullmatch(_text(message))
    if match is None:
        raise LoginFailure("malformed message")
    return match


def _unescape(name: str) -> str:
    return name.replace("=2C", ",").replace("=3D", "=")


def _check_authzid(authzid: str, name: str) -> None:
    if authzid not in ("", name):
        raise LoginFailure(
            "the authorization id is another user's",
            "Authentication failed: Client requested an authorization id that is different from username",
        )
