"""An instance's HTTP interface: its status, and the state of the whole application as JSON."""

import hmac
import ipaddress
import re
import socket
import socketserver
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any, ClassVar, Final
from urllib.parse import parse_qsl, unquote, urlsplit

from rafka.core.config.security.secret import HIDDEN
from rafka.core.errors import ConfigError, RafkaError
from rafka.formats.address import split_address
from rafka.serdes.plain import JSON
from rafka.streams.operators.state import END_OF_TIME
from rafka.streams.operators.topics import milliseconds
from rafka.streams.query import StateRow, keys_spelled
from rafka.streams.runtime.connection_limit import ConnectionLimit
from rafka.streams.runtime.queries import FORWARD_PATH, FORWARD_TYPE, QueryRouter
from rafka.streams.runtime.status import InstanceStatus

ROWS_DEFAULT, ROWS_MAX = 100, 10_000
BODY_BYTES_MAX: Final = 2 << 20
PATIENCE_S: Final = 5.0
"""How long a query waits for a task that is moving."""


def listen_address(given: str | int) -> tuple[str, int]:
    """Return the host and port of `HOST:PORT`, or of a port on the loopback interface. Raises ConfigError."""
    text = str(given)
    try:
        return split_address(text if ":" in text else f"127.0.0.1:{text}")
    except ValueError:
        raise ConfigError("http", text, "not an address", "PORT or HOST:PORT") from None


def _is_loopback(host: str) -> bool:
    with suppress(ValueError):
        return ipaddress.ip_address(host).is_loopback
    return host == "localhost"


class QueryServer(socketserver.ThreadingTCPServer):
    """Listens from now on, and answers after `serve`. endpoint: the address for other instances. Raises RafkaError."""

    allow_reuse_address = daemon_threads = True
    block_on_close = False
    request_queue_size = 1024
    router: QueryRouter
    status: Callable[[], InstanceStatus]

    def __init__(self, address: tuple[str, int], advertised_host: str | None, token: str | None) -> None:
        host, port = address
        if not token and not _is_loopback(host):
            raise ConfigError("http", host, "other machines could read all state", "set http_token too")
        if token and not re.fullmatch(r"[!-~]+", token):
            raise ConfigError(
                "http_token", HIDDEN, "no header can hold it", "ASCII without spaces or line ends"
            )
        self.token, self.limit = token, ConnectionLimit()
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            super().__init__(address, _QueryHandler)
        except OSError as error:
            raise RafkaError(f"cannot serve queries on {host}:{port}: {error.strerror or error}") from error
        is_any = host in ("0.0.0.0", "::")  # noqa: S104 – only compared
        self.endpoint = (
            advertised_host or (socket.gethostname() if is_any else host),
            self.socket.getsockname()[1],
        )
        self._thread = threading.Thread(
            target=self.serve_forever, args=[0.1], name="rafka-queries", daemon=True
        )

    def serve(self, router: QueryRouter, status: Callable[[], InstanceStatus]) -> None:
        """Begin to answer."""
        self.router, self.status = router, status
        self._thread.start()

    def close(self) -> None:
        """Stop listening, and end all connections."""
        self.limit.close()
        if self._thread.is_alive():
            self.shutdown()
        self.server_close()

    def process_request(self, request: Any, client_address: Any) -> None:
        if self.limit.admit(request):
            super().process_request(request, client_address)
        else:
            self.shutdown_request(request)

    def shutdown_request(self, request: Any) -> None:
        self.limit.release(request)
        super().shutdown_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, client_address)


class _Refusal(Exception):
    """An HTTP status and its reason."""


