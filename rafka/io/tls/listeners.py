"""The TLS contexts of a node's listeners, for accepting and for dialling, and their reloading.

A thread compares the content of the stores, so a slow volume or a slow key derivation does not block the event loop.
New content is used once two checks in a row have seen it, and only if all of it is valid: the key matches the
certificate, the certificate is in date, and a listener between nodes would accept its own certificate. Otherwise the
old contexts stay. Open connections keep the context of their handshake.

Sources: Kafka's `SslFactory`; KIP-226; KIP-684 (client certificates on SASL_SSL).
"""

import contextlib
import ssl
import threading
import time
from collections.abc import Iterator
from typing import Final, NamedTuple

from rafka.core.config.security.listeners import BROKER_PEER, CONTROLLER_PEER, override_name
from rafka.core.config.security.principal_rules import mapped_name, parse_rules
from rafka.core.config.security.tls import HANDSHAKE_TIMEOUT, HANDSHAKES_MAX, RELOAD_INTERVAL, TLS_ROWS
from rafka.core.config.settings import Settings
from rafka.core.effects import Note
from rafka.core.errors import ConfigError, RafkaError
from rafka.core.tenant.names import RESERVED_USER, prefix_of
from rafka.io.log_output import LogOutput
from rafka.io.tls.server_name import keep_server_names
from rafka.observe.tally import TlsCounters
from rafka.tls.contexts import client_context, server_context
from rafka.tls.failures import explain
from rafka.tls.names import subject_of
from rafka.tls.stores import CHAIN_SOURCES, KEY_SOURCES, TRUST_SOURCES, Stores, read_stores
from rafka.tls.validity import Validity, validity_of

DAY_S: Final = 86_400
WARNING_DAYS: Final = 30
_CLIENT_AUTH: Final = "ssl.client.auth"


class ListenerContexts(NamedTuple):
    """The result of one reading of the stores. validity: None without a certificate."""

    stores: Stores
    server: ssl.SSLContext | None
    client: ssl.SSLContext | None
    validity: Validity | None


class TlsListener:
    """A listener that this node accepts on, dials, or both. Its constructor raises ConfigError."""

    def __init__(self, settings: Settings, name: str, *, accepts: bool, dials: bool) -> None:
        self.name = name
        self.counters = TlsCounters()
        self._accepts, self._dials = accepts, dials
        self._has_sasl = settings.security_protocol(name) == "SASL_SSL"
        self._properties = _properties_of(settings, name)
        self._rules = parse_rules(self._properties["ssl.principal.mapping.rules"])
        self._seen: Stores | None = None
        self._error = ""
        self._warn_at = 0.0
        try:
            self._use(self._contexts_of(read_stores(self._properties)))
        except ConfigError as error:
            own = override_name(error.key, name)
            key = own if own in settings.given else error.key
            raise ConfigError(key, error.value, error.why, error.hint) from None

    def principal_of(self, certificate: bytes | None) -> str:
        """Return the principal of a verified certificate; "" if there is none or SASL decides. Raises RafkaError."""
        if certificate is None or self._has_sasl:
            return ""
        subject = subject_of(certificate)
        name = mapped_name(self._rules, subject)
        if name is None:
            raise RafkaError(f"no rule of ssl.principal.mapping.rules matches {subject}")
        if prefix_of(name):
            raise RafkaError(RESERVED_USER)
        return f"User:{name}"

    def reload(self, now: float) -> Iterator[Note]:
        """Check the stores once, and yield the lines to log. now: seconds since the epoch."""
        try:
            stores, before = read_stores(self._properties), self._seen
            self._seen = stores
            if stores != self.contexts.stores:
                if stores != before:  # its writer may not have finished
                    return
                self._use(self._contexts_of(stores, valid_at=now))
                yield Note("info", "certificates reloaded", {"listener": self.name})
            self._error = ""
        except ConfigError as error:
            if str(error) != self._error:
                self._error = str(error)
                self.counters.failed_reloads += 1
                yield Note("error", "certificates not reloaded", {"listener": self.name, "why": self._error})

    def check_expiry(self, now: float) -> Iterator[Note]:
        """Yield a line once a day from `WARNING_DAYS` before the certificate expires."""
        validity = self.contexts.validity
        if validity is not None and now >= max(self._warn_at, validity.end - WARNING_DAYS * DAY_S):
            fields = {
                "listener": self.name,
                "subject": validity.subject,
                "days": int((validity.end - now) / DAY_S),
            }
            if now < validity.end:
                self._warn_at = min(now + DAY_S, validity.end)
                yield Note("warning", "certificate expires soon", fields)
            else:
                self._warn_at = now + DAY_S
                yield Note("error", "certificate has expired", fields)

    def _use(self, contexts: ListenerContexts) -> None:
        self.contexts = contexts
        self.counters.expires_at = None if contexts.validity is None else contexts.validity.end
        self._warn_at = 0.0

    def _contexts_of(self, stores: Stores, valid_at: float | None = None) -> ListenerContexts:
        server = server_context(self._properties, stores) if self._accepts else None
        client = client_context(self._properties, stores) if self._dials else None
        validity = validity_of(stores, self._properties)
        if server is not None:
            keep_server_names(server)
        if validity is not None and stores.chain is not None:
            if valid_at is not None and not validity.start <= valid_at < validity.end:
                raise stores.chain.error("has expired" if valid_at >= validity.end else "is not valid yet")
            if server is not None and client is not None and (why := _failure_between(client, server)):
                raise stores.chain.error(
                    f"nodes with these settings cannot connect to each other on {self.name}: {why}"
                )
        return ListenerContexts(stores, server, client, validity)


