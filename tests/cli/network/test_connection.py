"""A command that is pointed at the port of something else says so, and which port that was."""

import socket
import threading
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.cli.network import connection as wire
from rafka.cli.network import security
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.api.sasl_handshake_response import SaslHandshakeResponse
from tests.cli.process import PATIENCE_S


@contextmanager
def port_that_says(answer):
    """Serve one answer to whatever comes first; None: nothing at all."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve():
            with suppress(OSError):
                connection, _ = listener.accept()
                with connection:
                    connection.recv(1 << 16)
                    connection.sendall(answer or b"")
                    while answer is None and connection.recv(1 << 16):
                        pass

        thread = threading.Thread(target=serve)
        thread.start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        thread.join()


@pytest.mark.parametrize("host", ["a..b", "a" * 64 + ".b"])
def test_what_no_host_can_be_called_is_no_broker(host):
    said = CliRunner().invoke(rafka, ["topic", "list", "--bootstrap", f"{host}:9092"])
    assert (said.exit_code, said.stderr) == (
        1,
        f"Error: cannot connect to {host}:9092: is a broker running there?\n",
    )


@pytest.mark.parametrize(
    "answer, words",
    [
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", ": an answer of HTTP came, not of Kafka's protocol"),
        (b"\x15\x03\x03\x00\x02\x02\x46", ": the listener requires TLS: set security.protocol to SSL"),
        (b"", " closed the connection: is a broker running there? If so, is that the port of a broker"),
        (None, " does not answer: is that the port of a broker, without TLS?"),
    ],
)
def test_the_port_of_something_else_is_told_from_a_brokers(answer, words, monkeypatch):
    if answer is None:
        monkeypatch.setattr(wire, "HANDSHAKE_S", 0.3)
    with port_that_says(answer) as address:
        said = CliRunner().invoke(rafka, ["topic", "list", "--bootstrap", address])
    assert said.exit_code == 1
    assert f"Error: {address}{words}" in said.stderr


def test_a_listener_that_wants_a_login_says_which(scripted, monkeypatch):
    """As Kafka does: it answers the greeting, and closes the connection at any request but this one."""
    monkeypatch.setattr(security, "TIMEOUT_S", PATIENCE_S)
    scripted.answers["SaslHandshakeRequest"] = SaslHandshakeResponse(error_code=33, mechanisms=["PLAIN"])
    said = CliRunner().invoke(rafka, ["topic", "list", "--bootstrap", scripted.bootstrap])
    assert (said.exit_code, said.stderr) == (
        1,
        (
            f"Error: {scripted.bootstrap}: the listener requires a login: set security.protocol to SASL_PLAINTEXT, "
            "and sasl.mechanism to PLAIN (in a file for --command-config)\n"
        ),
    )


def test_a_server_that_closes_without_a_word_is_asked_whether_it_wants_tls(monkeypatch):
    monkeypatch.setattr(security, "TIMEOUT_S", PATIENCE_S)
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve():
            for answer in (b"", b"\x16\x03\x03"):  # to Kafka's greeting, and to a handshake
                connection, _ = listener.accept()
                with connection:
                    connection.recv(1 << 16)
                    connection.sendall(answer)

        thread = threading.Thread(target=serve)
        thread.start()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        said = CliRunner().invoke(rafka, ["topic", "list", "--bootstrap", address])
        thread.join()
    assert f"Error: {address}: the listener requires TLS" in said.stderr


def test_an_unknown_host_is_called_that(monkeypatch):
    def unknown(*_):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    said = CliRunner().invoke(rafka, ["topic", "list", "--bootstrap", "broker.invalid"])
    assert (
        said.stderr == "Error: cannot connect to broker.invalid:9092: there is no host named broker.invalid\n"
    )


def test_a_command_waits_out_a_throttle_time_and_says_so(scripted, monkeypatch, capsys):
    pauses = []
    clock = SimpleNamespace(sleep=pauses.append, monotonic=lambda: 0, monotonic_ns=lambda: 0)
    monkeypatch.setattr("rafka.client.drivers.direct.time", clock)
    scripted.answers["MetadataRequest"] = MetadataResponse(throttle_time_ms=60_000)
    with wire.BrokerConnection(scripted.bootstrap) as connection:
        for _ in range(2):
            connection.call(MetadataRequest(), MetadataResponse)
    assert pauses == [60]
    assert "waiting 60 s: this client is over its quota" in capsys.readouterr().err
