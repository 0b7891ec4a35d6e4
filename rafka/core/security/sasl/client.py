"""The client's side of a SASL login: SaslHandshake, then the messages of one mechanism in SaslAuthenticate requests.

Sources: RFC 4616 (PLAIN), RFC 5802 (SCRAM), RFC 7628 (OAUTHBEARER); KIP-48 (delegation tokens), KIP-152, KIP-342
(extensions), KIP-368 (re-authentication).
"""

import binascii
import hmac
import re
from base64 import b64decode, b64encode
from typing import Final, Protocol

from rafka.core.api.sasl_authenticate_request import SaslAuthenticateRequest
from rafka.core.api.sasl_authenticate_response import SaslAuthenticateResponse
from rafka.core.api.sasl_handshake_request import SaslHandshakeRequest
from rafka.core.api.sasl_handshake_response import SaslHandshakeResponse
from rafka.core.errors import ErrorCode, LoginRefused, RemoteProtocolError, code_of
from rafka.core.machine import Entropy
from rafka.core.message import Message
from rafka.core.security.sasl.scram import ITERATIONS_MIN, SCRAM_MECHANISMS, escape_name
from rafka.core.shape import mutable, value
from rafka.core.types import MonoNs

ITERATIONS_ACCEPTED: Final = range(ITERATIONS_MIN, 1_000_001)
"""Fewer would make a proof easy to crack, and more would stall the client."""
RENEW_PERCENT: Final = 85
"""The part of a session's lifetime after which the client logs in again."""
RENEW_MS_MIN: Final = 1_100
"""Kafka refuses a second re-authentication within a second."""
_SERVER_FIRST: Final = re.compile(rb"r=([!-+\--~]+),s=([^,]+),i=(\d{1,9})(?:,|\Z)")
"""SCRAM's server-first-message: the nonce, the salt in base64, and the number of iterations."""


@value
class SaslCredentials:
    """The credentials with which a client logs in."""

    mechanism: str
    username: str
    secret: str
    """The password, the bearer token, or the HMAC of a delegation token."""
    extensions: tuple[tuple[str, str], ...] = ()
    """Sent with SCRAM and OAUTHBEARER. A delegation token has ("tokenauth", "true")."""

    def __repr__(self) -> str:
        return f"SaslCredentials({self.mechanism!r}, {self.username!r})"


class ClientMechanism(Protocol):
    """One exchange of a mechanism."""

    def first(self) -> bytes:
        """Return the first message."""

    def respond(self, challenge: bytes) -> bytes | None:
        """Return the next message, or None if the login is complete. Raises LoginRefused."""


class KerberosToken(str):
    """The token that a driver fetches for GSSAPI. It has no text, but carries the exchange that the driver began."""

    __slots__ = ("exchange",)
    exchange: ClientMechanism


class PlainClient:
    """PLAIN: one message with the password."""

    def __init__(self, credentials: SaslCredentials) -> None:
        self._credentials = credentials

    def first(self) -> bytes:
        return f"\0{self._credentials.username}\0{self._credentials.secret}".encode()

    def respond(self, challenge: bytes) -> None:
        if challenge:
            raise LoginRefused("the broker sent a challenge, which PLAIN does not have")


class ScramClient:
    """SCRAM: the client proves that it knows the password, and the broker that it has the credential."""

    def __init__(self, credentials: SaslCredentials, nonce: str) -> None:
        self._credentials = credentials
        self._nonce = nonce.encode()
        extensions = "".join(f",{name}={text}" for name, text in credentials.extensions)
        self._first = f"n={escape_name(credentials.username)},r={nonce}{extensions}".encode()
        # The server signature that the broker's last message must contain. None until the proof has been sent.
        self._verifier: bytes | None = None

    def first(self) -> bytes:
        return b"n,," + self._first  # the GS2 header: no channel binding, and no authorization id

    def respond(self, challenge: bytes) -> bytes | None:
        if self._verifier is None:
            return self._final(challenge)
        if challenge.startswith(b"e="):
            raise LoginRefused(_printable(challenge[2:].decode(errors="replace")))
        if not hmac.compare_digest(challenge.partition(b",")[0], self._verifier):
            raise LoginRefused("the broker's signature is wrong: it does not know the user's credential")
        return None

    def _final(self, challenge: bytes) -> bytes:
        match = _SERVER_FIRST.match(challenge)
        if match is None or not match[1].startswith(self._nonce) or match[1] == self._nonce:
            raise LoginRefused("the broker's SCRAM challenge is invalid")
        if (iterations := int(match[3])) not in ITERATIONS_ACCEPTED:
            limits = f"{ITERATIONS_ACCEPTED[0]} to {ITERATIONS_ACCEPTED[-1]}"
            raise LoginRefused(f"the broker asks for {iterations} iterations; {limits} are accepted")
        try:
            salt = b64decode(match[2], validate=True)
        except binascii.Error:
            raise LoginRefused("the broker's SCRAM salt is invalid") from None
        scram = SCRAM_MECHANISMS[self._credentials.mechanism]
        salted = scram.salted_password(self._credentials.secret, salt, iterations)
        final = b"c=biws,r=" + match[1]  # biws: "n,," in base64
        signed = b",".join((self._first, challenge, final))
        self._verifier = b"v=" + b64encode(scram.signature(scram.server_key(salted), signed))
        return final + b",p=" + b64encode(scram.client_proof(salted, signed))


