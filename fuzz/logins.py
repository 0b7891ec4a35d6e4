"""Fuzzes a SASL listener of a real node, and the parsers of JAAS, --add-scram and JWKS.

A case begins a login with a wrong secret, and damages its messages, its frames or their order. The connection must
never get a principal, must be closed at the time limit, and must stay within a fixed amount of memory. A valid login
beside it succeeds. Tokens with a valid signature and arbitrary claims must be accepted or refused, and nothing else.
"""

import json
from base64 import urlsafe_b64encode
from contextlib import suppress
from functools import cache
from random import Random

from joserfc import jwk, jws

from fuzz.memory import bounded
from rafka.core.api.sasl_authenticate_request import SaslAuthenticateRequest
from rafka.core.api.sasl_handshake_request import SaslHandshakeRequest
from rafka.core.client_identity import ANONYMOUS
from rafka.core.config.security.sasl import MECHANISMS
from rafka.core.config.settings import Settings
from rafka.core.effects import Close, Effect, Fill, Pause
from rafka.core.errors import ConfigError
from rafka.core.events import Connected, Event, KeysFetched, Received
from rafka.core.node.node import Node
from rafka.core.security.sasl.credentials import credential_record, parse_add_scram
from rafka.core.security.sasl.jaas import parse_jaas
from rafka.core.security.sasl.jwks import key_set
from rafka.core.security.sasl.jwt import JwtValidator
from rafka.core.security.sasl.login import LoginFailure
from rafka.core.security.sasl.scram import SCRAM_MECHANISMS
from rafka.core.security.sasl.settings import JwtSettings
from rafka.core.types import ConnId, MonoNs, Now, WallMs
from rafka.io.broker import serving
from rafka.net.compression import Compression
from rafka.net.frame import frame_of
from rafka.net.kafka.session import request_bytes
from rafka.sim.authentication.settings import ISSUER, LISTENER, PORT, SCRAM, with_sasl_listener
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.broker import IDENTITY

FIXED_BYTES = 2 << 20
HONEST, HOSTILE = ConnId(1), ConnId(2)
SECOND = 1_000_000_000
SETTINGS = Settings.from_pairs(with_sasl_listener({"listeners": "PLAINTEXT://127.0.0.1:9092"}, "127.0.0.1"))
PARTS = (
    b"", b"\0", b"\1", b",", b"=", b"=2C", b".", b'"', b"\\", b"]", b";", b"\xff", b"/*",
    b",tokenauth=true", b",p=", b"a=alice",
)  # fmt: skip
ODD: tuple[object, ...] = (
    None, True, -1, 1e999, 10**400, "", "none", "HS256", "RS256", "\ud800", [], [[]], {}, ["b64"], False,
)  # fmt: skip
CLAIMS = {"iss": ISSUER, "aud": LISTENER, "sub": "alice", "iat": 0, "nbf": 0, "exp": 100}
HEADER = {"alg": "Ed25519", "kid": "key"}


class Zeros:
    """Makes the server's nonce known, so that a final SCRAM message reaches the check of its proof."""

    def below(self, _bound: int) -> int:
        return 0

    def bytes(self, count: int) -> bytes:
        return bytes(count)


@cache
def issuer_key() -> jwk.OKPKey:
    return jwk.OKPKey.generate_key("Ed25519", {"kid": "key"})


def jwks() -> str:
    return json.dumps({"keys": [issuer_key().as_dict(private=False)]})


def damaged(rng: Random, data: bytes) -> bytes:
    for _ in range(rng.choice((0, 0, 1, 3))):
        at = rng.randrange(len(data) + 1)
        part = rng.choice((*PARTS, rng.randbytes(2))) * rng.choice((1, 1, 1, 300))
        data = data[:at] + part + data[at + rng.choice((0, 1, 9)) :]
    return data


def odd_json(rng: Random, usual: object, *more: str) -> bytes:
    assert isinstance(usual, dict)
    changed = usual | {rng.choice((*usual, *more)): rng.choice(ODD) for _ in range(rng.randrange(3))}
    return rng.choices((json.dumps(changed), json.dumps(rng.choice(ODD)), "[" * 3000), (10, 1, 1))[0].encode()


def wrong_messages(rng: Random, mechanism: str) -> list[bytes]:
    if mechanism == "PLAIN":
        return [b"\0alice\0wrong"]
    if mechanism != "OAUTHBEARER":
        return [b"n,,n=alice,r=abc", b"c=biws,r=abc" + b"0" * 36 + b",p=" + b"A" * 43 + b"="]
    parts = odd_json(rng, HEADER, "crit", "b64", "jwk", "typ"), odd_json(rng, CLAIMS), rng.randbytes(64)
    token = b".".join(urlsafe_b64encode(part).rstrip(b"=") for part in parts)
    return [b"n,,\1auth=Bearer " + token + b"\1\1", b"\1"]


