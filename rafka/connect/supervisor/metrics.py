"""The connectors' statuses as a page for Prometheus."""

import os
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import ClassVar

from rafka.client.reports.pipelines import ENDED, ConnectorStatus
from rafka.net.http import CHALLENGE, LOGIN_VARIABLE, proves
from rafka.observe.catalogue import COUNTER, GAUGE, Metric
from rafka.observe.page import PROMETHEUS, Page

LABELS = ("pipeline", "role")
STATES = ("starting", "running", "waiting", "restarting", *ENDED)
STATE = Metric("rafka_connect_state", GAUGE, "1 for the state that a connector is in.", (*LABELS, "state"))
FIGURES: Sequence[tuple[str, str, str, Callable[[ConnectorStatus], float | None]]] = (
    ("records_read_total", COUNTER, "Records read.", lambda one: one.read),
    ("records_written_total", COUNTER, "Records written, after the transforms.", lambda one: one.written),
    ("records_rejected_total", COUNTER, "Records that became dead letters.", lambda one: one.rejected),
    ("retries_total", COUNTER, "Waits for a system that was away.", lambda one: one.retries),
    ("restarts_total", COUNTER, "Processes that ended unexpectedly.", lambda one: one.restarts),
    ("lag_records", GAUGE, "Records that wait for the connector.", lambda one: one.lag.get("records")),
    ("lag_bytes", GAUGE, "Bytes that wait for the connector.", lambda one: one.lag.get("bytes")),
    (
        "last_record_timestamp_seconds",
        GAUGE,
        "When the connector last read a record.",
        lambda one: one.last_record_ms / 1000 or None,
    ),
    ("memory_bytes", GAUGE, "Resident memory of the connector's process.", lambda one: one.memory_bytes),
)


def metrics_text(statuses: Sequence[ConnectorStatus]) -> bytes:
    """Return the page."""
    page = Page(openmetrics=False)
    page.begin(STATE)
    for one in statuses:
        for state in STATES:
            page.sample(int(state == one.state), one.pipeline, one.role, state)
    for name, kind, text, figure in FIGURES:
        page.begin(Metric(f"rafka_connect_{name}", kind, text, LABELS))
        for one in statuses:
            if (number := figure(one)) is not None:
                page.sample(number, one.pipeline, one.role)
    return page.text()


@contextmanager
def serving_metrics(address: tuple[str, int], statuses: Sequence[ConnectorStatus]) -> Iterator[int]:
    """Serve /metrics during the block, which gets the port. LOGIN_VARIABLE gives it a login. Raises OSError."""
    login = os.environ.get(LOGIN_VARIABLE)

    class Handler(BaseHTTPRequestHandler):
        timeout: ClassVar[float | None] = 10

        def do_GET(self) -> None:
            if self.path.partition("?")[0] != "/metrics":
                self.send_error(HTTPStatus.NOT_FOUND)
                return
            is_admitted = login is None or proves(self.headers.get("Authorization", ""), login)
            body = metrics_text(statuses) if is_admitted else b""
            self.send_response(HTTPStatus.OK if is_admitted else HTTPStatus.UNAUTHORIZED)
            if not is_admitted:
                self.send_header("WWW-Authenticate", CHALLENGE)
            self.send_header("Content-Type", PROMETHEUS)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_arguments: object) -> None:
            """Keep scrapes out of the log."""

    class Server(ThreadingHTTPServer):
        address_family: int = socket.AF_INET6 if ":" in address[0] else socket.AF_INET

    with Server(address, Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.1], daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