class OAuthBearerClient:
    """OAUTHBEARER: one message with the token. A challenge describes an error, and is acknowledged."""

    def __init__(self, credentials: SaslCredentials) -> None:
        self._credentials = credentials
        self._error = b""

    def first(self) -> bytes:
        pairs = (("auth", f"Bearer {self._credentials.secret}"), *self._credentials.extensions)
        return ("n,,\1" + "".join(f"{name}={text}\1" for name, text in pairs) + "\1").encode()

    def respond(self, challenge: bytes) -> bytes | None:
        if self._error:
            raise LoginRefused(_printable(self._error.decode(errors="replace")))
        self._error = challenge
        return b"\1" if challenge else None


def mechanism_of(credentials: SaslCredentials, entropy: Entropy) -> ClientMechanism:
    """Begin the exchange that the credentials name."""
    if isinstance(credentials.secret, KerberosToken):
        return credentials.secret.exchange
    if credentials.mechanism in SCRAM_MECHANISMS:
        return ScramClient(credentials, entropy.bytes(18).hex())
    return (PlainClient if credentials.mechanism == "PLAIN" else OAuthBearerClient)(credentials)


@mutable
class RevocationGuard:
    """Treats several logins as one session, which ends when the user is revoked even if its credential is still
    valid.

    A revocation closes all of the user's connections, and a client would simply log in again. Rafka's brokers
    therefore tell each new login the time of the user's last revocation.
    """

    _revoked_at_ms: int | None = None

    def logged_in(self, revoked_at_ms: int) -> None:
        """Raise LoginRefused if the user has been revoked since the first login."""
        if self._revoked_at_ms is None:
            self._revoked_at_ms = revoked_at_ms
        elif revoked_at_ms > self._revoked_at_ms:
            raise LoginRefused("an administrator has ended the user's sessions", "log in again")


class SaslLogin:
    """The client's side of one login, begun at `now`."""

    def __init__(
        self,
        credentials: SaslCredentials,
        entropy: Entropy,
        now: MonoNs,
        guard: RevocationGuard | None = None,
    ) -> None:
        self.request: Message | None = SaslHandshakeRequest(mechanism=credentials.mechanism)
        """The next request to send; None once the login is complete."""
        self.renew_at: MonoNs | None = None
        """The time from which the client must log in again before a request; None if the session does not expire."""
        self._name = credentials.mechanism
        self._began = now
        self._guard = guard
        self._mechanism = mechanism_of(credentials, entropy)

    def answered(self, response: Message, *, is_renewal: bool) -> None:
        """Handle the response to `request`. Raises LoginRefused, or RemoteProtocolError if a retry may succeed."""
        if isinstance(response, SaslHandshakeResponse):
            self._check_handshake(response, is_renewal=is_renewal)
            self.request = SaslAuthenticateRequest(auth_bytes=self._mechanism.first())
            return
        assert isinstance(response, SaslAuthenticateResponse)
        if code := code_of(response.error_code):
            error_class = (
                LoginRefused if code == ErrorCode.SASL_AUTHENTICATION_FAILED else RemoteProtocolError
            )
            raise error_class(_printable(response.error_message or code.name))
        message = self._mechanism.respond(bytes(response.auth_bytes))
        if message is None and self._guard is not None:
            self._guard.logged_in(response.revoked_at_ms)
        self.request = None if message is None else SaslAuthenticateRequest(auth_bytes=message)
        if response.session_lifetime_ms > 0:
            renew_ms = max(response.session_lifetime_ms * RENEW_PERCENT // 100, RENEW_MS_MIN)
            self.renew_at = MonoNs(self._began + renew_ms * 1_000_000)

    def _check_handshake(self, response: SaslHandshakeResponse, *, is_renewal: bool) -> None:
        code = code_of(response.error_code)
        if code == ErrorCode.UNSUPPORTED_SASL_MECHANISM:
            offered = _printable(" or ".join(response.mechanisms))
            raise LoginRefused(f"the listener does not offer {self._name}", f"use the mechanism {offered}")
        if code == ErrorCode.ILLEGAL_SASL_STATE and not is_renewal:
            raise LoginRefused("the listener has no SASL", "use the security protocol PLAINTEXT or SSL")
        if code:
            raise RemoteProtocolError(f"the broker answered SaslHandshake with {code.name}")


def _printable(text: str) -> str:
    """Make a broker's text fit one line of a log."""
    return "".join(character if character.isprintable() else " " for character in text[:500])
