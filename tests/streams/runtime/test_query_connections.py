"""The query server has a limit on its threads, which idle clients cannot use against others."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection

import pytest

from rafka.streams.runtime import connection_limit
from rafka.streams.runtime.http_queries import QueryServer
from rafka.streams.runtime.queries import FORWARD_PATH, FORWARD_TYPE
from tests.cli.process import PATIENCE_S, until

MOST = 3
WITHOUT_BODY = f"POST {FORWARD_PATH} HTTP/1.1\r\nContent-Type: {FORWARD_TYPE}\r\nContent-Length: 9\r\n\r\n"


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(connection_limit, "CONNECTIONS_MAX", MOST)
    with closing(QueryServer(("127.0.0.1", 0), None, None)) as listening:
        yield listening


def status(connection):
    connection.request("GET", "/status")
    with connection.getresponse() as response:
        return response.status, response.read()


def is_ended(idler):
    with suppress(ConnectionResetError):  # the server may hang up with bytes unread
        return idler.recv(1) == b""
    return True


def test_clients_beyond_the_limit_wait_and_are_all_answered(server, monkeypatch):
    monkeypatch.setattr(connection_limit, "IDLE_S", 10 * PATIENCE_S)
    working, crowds, gate = set(), [], threading.Event()

    def answer():
        working.add(threading.current_thread())
        crowds.append(len(working))
        gate.wait(PATIENCE_S)
        working.remove(threading.current_thread())

    server.serve(None, answer)
    with ExitStack() as stack, ThreadPoolExecutor(4 * MOST) as pool:
        clients = [HTTPConnection(*server.endpoint, timeout=PATIENCE_S) for _ in range(4 * MOST)]
        for client in clients:
            stack.enter_context(closing(client)).connect()
        answers = pool.map(status, clients)
        until(lambda: len(crowds) >= MOST, "the server is full")
        gate.set()
        assert list(answers) == [(200, b"null")] * len(clients)
    assert max(crowds) == MOST


@pytest.mark.parametrize("sent", ["", WITHOUT_BODY], ids=["nothing", "no body"])
def test_a_client_that_sends_no_whole_request_makes_room_and_closing_ends_the_rest(server, monkeypatch, sent):
    server.serve(None, lambda: None)
    with ExitStack() as stack:
        idlers = [
            stack.enter_context(socket.create_connection(server.endpoint, PATIENCE_S)) for _ in range(MOST)
        ]
        for one in idlers:
            one.sendall(sent.encode())
        until(lambda: server.limit.is_reached, "all are accepted")
        client = stack.enter_context(closing(HTTPConnection(*server.endpoint, timeout=PATIENCE_S)))
        monkeypatch.setattr(connection_limit, "IDLE_S", 0)
        assert status(client) == (200, b"null")
        assert is_ended(idlers[0])
        server.close()
        assert all(map(is_ended, idlers))
