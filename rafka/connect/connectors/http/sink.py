"""The sink `http`: one request for each record, with an idempotency key that is the same in every attempt.

A batch is divided into "lanes" by key, or by partition for records without a key. The lanes are sent in parallel,
and the requests of one lane in order.
"""

import re
import threading
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, timedelta
from email.utils import parsedate_to_datetime
from fnmatch import fnmatchcase
from typing import Literal, NamedTuple
from zlib import crc32

import attrs
import httpx2

from rafka.connect import (
    ConnectionBroken,
    ConnectorContext,
    ConnectRecord,
    FatalError,
    RejectedRecord,
    RetriableError,
    Secret,
    SettingError,
    SinkBatch,
    SinkConnector,
    UnexplainedError,
    to_bytes,
)
from rafka.connect.connectors.endpoints import TlsFiles, check_url, header_text, identified, network_failure
from rafka.connect.connectors.http.signatures import signing_key, standard_signature
from rafka.connect.connectors.tombstones import Tombstones, refuse_tombstone
from rafka.connect.settings import check_range
from rafka.core.backoff import Backoff
from rafka.core.config.security.secret import HIDDEN

ATTEMPTS = 5
"""After this many failed attempts for one record, all lanes pause and the connector's status shows the wait."""
BACKOFF_S = Backoff(0.1, 30.0)
RETRY_AFTER_S_MAX = 3600.0
BATCH_S, BATCH_RECORDS_MAX = 5.0, 1000
"""A batch is sized to take about BATCH_S seconds at the server's last rate, up to this many records."""
ANSWER_BYTES_MAX = 64 << 10
KEY_BYTES_MAX = 1024
HEADER_BYTES_MAX = 8 << 10
ENCODING_HEADERS = ("content-encoding", "amqp.content_encoding")
RESERVED = re.compile(
    r"host|content-length|transfer-encoding|connection|keep-alive|te|trailer|upgrade|expect|cookie|authorization"
    r"|proxy-.*|idempotency-key|rafka-.*|webhook-.*"
)
"""The headers that no record may set."""
BROKEN_CONNECTION_ERRORS = (httpx2.ReadError, httpx2.WriteError, httpx2.RemoteProtocolError)
"""The errors that mean that an established connection broke, rather than that none could be made in time."""
TEMPORARY_STATUSES = (404, 408, 421, 425, 429)
"""The statuses below 500 that waiting may cure. A proxy answers 404 while its service is replaced."""
MISCONFIGURED = (401, 403, 405, 407, 410, 501, 505)
"""The statuses that point to a wrong URL, method or login. They stop the pipeline, unless Retry-After is set."""
HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
SECRET_PART = re.compile(r"[^\s/?&=#]{8,}")
"""Matches a piece of a secret, such as a segment of a URL's path, that is long enough to be worth hiding."""


def _revealed(setting: str | Secret) -> str:
    return setting if isinstance(setting, str) else setting.reveal()


@attrs.frozen(kw_only=True)
class HttpSinkSettings(TlsFiles):
    """The settings of the sink `http`."""

    url: str | Secret
    """Where records are sent."""
    method: Literal["POST", "PUT", "PATCH"] = "POST"
    content_type: str = "application/json"
    headers: dict[str, str | Secret] = attrs.field(factory=dict)
    """More headers. Their values may be secrets."""
    token: Secret | None = None
    """Sent as a bearer token."""
    secret: Secret | None = None
    """Signs requests as Standard Webhooks does."""
    concurrency: int = 4
    """Requests at a time. The records of a key, or without keys those of a partition, stay in order."""
    timeout: timedelta = timedelta(seconds=30)
    """How long the server may be silent."""
    record_headers: tuple[str, ...] = ()
    """The headers of a record that its request gets, such as ["traceparent", "x-*"]."""
    conflict_wait: timedelta = timedelta(minutes=2)
    """For this long after a start or an unanswered request, 409 means that the first attempt still runs."""
    tombstones: Tombstones = "reject"
    """What happens to a tombstone, which has no body to send."""

    def __attrs_post_init__(self) -> None:
        check_url("url", _revealed(self.url))
        check_range("concurrency", self.concurrency, 1, 64)
        check_range("timeout", self.timeout.total_seconds(), 0.001, 240)
        if self.secret is not None:
            signing_key("standard", self.secret)
        for name, text in self.fixed_headers().items():
            if not HEADER_NAME.fullmatch(name) or header_text(text) != text:
                raise SettingError("headers", f"the name and the value of {name!r} must be printable ASCII")
        for name, value in self.headers.items():
            if name.lower() == "authorization" and isinstance(value, str):
                raise SettingError(
                    ("headers", name), 'a secret does not belong in the file: write { env = "NAME" }'
                )

    def fixed_headers(self) -> dict[str, str]:
        headers = {
            "content-type": self.content_type,
            "user-agent": "rafka-connect",
            "accept-encoding": "identity",
        }
        if self.token is not None:
            headers["authorization"] = f"Bearer {self.token.reveal()}"
        return headers | {name.lower(): _revealed(value) for name, value in self.headers.items()}

    def without_secrets(self, text: str) -> str:
        """Remove the secrets from a text. Parts of them, such as a URL's path, go too, since servers echo those."""
        secrets = [
            setting
            for setting in (self.url, self.token, *self.headers.values())
            if isinstance(setting, Secret)
        ]
        parts = [part for secret in secrets for part in SECRET_PART.findall(secret.reveal())]
        for part in sorted(parts, key=len, reverse=True):
            text = text.replace(part, HIDDEN)
        return text


