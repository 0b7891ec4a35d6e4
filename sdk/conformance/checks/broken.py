"""Servers that break the protocol: the SDK's waits and memory stay bounded."""

import socket
from contextlib import closing
from functools import partial
from typing import Final

from sdk.conformance.kit import Kit, refused
from sdk.conformance.listener import Listener
from sdk.conformance.records import Record, numbered, stored
from sdk.conformance.scripted import ScriptedBroker

SHORT_MS: Final = 150
RECORD: Final = stored(numbered(1))[0]
FAILURES: Final = ("PROTOCOL", "UNAVAILABLE", "CANNOT")
"""An SDK that tries again finds that the script has ended."""


def check_nonsense_is_an_error(kit: Kit) -> None:
    def script(response: bytes, broker: ScriptedBroker) -> None:
        command = broker.expect("FETCH orders/0")
        command.peer.send(response.replace(b"$", command.tag.encode()))

    ending = b"\r\n$ OK [NEXT 1 END 1]\r\n"
    for subject, response in {
        "BAD": b"$ BAD the command is not understood\r\n",
        "binary noise": b"\0\xff\x16\x03(]" + ending,
        "an open quotation": b'* $ RECORD 0 1 hash NIL "open ()' + ending,
        "a record without its fields": b"* $ RECORD 0" + ending,
        "an offset that is no number": b"* $ " + RECORD.as_line().replace(b" 0 ", b" zero ", 1) + ending,
        "a negative literal": b"* $ RECORD {-1}" + ending,
        "a completion without its code": b"$ OK\r\n",
    }.items():
        with refused(subject, *FAILURES):
            kit.client(partial(script, response)).fetch()


def check_a_response_over_a_limit_ends_the_connection(kit: Kit) -> None:
    def script(beginning: bytes, broker: ScriptedBroker) -> None:
        command = broker.expect("FETCH orders/0")
        command.peer.send(command.line(beginning).removesuffix(b"\r\n"))
        broker.wait(lambda: command.peer.has_left, "the end of the connection")

    for subject, beginning in {
        "a line without an end": b"FUTURE " + b"x" * (5 << 20),
        "a literal of 1 GiB": b"FUTURE {1073741824}\r\n",
        "a literal of 2^64 + 1 bytes": b"FUTURE {18446744073709551617}\r\nx\r\n",
        "lists without a bottom": b"FUTURE " + b"(" * 100_000 + b")" * 100_000 + b"\r\n",
    }.items():
        broker = kit.broker(partial(script, beginning))
        # The timeout is beyond the broker's patience, so only the limit can end the connection in time.
        with refused(subject, *FAILURES):
            kit.driver.connect(broker.address, timeout=45_000).fetch()
        broker.finish()


def check_a_server_of_another_kind_is_an_error(kit: Kit) -> None:
    def serve(greeting: bytes, connection: socket.socket) -> None:
        connection.sendall(greeting)
        while connection.recv(4096):
            pass

    for greeting in (
        b"",
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
        b"* OK [CAPABILITY IMAP4rev2] mail is ready\r\n",
    ):
        with (
            closing(Listener(partial(serve, greeting))) as server,
            refused(f"the greeting {greeting!r}", *FAILURES),
        ):
            kit.driver.connect(server.address, timeout=SHORT_MS)


def check_a_call_ends_with_its_timeout(kit: Kit) -> None:
    def stall(broker: ScriptedBroker) -> None:
        for command in broker.commands("FETCH"):
            command.peer.send(command.line(b"FUTURE {100}\r\nthe rest never comes"))

    def refer_to_itself(broker: ScriptedBroker) -> None:
        for command in broker.commands("FETCH", "APPEND"):
            command.complete(broker.referral)

    with refused("a literal that never ends", "UNAVAILABLE"):
        kit.driver.connect(kit.broker(stall).address, timeout=SHORT_MS).fetch()
    with refused("referrals in a circle", "UNAVAILABLE"):
        kit.driver.connect(kit.broker(refer_to_itself).address, timeout=SHORT_MS).append_one([Record(b"x")])