class _QueryHandler(BaseHTTPRequestHandler):
    server: QueryServer  # type: ignore[mutable-override]
    protocol_version = "HTTP/1.1"
    timeout: ClassVar[float | None] = 30
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        self._respond(self._get, "application/json")

    def do_POST(self) -> None:
        self.close_connection = True
        self._respond(self._post, FORWARD_TYPE)

    def log_message(self, *_: Any) -> None:
        """Log nothing: paths hold keys."""

    def _respond(self, answer: Callable[[], bytes], content_type: str) -> None:
        status, why, body = HTTPStatus.OK, "", b""
        try:
            self._admit()
            body = answer()
        except _Refusal as refusal:
            status, why = refusal.args
        except (ValueError, TypeError) as error:
            status, why = HTTPStatus.BAD_REQUEST, str(error)
        except RafkaError as error:
            status, why = HTTPStatus.SERVICE_UNAVAILABLE, str(error)
        if status != HTTPStatus.OK:
            body, content_type = (
                JSON.encode({"error": why.encode(errors="replace").decode()}),
                "application/json",
            )
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Content-Type", content_type)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("X-Content-Type-Options", "nosniff")
            if self.server.limit.is_reached:
                self.send_header("Connection", "close")
            self.end_headers()
            self.wfile.write(body)

    def _admit(self) -> None:
        """Check the token. Without one, check the host's name, which a web page could have pointed at loopback."""
        if self.server.token:
            shown = self.headers.get("Authorization", "").encode(errors="replace")
            if not hmac.compare_digest(shown, f"Bearer {self.server.token}".encode()):
                raise _Refusal(HTTPStatus.UNAUTHORIZED, "send the header Authorization: Bearer <the token>")
        elif not _is_loopback(urlsplit(f"//{self.headers.get('Host', 'localhost')}").hostname or ""):
            raise _Refusal(HTTPStatus.FORBIDDEN, "without a token, only loopback addresses are served")

    def _post(self) -> bytes:
        if not self.path.startswith(FORWARD_PATH) or self.headers.get("Content-Type") != FORWARD_TYPE:
            raise _Refusal(HTTPStatus.METHOD_NOT_ALLOWED, "state is read with GET")
        size = int(self.headers.get("Content-Length", 0))
        if not 0 < size <= BODY_BYTES_MAX:
            raise _Refusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"a query has 1 to {BODY_BYTES_MAX} bytes")
        body = self.rfile.read(size)  # a client that stalls here counts as idle
        if len(body) < size:
            raise _Refusal(HTTPStatus.BAD_REQUEST, "the query is cut off")
        if self.path != self.server.router.forward_path:
            raise _Refusal(HTTPStatus.MISDIRECTED_REQUEST, "this is another application")
        with self.server.limit.working_for(self.connection):
            return self.server.router.answer_forwarded(body)

    def _get(self) -> bytes:
        with self.server.limit.working_for(self.connection):
            return JSON.encode(self._resource())

    def _resource(self) -> object:
        target, router = urlsplit(self.path), self.server.router
        match [unquote(part) for part in target.path.split("/", 3)[1:]]:
            case ["status"]:
                return self.server.status()
            case ["stores"]:
                return [{"name": one.name, "holds": one.meaning} for one in router.stores.values()]
            case ["stores", name, *key] if name in router.stores:
                options = dict(parse_qsl(target.query.replace("+", "%2B")))  # a zone's sign, never a space
                rows = self._rows(name, key, options)
                return [_row_json(row) for row in rows]
        stores = ", ".join(router.stores) or "none"
        raise _Refusal(
            HTTPStatus.NOT_FOUND, f"ask for /status, /stores/STORE or /stores/STORE/KEY; stores: {stores}"
        )

    def _rows(self, name: str, key: list[str], options: dict[str, str]) -> list[StateRow]:
        router, limit = self.server.router, options.pop("limit", str(ROWS_MAX if key else ROWS_DEFAULT))
        if not limit.isdecimal() or not 0 < int(limit) <= ROWS_MAX:
            raise ValueError(f"limit is {limit!r:.40}: give a number from 1 to {ROWS_MAX}")
        times = [options.pop(bound, None) if key else None for bound in ("since", "until")]
        if options:
            raise ValueError(
                f"{next(iter(options))!r:.40} is no option: use limit, and with a key since and until"
            )
        since, until = (
            default if text is None else milliseconds(int(text) if text.isdecimal() else text)
            for text, default in zip(times, (0, END_OF_TIME), strict=True)
        )
        for one in keys_spelled(router.store(name), key[0]) if key else [None]:
            if rows := router.rows(
                name, one, since, until, int(limit), PATIENCE_S, self.server.limit.waiting
            ):
                return rows
        return []


def _row_json(row: StateRow) -> dict[str, object]:
    window = {} if row.start is None else {"start": row.start, "end": row.end}
    return {"key": row.key, "value": row.value, "time": row.time, **window}