class _Outgoing(NamedTuple):
    """A request that is ready to send, with the record that it was made from."""

    record: ConnectRecord
    headers: dict[str, str]
    body: bytes


def retry_after_s(text: str, now_s: float) -> float | None:
    """Read a Retry-After header, which has seconds or a date (RFC 9110); None if it has neither."""
    if text.isascii() and text.isdecimal():
        return min(float(text), RETRY_AFTER_S_MAX)
    with suppress(ValueError, OverflowError):
        when = parsedate_to_datetime(text)
        return min(max(0, when.replace(tzinfo=when.tzinfo or UTC).timestamp() - now_s), RETRY_AFTER_S_MAX)
    return None


def _unreachable(error: Exception) -> str:
    return f"the server cannot be reached: {str(error) or type(error).__name__}"


class HttpSink(SinkConnector):
    """Sends each record as an HTTP request, at least once."""

    settings: HttpSinkSettings
    format = "bytes"

    def __init__(self, settings: HttpSinkSettings, context: ConnectorContext) -> None:
        super().__init__(settings, context)
        self._client: httpx2.Client | None = None
        self._has_failed = threading.Event()
        self._rejecting = threading.Lock()
        self._quiet_until = 0.0
        """The time before which no request is sent, since the server has asked for a pause."""
        self._unanswered_at = time.monotonic()
        """The last time that a request may have been left running on the server.

        It starts as the current time, because the previous worker may have left one.
        """

    def check(self) -> None:
        self.settings.tls_context()
        self.open()
        if problem := self._probe_server():
            raise FatalError(problem)

    def _probe_server(self) -> str:
        """Probe the server with a request that has no path and no credentials.

        Returns why the server is unreachable, or "" if it gives any answer.
        """
        assert self._client is not None
        root = httpx2.URL(_revealed(self.settings.url)).join("/")
        request = httpx2.Request("OPTIONS", root, extensions={"timeout": self._client.timeout.as_dict()})
        try:
            self._client.send(request, stream=True).close()
        except httpx2.TransportError as error:
            return _unreachable(error)
        return ""

    def open(self) -> None:
        settings = self.settings
        self._client = httpx2.Client(
            headers=settings.fixed_headers(),
            verify=settings.tls_context_for(_revealed(settings.url)),
            timeout=settings.timeout.total_seconds(),
            limits=httpx2.Limits(max_keepalive_connections=settings.concurrency),
            trust_env=False,
        )
        self.batch_records = 1

    def write(self, batch: SinkBatch) -> None:
        began = time.monotonic()
        lanes = self._lanes(batch)
        pause_s = BACKOFF_S.first
        while lanes := [lane for lane in lanes if lane]:
            self._has_failed.clear()
            with ThreadPoolExecutor(len(lanes)) as pool:
                results = [pool.submit(self._send_all, lane, batch) for lane in lanes]
            errors = [failure for future in results if (failure := future.exception())]
            for error in errors:
                # If the whole server is unreachable, the record did not break the connection, so only wait.
                if isinstance(error, ConnectionBroken) and self._probe_server():
                    continue
                if isinstance(error, UnexplainedError) or not isinstance(error, RetriableError):
                    raise error
            if errors:
                self._pause(str(errors[0]), pause_s)
                pause_s = BACKOFF_S.after(pause_s)
        # Batches stay short in time, so a slow server neither stalls the group nor gets many repeats.
        rate = sum(map(len, batch.offsets.values())) / max(time.monotonic() - began, 0.001)
        self.batch_records = max(1, min(int(rate * BATCH_S), 2 * self.batch_records, BATCH_RECORDS_MAX))

    def _lanes(self, batch: SinkBatch) -> list[deque[_Outgoing]]:
        lanes: list[deque[_Outgoing]] = [deque() for _ in range(self.settings.concurrency)]
        for record_id, record in identified(self.context.pipeline, batch):
            assert record.origin is not None
            if record.value is None:
                refuse_tombstone(batch, record, self.settings.tombstones)
                continue
            try:
                key, body = to_bytes(record.key), to_bytes(record.value) or b""
                headers = self._forwarded_headers(record) if record.headers else {}
            except RejectedRecord as error:
                batch.reject(record, str(error))
                continue
            headers |= {
                "idempotency-key": record_id,
                "rafka-topic": header_text(record.topic),
                "rafka-partition": str(record.origin.partition),
                "rafka-offset": str(record.origin.offset),
            }
            if key is not None and len(key) <= KEY_BYTES_MAX:
                headers["rafka-key"] = header_text(key)
            lane = record.origin.partition if key is None else crc32(key)
            lanes[lane % len(lanes)].append(_Outgoing(record, headers, body))
        return lanes

    def _forwarded_headers(self, record: ConnectRecord) -> dict[str, str]:
        """Return the record's headers that are passed on. The body cannot be read without its encoding."""
        headers = {}
        fixed = self.settings.fixed_headers()
        for record_header, content in record.headers:
            name = "content-encoding" if record_header.lower() in ENCODING_HEADERS else record_header.lower()
            is_wanted = any(fnmatchcase(name, pattern.lower()) for pattern in self.settings.record_headers)
            # Publishers of AMQP also put character sets there.
            is_compression = name == "content-encoding" and content in (b"gzip", b"deflate", b"br", b"zstd")
            is_allowed = HEADER_NAME.fullmatch(name) and not RESERVED.fullmatch(name) and name not in fixed
            if (is_wanted or is_compression) and is_allowed:
                headers[name] = header_text(content)
        # Each header also takes 4 bytes for ": " and the line end.
        if sum(len(name) + len(text) + 4 for name, text in headers.items()) > HEADER_BYTES_MAX:
            raise RejectedRecord(f"its record_headers have more than {HEADER_BYTES_MAX:,} bytes")
        return headers

    def _pause(self, reason: str, pause_s: float) -> None:
        """Wait at least as long as the server has asked, in steps short enough to stay in the consumer group."""
        while True:
            asked_s = self._quiet_until - time.monotonic()
            self.context.wait(reason, min(asked_s, BACKOFF_S.longest) if asked_s > 0 else pause_s)
            if asked_s <= BACKOFF_S.longest:
                return

    def _send_all(self, lane: deque[_Outgoing], batch: SinkBatch) -> None:
        """Take records off a lane as they are delivered or rejected."""
        try:
            while lane and not self._has_failed.is_set():
                if reason := self._deliver(lane[0]):
                    with self._rejecting:
                        batch.reject(lane[0].record, reason)
                lane.popleft()
        except BaseException:
            self._has_failed.set()
            raise

    def _deliver(self, outgoing: _Outgoing) -> str | None:
        """Send one record, with retries. Return None once it is accepted, or the reason why it never will be.

        Raises RetriableError if all lanes should pause, and FatalError if the settings are wrong.
        """
        failure = RetriableError("the server has asked for a pause")
        for attempt in range(ATTEMPTS):
            if time.monotonic() < self._quiet_until:
                break
            if attempt and self.context.stopping.wait(BACKOFF_S.pause(attempt - 1)):
                break
            try:
                response, text = self._send(outgoing)
            except httpx2.TransportError as error:
                self._unanswered_at = time.monotonic()
                failure = network_failure(
                    _unreachable(error), is_timeout=not isinstance(error, BROKEN_CONNECTION_ERRORS)
                )
                continue
            if response.is_success:
                return None
            status = response.status_code
            problem = f"the server answers {status} {text}".rstrip()
            pause_s = retry_after_s(response.headers.get("retry-after", ""), time.time())
            if status < 400 or (status in MISCONFIGURED and pause_s is None):
                raise FatalError(f"{problem}: check url, method and credentials; redirects are not followed")
            if status in (502, 503, 504):  # a proxy may have given up on a request that goes on
                self._unanswered_at = time.monotonic()
            may_still_run = (
                time.monotonic() - self._unanswered_at < self.settings.conflict_wait.total_seconds()
            )
            is_temporary = status >= 500 or status in TEMPORARY_STATUSES or (status == 409 and may_still_run)
            if pause_s is not None:
                self._quiet_until = max(self._quiet_until, time.monotonic() + pause_s)
            elif not is_temporary:
                return problem
            failure = RetriableError(problem)
        raise failure

    def _send(self, outgoing: _Outgoing) -> tuple[httpx2.Response, str]:
        """Return a response with the beginning of its text."""
        assert self._client is not None
        settings = self.settings
        headers = dict(outgoing.headers)
        if settings.secret is not None:
            record_id = headers["idempotency-key"]
            seconds = str(int(time.time()))
            key = signing_key("standard", settings.secret)
            signature = standard_signature(key, record_id.encode(), seconds.encode(), outgoing.body).decode()
            headers |= {"webhook-id": record_id, "webhook-timestamp": seconds, "webhook-signature": signature}
        content = b""
        deadline = time.monotonic() + settings.timeout.total_seconds()
        url = _revealed(settings.url)
        with (
            self._client.stream(settings.method, url, content=outgoing.body, headers=headers) as response,
            suppress(httpx2.TransportError),  # the status has decided, even if the text breaks off
        ):
            for chunk in response.iter_raw():
                content += chunk
                if len(content) > ANSWER_BYTES_MAX or time.monotonic() > deadline:
                    break
        text = "" if response.is_success else settings.without_secrets(content.decode(errors="replace"))
        text = " ".join(text[:2000].split())
        return response, "".join(filter(str.isprintable, text))

    def close(self) -> None:
        if self._client is not None:
            self._client.close()
