"""Finding a broker, and logging in."""

import hashlib
import hmac
import socket
from base64 import b64decode, b64encode
from collections.abc import Callable
from functools import partial
from typing import Final

from sdk.conformance.expectations import require, require_equal
from sdk.conformance.kit import Kit, refused
from sdk.conformance.records import AWKWARD, numbered, stored
from sdk.conformance.scripted import Command, ScriptedBroker

USER, PASSWORD = "a,b=c", "correct horse"
SALT: Final = b"\0salt\xff"
RECORD: Final = stored(AWKWARD)[0]


def check_any_address_will_do(kit: Kit) -> None:
    with socket.socket() as unserved:
        unserved.bind(("127.0.0.1", 0))
        nobody = f"127.0.0.1:{unserved.getsockname()[1]}"
        client = kit.driver.connect(nobody, kit.broker(_serve_a_fetch).address, nobody)
        require_equal(client.fetch(), [RECORD.as_received()], "the records")
        with refused("an address where nobody listens", "UNAVAILABLE"):
            kit.driver.connect(nobody, timeout=100)


def check_plain(kit: Kit) -> None:
    def log_in(command: Command) -> None:
        _, user, password = _first_message(command).decode().split("\0")
        require_equal((user, password), (USER, PASSWORD), "the login")
        _admit(command)

    _fetch_as(kit, "PLAIN", log_in)


def check_oauthbearer(kit: Kit) -> None:
    def log_in(command: Command) -> None:
        header, *pairs = _first_message(command).split(b"\1")
        is_valid = header.startswith(b"n,") and b"auth=Bearer a.b-c_d" in pairs and pairs[-2:] == [b"", b""]
        require(is_valid, f"the message is not that of RFC 7628: {header!r}, {pairs}")
        _admit(command)

    _fetch_as(kit, "OAUTHBEARER", log_in)


def check_scram(kit: Kit) -> None:
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
        _fetch_as(kit, mechanism, _scram)


def check_a_server_that_fails_scram_is_left(kit: Kit) -> None:
    for flaw in ("another nonce", "a wrong signature", "no signature"):
        with refused(f"a server with {flaw}", "AUTHENTICATIONFAILED"):
            _fetch_as(kit, "SCRAM-SHA-256", partial(_scram, flaw=flaw))


def check_a_refused_login_is_not_repeated(kit: Kit) -> None:
    def script(broker: ScriptedBroker) -> None:
        command = broker.expect("AUTHENTICATE PLAIN")
        command.complete("NO [AUTHENTICATIONFAILED] the password is wrong")
        command.peer.cut()

    broker = kit.broker(script, mechanisms=["PLAIN"])
    with refused("a wrong password", "AUTHENTICATIONFAILED"):
        kit.driver.connect(broker.address, sasl=_login("PLAIN"))
    require_equal(broker.heard.count("AUTHENTICATE"), 1, "the number of logins")


def check_a_waiting_reader_logs_in_again(kit: Kit) -> None:
    first, second = stored(numbered(2))

    def script(broker: ScriptedBroker) -> None:
        peers, idle = [], None
        for command in broker.commands("AUTHENTICATE", "IDLE"):
            is_repeated = command.peer in peers
            if command.name == "IDLE":
                idle = command
                idle.data("READY 0")
                idle.push([first])
                continue
            peers.append(command.peer)
            _scram(command, lifetime=0 if idle and is_repeated else 500)
            if idle and is_repeated and command.peer is idle.peer:
                idle.push([second])

    broker = kit.broker(script, mechanisms=["SCRAM-SHA-256"], compression="OK")
    reader = kit.driver.connect(broker.address, sasl=_login("SCRAM-SHA-256"), compress=True).subscribe()
    require_equal(reader.take(2), [first.as_received(), second.as_received()], "the records")


def _login(mechanism: str) -> dict[str, str]:
    secrets = {"token": "a.b-c_d"} if mechanism == "OAUTHBEARER" else {"user": USER, "password": PASSWORD}
    return {"mechanism": mechanism, **secrets}


def _fetch_as(kit: Kit, mechanism: str, log_in: Callable[[Command], None]) -> None:
    broker = kit.broker(partial(_serve_a_fetch, log_in=log_in), mechanisms=["X-OTHER", mechanism])
    client = kit.driver.connect(broker.address, sasl=_login(mechanism))
    require_equal(client.fetch(), [RECORD.as_received()], "the records")


def _serve_a_fetch(broker: ScriptedBroker, log_in: Callable[[Command], None] | None = None) -> None:
    for command in broker.commands("AUTHENTICATE", "FETCH"):
        if log_in and command.name == "AUTHENTICATE":
            require_equal(command.words[0].upper(), broker.mechanisms[-1], "the mechanism")
            log_in(command)
        else:
            command.data(RECORD.as_line())
            command.complete("OK [NEXT 1 END 1]")


def _first_message(command: Command) -> bytes:
    return b64decode(command.words[1] if command.words[1:] else command.challenge(b""))


def _admit(command: Command, lifetime: int = 0) -> None:
    command.peer.is_logged_in = True
    command.complete(f"OK [LIFETIME {lifetime}] logged in")


def _scram(command: Command, flaw: str = "", lifetime: int = 0) -> None:
    """Play the server of RFC 5802."""
    digest = "sha" + command.words[0][-3:]
    bare = _first_message(command).split(b",", 2)[2]
    name, nonce = bare.split(b",")[:2]
    require_equal(name, b"n=a=2Cb=3Dc", "the escaped name")
    nonce = b"r=other" if flaw == "another nonce" else nonce + b"server"
    challenge = b"%b,s=%b,i=4096" % (nonce, b64encode(SALT))
    answer = command.challenge(b64encode(challenge))
    if answer == b"*" or flaw == "another nonce":
        require(answer == b"*" and flaw == "another nonce", f"SCRAM's challenge {challenge!r} got {answer!r}")
        command.complete("NO [AUTHENTICATIONFAILED] the client gave up")
        command.peer.cut()
        return
    final, _, proof = b64decode(answer).rpartition(b",p=")
    require_equal(final, b"c=biws," + nonce, "the client's final message")
    salted, message = (
        hashlib.pbkdf2_hmac(digest, PASSWORD.encode(), SALT, 4096),
        b",".join((bare, challenge, final)),
    )
    key = hmac.digest(salted, b"Client Key", digest)
    mask = hmac.digest(hashlib.new(digest, key).digest(), message, digest)
    require_equal(b64decode(proof), bytes(a ^ b for a, b in zip(key, mask, strict=True)), "SCRAM's proof")
    signature = hmac.digest(hmac.digest(salted, b"Server Key", digest), message + flaw.encode(), digest)
    if flaw != "no signature":
        command.data(b"SASL " + b64encode(b"v=" + b64encode(signature)))
    _admit(command, lifetime)