class TlsListeners:
    """All listeners of a node that have TLS. by_peer: those that it dials, by `Dial.listener`."""

    def __init__(self, settings: Settings) -> None:
        self.timeout_ms = settings.number(HANDSHAKE_TIMEOUT)
        self.handshakes_max = settings.number(HANDSHAKES_MAX)
        self._interval_s = settings.number(RELOAD_INTERVAL) / 1000
        accepted, dialled = settings.tls_listeners()
        self.by_name = {
            name: TlsListener(settings, name, accepts=name in accepted, dials=name in dialled)
            for name in dict.fromkeys(accepted + dialled)
        }
        peers = {kind: settings.peer_listener(kind) for kind in (BROKER_PEER, CONTROLLER_PEER)}
        self.by_peer = {kind: self.by_name[name] for kind, name in peers.items() if name in dialled}
        self._stopped = threading.Event()

    def watch(self, log_output: LogOutput) -> None:
        """Start the thread that reloads stores and warns of expiry. log_output: is called on that thread."""
        threading.Thread(target=self._watch, args=(log_output,), name="rafka-tls-reload", daemon=True).start()

    def close(self) -> None:
        """Stop the thread."""
        self._stopped.set()

    def _watch(self, log_output: LogOutput) -> None:
        while not self._stopped.is_set():
            for listener in self.by_name.values():
                for note in (*listener.reload(time.time()), *listener.check_expiry(time.time())):
                    log_output(note)
            self._stopped.wait(self._interval_s)


def _properties_of(settings: Settings, listener: str) -> dict[str, str]:
    """Return a listener's ssl.* settings. A store of its own replaces the general one, in whichever form."""
    found = {
        row.name: text for row in TLS_ROWS if (text := settings.of_listener(listener, row.name)) is not None
    }
    own = {name for name in found if override_name(name, listener) in settings.given}
    for sources in (KEY_SOURCES, CHAIN_SOURCES, TRUST_SOURCES):
        if own.intersection(sources):
            found = {name: text for name, text in found.items() if name in own or name not in sources}
    if settings.security_protocol(listener) == "SASL_SSL" and _CLIENT_AUTH not in own:
        found[_CLIENT_AUTH] = "none"
    return found


def _failure_between(client: ssl.SSLContext, server: ssl.SSLContext) -> str:
    """Run a handshake in memory, without a host name; return why it fails, or ""."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    checks_host, client.check_hostname = client.check_hostname, False
    ends = client.wrap_bio(down, up), server.wrap_bio(up, down, server_side=True)
    client.check_hostname = checks_host
    try:
        for end in ends * 3:  # no version takes more round trips
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as error:
        return explain(error)
    return ""
