"""A client that closes its sending side, as a pipe into `nc` does, gets the answers to what it has sent."""

import socket

import pytest

import rafka.testing
from tests.net.native.world import NativeWorld, responses


def piped(text):
    world = NativeWorld()
    client = world.dial()
    client.ok("CREATE t")
    client.inbox += [text, b""]
    return [
        line.decode() if isinstance(line, bytes) else line for line in responses(client.write(wait_ms=100))
    ]


@pytest.mark.parametrize("command", ['APPEND t/0 "x"', "LIST", "FETCH t/0 0:*", "CREATE u", "NOOP"])
def test_each_command_is_completed_before_the_connection_ends(command):
    lines = piped("".join(f"a{number} {command}\r\n" for number in range(3)).encode())
    assert [line.split()[0] for line in lines if line[0] == "a"] == ["a0", "a1", "a2"]
    assert lines[-1] == "* BYE logged out"


def test_a_line_that_was_cut_off_is_not_run():
    assert piped(b'a1 APPEND t/0 "x"') == ["* BYE the last command has no line end, and was not run"]


def test_an_idle_without_credit_says_so_and_ends_with_the_input():
    ready, *rest = piped(b"a1 IDLE t/0 0\r\n")
    assert ready.startswith('* a1 READY 0 "records come only with credit')
    assert rest == ["a1 OK", "* BYE logged out"]


def test_the_driver_keeps_a_half_closed_socket_open():
    with rafka.testing.broker(native=True, topics={"t": 1}, settings={"flush": "fsync"}) as b:
        host, port = b.native.rsplit(":", 1)
        with socket.create_connection((host, int(port)), 60) as line, line.makefile("rb") as answers:
            line.sendall(b'a1 APPEND t/0 "x"\n' * 500 + b"a2 FETCH t/0 499:*\n")
            line.shutdown(socket.SHUT_WR)
            said = answers.read()
    assert said.count(b"a1 OK") == 500
    assert b"* a2 RECORD 499" in said
    assert said.endswith(b"* BYE logged out\r\n")
