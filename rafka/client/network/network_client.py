"""The client's connections to a cluster, its requests in flight and its metadata, like Kafka's `NetworkClient`.

Nothing blocks, and only a request's owner is called back. Bytes and time come in through `connected`, `received`,
`lost` and `tick`. Dial, Transmit and HangUp go to the shared outbox. The rules:

- Each broker and lane has one link, opened on demand. A lane is a separate connection: a broker responds in order, so a
  heartbeat behind a fetch would wait as long as the fetch.
- A request that times out closes its link, because all later responses would be late too. Requests in flight on a
  closed link fail with Unanswered: the broker may or may not have carried them out.
- A request to an unreachable node fails, and its owner looks the node up again. A request to any node tries one broker
  after another until its deadline.
- The reconnect delay doubles with each failure up to a limit. Its jitter of ±20 % keeps the clients of a restarted
  broker from arriving together.
- A refused certificate or login fails the requests that wait for the link, and those for any node, at once.
- A link sends nothing during a response's throttle time (KIP-219), and logs in again before a request if its session
  is about to expire (KIP-368).
- Metadata is fetched when it is old, after `refresh`, and while a tracked topic is missing or lacks a leader.
"""

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from math import ceil
from typing import TYPE_CHECKING, Final

from rafka.client.errors import (
    DENIED,
    AuthenticationFailed,
    BrokerError,
    ClientError,
    HandshakeRefused,
    Unanswered,
    Unsupported,
)
from rafka.client.network.link import NEVER, BrokerLink, InFlightRequest, LinkState, ResponseHandler
from rafka.client.network.metadata_schedule import MetadataSchedule
from rafka.client.network.topology import Topology, metadata_request, tenant_refusal
from rafka.client.outputs import ClientOutbox, Dial, FetchToken, HangUp, Transmit
from rafka.client.script import GENERAL
from rafka.client.security.refusals import missing_login, refusal_of, sasl_probe
from rafka.client.settings import ClientSettings, addresses_of
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.backoff import Backoff, with_jitter
from rafka.core.errors import LocalProtocolError, ProtocolError
from rafka.core.message import Message
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now
from rafka.net.kafka.client_session import ClientSession, throttle_ms
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.machine import Entropy

PROBE_AFTER: Final = 3
"""The number of connections that end at their first request before a new client suspects SASL.

A SASL listener hangs up without a reason on a client that has not logged in, so the client must ask it ("probe").
"""