def login_frames(mechanism: str, messages: list[bytes], version: int) -> list[bytes]:
    handshake = SaslHandshakeRequest(mechanism=mechanism)
    frames = [request_bytes(handshake, api_key=17, version=version, correlation_id=0, client_id=None)]
    for message in messages:
        request = SaslAuthenticateRequest(auth_bytes=message)
        framed = request_bytes(request, api_key=36, version=2, correlation_id=1, client_id="c")
        frames.append(framed if version else frame_of(message))
    return frames


class LoginCase:
    """A node whose disk never answers, which no login needs."""

    def __init__(self) -> None:
        self.node = Node(SETTINGS, IDENTITY, Zeros(), Compression())
        self.node.image.apply(credential_record("alice", SCRAM_MECHANISMS[SCRAM], b"salt", b"salted", 4096))
        self.server = serving(self.node, SETTINGS)
        self.effects: list[Effect] = []
        self.mono = 0
        self.turn(
            KeysFetched(LISTENER, jwks()),
            *(Connected(conn, "p:1", "h", PORT, LISTENER) for conn in (HONEST, HOSTILE)),
        )

    def turn(self, *events: Event) -> None:
        now = Now(MonoNs(self.mono), WallMs(self.mono // 1_000_000))
        for event in events:
            self.server.handle(event, now)
        self.server.tick(now)
        self.effects += self.server.drain()
        self.server.check()

    def send(self, rng: Random, conn: ConnId, stream: bytes) -> None:
        while stream and not any(
            getattr(one, "conn", 0) == conn and isinstance(one, Fill | Pause) for one in self.effects
        ):
            cut = rng.choice((3, 40, 5000))
            self.turn(Received(conn, memoryview(bytearray(stream[:cut]))))
            stream = stream[cut:]


def attack_listener(rng: Random) -> str:
    """Run one hostile connection; return why it was closed."""
    case, mechanism = LoginCase(), rng.choice(MECHANISMS)
    frames = login_frames(
        mechanism, [damaged(rng, one) for one in wrong_messages(rng, mechanism)], rng.randrange(2)
    )
    if rng.random() < 0.3:
        frames = [frame_of(damaged(rng, one[4:])) for one in rng.choices(frames, k=rng.choice((2, 5, 150)))]
    stream = b"".join(frames) if rng.random() < 0.8 else damaged(rng, b"".join(frames))
    with bounded(FIXED_BYTES, "a login"):
        case.send(rng, HOSTILE, stream[:100_000])
    case.send(rng, HONEST, b"".join(login_frames("PLAIN", [b"\0alice\0correct"], 1)))
    for case.mono in (10 * SECOND, 10 * SECOND + SECOND // 100):
        case.turn()
    principals = [one.principal for one in case.node.router.clients.values()]
    assert principals == ["User:alice", ANONYMOUS], principals
    closes = [one for one in case.effects if isinstance(one, Close)]
    assert {one.conn for one in closes} == {HOSTILE}
    return closes[0].reason


def attack_parsers(rng: Random) -> None:
    with suppress(ConfigError):
        parse_jaas(
            damaged(rng, b'a.Module required user_a="b\\n" c=d; // e').decode(errors="surrogateescape")
        )
    with suppress(ConfigError):
        text = damaged(rng, b'SCRAM-SHA-256=[name="a,b",salt=YQ==,saltedpassword="YQ==",iterations=4096]')
        parse_add_scram(text.decode(errors="surrogateescape"), RandomStream(0, "salt"))
    with suppress(ValueError):
        key_set('{"keys": [' + odd_json(rng, issuer_key().as_dict(private=False), "use", "d").decode() + "]}")
    validator, now = JwtValidator(JwtSettings(ISSUER, (LISTENER,), "sub", 0)), Now(MonoNs(0), WallMs(0))
    validator.update(jwks(), now)
    token = jws.serialize_compact(dict(HEADER), odd_json(rng, CLAIMS), issuer_key(), algorithms=["Ed25519"])
    with suppress(LoginFailure):
        subject = validator.validate(token, now)
        assert subject.principal.encode()
        assert subject.expires_ms == 100_000


def attack(seed: int) -> None:
    """Run one case; raises if something does not hold."""
    rng = Random(seed)
    attack_listener(rng)
    attack_parsers(rng)