@hot
class NetworkClient:
    """Sends requests to the brokers of a cluster, and keeps the metadata of the tracked topics up to date."""

    def __init__(
        self, settings: ClientSettings, entropy: "Entropy", out: ClientOutbox, *, may_create: bool = False
    ) -> None:
        self.topology = Topology()
        """The cached metadata."""
        self.settings = settings
        self.entropy = entropy
        self._out = out
        self._may_create = may_create
        """Whether a Metadata request may create topics."""
        self._bootstrap = {-2 - n: pair for n, pair in enumerate(addresses_of(settings.bootstrap_servers))}
        """The bootstrap addresses, under negative node ids."""
        self._links: dict[int, BrokerLink] = {}
        self._by_node: dict[tuple[int, str], BrokerLink] = {}
        self._last_link = 0
        self._failures: dict[int, int] = {}
        """The number of consecutive failures to connect, by node."""
        self._dial_after: dict[int, MonoNs] = {}
        """The earliest time of the next connection attempt, by node."""
        self._anywhere: deque[InFlightRequest] = deque()
        """The requests for any broker that wait for a ready link."""
        self._to_notify: deque[InFlightRequest] = deque()
        """Completed requests whose owners are notified at the next tick."""
        self._metadata = MetadataSchedule()
        self.failure = ""
        """The last failure to reach a broker, until one answers."""
        self.refusals: deque[ClientError] = deque()
        """Failed logins and tracked topics without authorization, for the machine to take."""
        self.metadata_error: ClientError | None = None
        """The error of the last Metadata request."""
        self.may_retry: Callable[[ClientError], bool] = lambda _error: True
        """The application's veto on a retry of a script or a batch, which then fails with the given error."""
        self._lost_with_requests = 0
        """The number of ready links that have ended with a request in flight."""
        self._is_admitted = False
        """Whether a response has shown that the listener needs no other login than the configured one."""

    @property
    def is_connected(self) -> bool:
        """Whether any link is ready."""
        return any(link.state is LinkState.READY for link in self._links.values())

    # ---- requests ------------------------------------------------------------------------------------

    @hot
    def ask(
        self,
        request: Message,
        owner: ResponseHandler,
        now: Now,
        *,
        node: int | None = None,
        lane: str = GENERAL,
        timeout_ms: float | None = None,
        wants_answer: bool = True,
        version_max: int | None = None,
    ) -> InFlightRequest:
        """Send a request to a node, or to any node. Its owner is notified once of the outcome.

        `timeout_ms` defaults to `request_timeout_ms`. Without `wants_answer`, the request is complete once it is
        sent.
        """
        limit_ms: int = (
            self.settings.request_timeout_ms if timeout_ms is None else ceil(min(timeout_ms, 1 << 62))
        )
        call = InFlightRequest(
            request, owner, node, lane, MonoNs(now.mono + limit_ms * MS), wants_answer, version_max
        )
        if node is None:
            self._anywhere.append(call)
            self._serve_anywhere(now)
            return call
        if node not in self.topology.addresses:
            self._fail(call, Unanswered(f"node {node} is unknown"))
            self.refresh()
            return call
        link = self._by_node.get((node, lane)) or self._new_link(node, lane, now)
        link.enqueue(call, now)
        self._send_waiting(link, now)
        return call

    def cancel(self, call: InFlightRequest) -> None:
        """Discard a request's outcome. A request that was sent still takes effect."""
        call.is_cancelled = True

    def withdraw(self, call: InFlightRequest) -> bool:
        """Remove a request that was not sent yet; return whether that was possible."""
        for link in self._links.values():
            if call in link.waiting:
                link.waiting.remove(call)
                return True
        return False

    def track(self, names: Iterable[str]) -> list[str]:
        """Track the metadata of these topics; return the new ones."""
        return self._metadata.track(names)

    def untrack(self, name: str) -> None:
        """Stop tracking a topic."""
        self._metadata.tracked.pop(name, None)

    def refresh(self) -> None:
        """Mark the metadata as stale, so that it is fetched soon."""
        self._metadata.is_stale = True

    def note_retry(self, reason: object, failures: int) -> None:
        """Note why a request is retried: see `ClientOutbox.note_retry`."""
        self._out.note_retry(reason, failures)

    def backoff_ns(self, failures: int) -> int:
        """Return the backoff after a number of consecutive failures, counting at least one."""
        backoff_ms = Backoff(self.settings.backoff_ms, self.settings.backoff_max_ms)
        return with_jitter(backoff_ms.pause(max(failures - 1, 0)) * MS, self.entropy.below)

    # ---- events --------------------------------------------------------------------------------------

    def connected(self, number: int, now: Now) -> None:
        """Handle an established connection."""
        link = self._links.get(number)
        if link is not None and link.state is LinkState.CONNECTING:
            link.state = LinkState.HANDSHAKE
            link.due = MonoNs(now.mono + self.settings.request_timeout_ms * MS)
            link.unsent.append(link.connection.greet())

    @hot
    def received(self, number: int, data: memoryview, now: Now) -> None:
        """Handle bytes from a link. A protocol error closes the link."""
        link = self._links.get(number)
        if link is None or link.state in (LinkState.WAITING, LinkState.CONNECTING):
            return  # the link was closed meanwhile
        try:
            answers = link.connection.receive(data)
        except ProtocolError as error:
            self._on_protocol_error(link, error, now)
            return
        if link.state is not LinkState.READY:
            if answers:
                self._continue_setup(link, answers[0], now)
            return
        for answer in answers:
            self._is_admitted = True
            call = link.in_flight.popleft()
            call.answer = answer
            if pause_ms := throttle_ms(answer):
                link.throttle(MonoNs(now.mono + pause_ms * MS), now)
            self._notify(call, now)
        self._send_waiting(link, now)

    def token_fetched(self, number: int, token: str, now: Now) -> None:
        """Begin a link's login. The token is empty if the mechanism needs none."""
        link = self._links.get(number)
        if link is not None and self.settings.security is not None:
            link.connection.authenticate(self.settings.security.login(token, self.entropy, now.mono))
            self._send_login(link, now)

    def failed(self, number: int, error: ClientError, now: Now) -> None:
        """Close a link. AuthenticationFailed ends the requests that wait for it; after other errors they go on."""
        link = self._links.get(number)
        if link is None:
            return
        if isinstance(error, AuthenticationFailed):
            error_type = type(error) if isinstance(error, HandshakeRefused) else AuthenticationFailed
            refusal = error_type(self._with_address(link, str(error)))
            refusal.__cause__ = error.__cause__
            self.refusals.append(refusal)
            for calls in (link.waiting, self._anywhere):
                while calls:
                    self._fail(calls.popleft(), refusal)
        self._end(link, str(error), now, must_hang_up=True)

    def lost(self, number: int, now: Now, reason: str = "the connection ended") -> None:
        """Handle a closed connection, or a failure to connect."""
        link = self._links.get(number)
        if link is not None:
            self._end(link, reason, now, must_hang_up=False)

    @hot
    def tick(self, now: Now) -> None:
        """Connect, expire requests, fetch metadata, and notify owners of failures."""
        for link in list(self._links.values()):
            self._tick_link(link, now)
        self._tick_anywhere(now)
        if self._metadata.is_due(now):
            self._request_metadata(now)
        while self._to_notify:
            self._notify(self._to_notify.popleft(), now)

    @hot
    def deadline(self) -> MonoNs | None:
        """Return the time of the next tick."""
        if self._to_notify:
            return MonoNs(0)
        earliest: MonoNs = self._anywhere_deadline() if self._anywhere else NEVER
        for link in self._links.values():
            if link.unsent:
                return MonoNs(0)
            earliest = min(earliest, link.next_due())
        if (due := self._metadata.deadline()) is not None:
            earliest = min(earliest, due)
        return None if earliest == NEVER else earliest

    @hot
    def flush(self) -> None:
        """Move the unsent bytes to the outbox, as one output per link."""
        for link in self._links.values():
            if link.unsent:
                data = link.unsent[0] if len(link.unsent) == 1 else b"".join(link.unsent)
                self._out.outputs.append(Transmit(link.number, data))
                link.unsent.clear()

    def close_lane(self, lane: str, now: Now) -> None:
        """Close the links of a lane, so that its next request needs a new connection."""
        for link in [link for link in self._links.values() if link.lane == lane]:
            self._end(link, "the client has hung up", now, must_hang_up=link.state is not LinkState.WAITING)

    def hang_up(self) -> None:
        """Close all links and discard their requests."""
        self.flush()
        for link in self._links.values():
            if link.state is not LinkState.WAITING:
                self._out.outputs.append(HangUp(link.number))
        self._links.clear()
        self._by_node.clear()
        self._anywhere.clear()
        self._to_notify.clear()
        self._metadata.clear()

    # ---- the setup of a link ---------------------------------------------------------------------------

    def _continue_setup(self, link: BrokerLink, answer: Message, now: Now) -> None:
        """Take a link's next step after a response: from ApiVersions, through a login or a probe, to READY."""
        security = self.settings.security
        if not link.connection.is_ready:  # the login needs another round trip
            self._send_login(link, now)
        elif link.state is LinkState.PROBING:
            if why := missing_login(answer, security):
                self.failed(link.number, AuthenticationFailed(why), now)
            else:
                self._is_admitted = True
                self._become_ready(link, now)
        elif link.is_logging_in:
            self._become_ready(link, now)
        elif security is not None and security.mechanism:
            self._log_in(link, now)
        elif not self._probe(link):
            self._become_ready(link, now)

    def _probe(self, link: BrokerLink) -> bool:
        """Ask whether the listener has SASL, if that is suspected; return whether it was asked."""
        if not self._is_admitted and self._lost_with_requests >= PROBE_AFTER:
            with suppress(LocalProtocolError):  # the broker knows no SASL
                link.unsent.append(link.connection.send(sasl_probe()))
                link.state = LinkState.PROBING
        return link.state is LinkState.PROBING

    def _log_in(self, link: BrokerLink, now: Now) -> None:
        assert self.settings.security is not None
        link.state = LinkState.HANDSHAKE
        link.is_logging_in = True
        link.due = MonoNs(now.mono + self.settings.request_timeout_ms * MS)
        if self.settings.security.needs_token:
            self._out.outputs.append(FetchToken(link.number))
        else:
            self.token_fetched(link.number, "", now)

    def _send_login(self, link: BrokerLink, now: Now) -> None:
        try:
            link.unsent.append(link.connection.login_request())
        except ProtocolError as error:
            self._on_protocol_error(link, error, now)

    def _become_ready(self, link: BrokerLink, now: Now) -> None:
        link.state = LinkState.READY
        link.is_logging_in = False
        self._failures.pop(link.node, None)
        self.failure = ""
        self._send_waiting(link, now)
        self._serve_anywhere(now)

    def _on_protocol_error(self, link: BrokerLink, error: ProtocolError, now: Now) -> None:
        why = refusal_of(error, self.settings.security)
        self.failed(link.number, AuthenticationFailed(why) if why else Unanswered(str(error)), now)

    # ---- links -----------------------------------------------------------------------------------------

    def _new_link(self, node: int, lane: str, now: Now) -> BrokerLink:
        self._last_link += 1
        due = max(self._dial_after.get(node, MonoNs(0)), now.mono)
        link = BrokerLink(self._last_link, node, lane, MonoNs(due), ClientSession(self.settings.client_id))
        self._links[link.number] = self._by_node[node, lane] = link
        self._tick_link(link, now)
        return link

    @hot
    def _tick_link(self, link: BrokerLink, now: Now) -> None:
        if link.state is LinkState.WAITING and link.due <= now.mono:
            address = self._address_of(link.node)
            if address is None:
                self._end(link, f"node {link.node} is gone", now, must_hang_up=False)
                return
            link.state = LinkState.CONNECTING
            link.address = address
            link.due = MonoNs(now.mono + self.settings.connect_timeout_ms * MS)
            self._out.outputs.append(Dial(link.number, *address))
        elif link.state is not LinkState.READY and link.due <= now.mono:
            self._time_out(link, "the broker does not answer", now)
            return
        elif self._has_moved(link):
            self._end(link, "the broker has another address now", now, must_hang_up=True)
            return
        for call in link.in_flight:
            if call.due <= now.mono:
                self._time_out(link, "the answer did not come in time", now)
                return
        if 0 < link.throttled_until <= now.mono:
            link.throttled_until = MonoNs(0)
            self._send_waiting(link, now)
        if link.waiting:
            for call in [call for call in link.waiting if call.due <= now.mono]:
                link.waiting.remove(call)
                reason = f"node {link.node} could not be reached in time"
                self._fail(call, Unanswered(self._with_address(link, reason)))

    def _address_of(self, node: int) -> tuple[str, int] | None:
        return self.topology.addresses.get(node) or self._bootstrap.get(node)

    @hot
    def _has_moved(self, link: BrokerLink) -> bool:
        """Return whether a link's node advertises another address than the one that was dialled."""
        advertised = self.topology.addresses.get(link.node, link.address)
        return link.address is not None and link.address != advertised

    def _time_out(self, link: BrokerLink, reason: str, now: Now) -> None:
        self._out.note_retry(self._with_address(link, reason))
        self._end(link, reason, now, must_hang_up=True)

    def _end(self, link: BrokerLink, reason: str, now: Now, *, must_hang_up: bool) -> None:
        """Remove a link, and fail or reroute its requests."""
        if must_hang_up:
            self._out.outputs.append(HangUp(link.number))
        del self._links[link.number]
        del self._by_node[link.node, link.lane]
        if link.state is not LinkState.READY:
            self._failures[link.node] = self._failures.get(link.node, 0) + 1
            self.failure = self._with_address(link, reason)
            self.note_retry(self.failure, self._failures[link.node])
        elif link.in_flight:
            self._lost_with_requests += 1
        pause = self.backoff_ns(self._failures.get(link.node, 0))
        self._dial_after[link.node] = MonoNs(now.mono + pause)
        message = f"node {link.node}: {self._with_address(link, reason)}"
        for call in link.in_flight:
            self._fail(call, Unanswered(message))
        for call in link.waiting:
            if call.node is None:
                self._anywhere.append(call)
            else:
                self._fail(call, Unanswered(message))
        if self._metadata.tracked:
            self.refresh()
        self._serve_anywhere(now)

    def _with_address(self, link: BrokerLink, reason: str) -> str:
        host, port = self._address_of(link.node) or ("", 0)
        return f"{host}:{port}: {reason}" if host else reason

    @hot
    def _send_waiting(self, link: BrokerLink, now: Now) -> None:
        if link.state is not LinkState.READY or not link.waiting or link.throttled_until:
            return
        if link.connection.is_expiring(now.mono):
            if not link.in_flight:
                self._log_in(link, now)
            return
        while link.waiting:
            call = link.waiting.popleft()
            if call.is_cancelled:
                continue
            try:
                link.unsent.append(
                    link.connection.send(
                        call.request, wants_answer=call.wants_answer, version_max=call.version_max
                    )
                )
            except LocalProtocolError as error:
                self._fail(call, Unsupported(str(error)))
                continue
            if call.wants_answer:
                link.in_flight.append(call)
            else:
                self._to_notify.append(call)  # complete, with neither response nor error

    # ---- any broker --------------------------------------------------------------------------------

    def _anywhere_deadline(self) -> MonoNs:
        deadlines = [call.due for call in self._anywhere]
        if not any(link.lane == GENERAL for link in self._links.values()):
            deadlines += [self._dial_after.get(node, MonoNs(0)) for node in self._candidates()]
        return min(deadlines)

    def _candidates(self) -> list[int]:
        return [*self.topology.addresses, *self._bootstrap]

    def _serve_anywhere(self, now: Now) -> None:
        """Send the requests for any broker on the least busy ready link, or open a link."""
        if not self._anywhere:
            return
        general = [link for link in self._links.values() if link.lane == GENERAL]
        ready = [link for link in general if link.state is LinkState.READY]
        if ready:
            link = min(ready, key=lambda link: (link.throttled_until, len(link.in_flight)))
            while self._anywhere:
                link.enqueue(self._anywhere.popleft(), now)
            self._send_waiting(link, now)
        elif not general:
            dial_times = {node: self._dial_after.get(node, MonoNs(0)) for node in self._candidates()}
            earliest = min(dial_times.values())
            if earliest <= now.mono:
                nodes = [node for node, dial_time in dial_times.items() if dial_time == earliest]
                self._new_link(nodes[self.entropy.below(len(nodes))], GENERAL, now)

    @hot
    def _tick_anywhere(self, now: Now) -> None:
        if not self._anywhere:
            return
        for call in [call for call in self._anywhere if call.due <= now.mono]:
            self._anywhere.remove(call)
            self._fail(call, Unanswered("no broker could be reached in time"))
            self._rebootstrap(now)
        self._serve_anywhere(now)

    def _rebootstrap(self, now: Now) -> None:
        """Dial the bootstrap servers again, since all brokers may have moved (KIP-899)."""
        known_addresses = self.topology.addresses.values()
        for node, address in self._bootstrap.items():
            if known_addresses and address not in known_addresses and (node, GENERAL) not in self._by_node:
                self._new_link(node, GENERAL, now)

    # ---- metadata ----------------------------------------------------------------------------------

    def _request_metadata(self, now: Now) -> None:
        self._metadata.on_request()
        self.ask(metadata_request(self._metadata.tracked, may_create=self._may_create), self, now)

    def answered(self, call: InFlightRequest, now: Now) -> None:
        """Handle a Metadata response, or its loss."""
        self.metadata_error = call.error or tenant_refusal(call.answer)
        if isinstance(call.answer, MetadataResponse) and not call.answer.error_code:
            self._learn_metadata(call.answer, now)
            return
        schedule = self._metadata
        schedule.failures += 1
        self.note_retry(self.metadata_error or "the broker refuses to send metadata", schedule.failures)
        schedule.on_failure(now, self.backoff_ns(schedule.failures))

    def _learn_metadata(self, answer: MetadataResponse, now: Now) -> None:
        """Cache metadata. If a tracked topic is denied, missing or without a leader, ask again after a backoff."""
        self.topology.learn(answer)
        self._reuse_bootstrap_links()
        denied = [topic for topic in answer.topics if topic.error_code in DENIED]
        self.refusals += (BrokerError(topic.error_code, topic.name or "") for topic in denied)
        schedule = self._metadata
        known = [self.topology.topics[name] for name in schedule.tracked if name in self.topology.topics]
        problems = [topic.problem for topic in known if not topic.is_settled]
        if denied or problems or len(known) < len(schedule.tracked):
            schedule.failures += 1
            for problem in problems:
                self.note_retry(problem, schedule.failures)
            lifetime_ns = self.backoff_ns(schedule.failures)
        else:
            schedule.failures = 0
            lifetime_ns = self.settings.metadata_max_age_ms * MS
        schedule.on_metadata(now, lifetime_ns, self.backoff_ns(1))

    def _reuse_bootstrap_links(self) -> None:
        """Reuse a bootstrap link for the node that advertises the same address."""
        for link in list(self._links.values()):
            if link.node in self._bootstrap:
                address = self._bootstrap[link.node]
                for node, reported in self.topology.addresses.items():
                    if reported == address and (node, link.lane) not in self._by_node:
                        del self._by_node[link.node, link.lane]
                        self._by_node[node, link.lane] = link
                        link.node = node
                        break

    # ---- owners ------------------------------------------------------------------------------------

    def _fail(self, call: InFlightRequest, error: ClientError) -> None:
        call.error = error
        self._to_notify.append(call)

    @hot
    def _notify(self, call: InFlightRequest, now: Now) -> None:
        if not call.is_cancelled:
            call.owner.answered(call, now)
