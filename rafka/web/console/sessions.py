"""The sessions of a console's users. Each connects with its user's login, so the brokers enforce ACLs and quotas.

Sessions live in memory only. A console without login has one session, which all browsers share. Connections outlive
the credentials that opened them, so a session that is in use logs in again every few minutes.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import cached_property
from math import inf
from typing import Any, Concatenate, ParamSpec, TypeVar

import attrs

from rafka.client.aio import Producer
from rafka.client.errors import AuthenticationFailed, ClientError, Unanswered
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.script import RequestStep, Steps, call, persist
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import RafkaError
from rafka.core.message import Message
from rafka.web.clients import LOGIN_S, ClusterAccess, Login
from rafka.web.console.rate_history import RateHistory
from rafka.web.rights import CallerRights
from rafka.web.scripts import ScriptAdmin

T = TypeVar("T")
R = TypeVar("R", bound=Message)
V = TypeVar("V")
P = ParamSpec("P")
SESSIONS_MAX = 200
USER_SESSIONS_MAX = 10
SESSION_S = 8 * 3600
RETRY_S = 10.0
"""The time until a session's login is checked again, if the last check got no answer."""
TRANSACTION_MS = 300_000
PRODUCER_BUFFER_BYTES = 16 << 20


def with_another_broker(script: Steps[T]) -> Steps[T]:
    """Run a script, and repeat once each request for any broker that gets no answer. The client then takes another."""
    reply: Any = None
    while True:
        try:
            step = script.throw(reply) if isinstance(reply, ClientError) else script.send(reply)
        except StopIteration as end:
            result: T = end.value
            return result
        for _ in range(2 if isinstance(step, RequestStep) and step.node is None else 1):
            try:
                reply = yield step
            except ClientError as error:
                reply = error
            if not isinstance(reply, Unanswered):
                break


class ConsoleAdmin(ScriptAdmin):
    """An admin client that retries only as long as a person will wait.

    It runs "scripts": generators that yield Kafka requests and receive the responses.
    """

    @cached_property
    def rights(self) -> CallerRights:
        return CallerRights(self)

    async def perform(
        self, script: Callable[Concatenate[Topology, P], Steps[T]], /, *args: P.args, **named: P.kwargs
    ) -> T:
        """Run a script with the known metadata and these arguments, and retry it briefly after retriable errors."""
        limit_ms = self.machine.settings.request_timeout_ms // 8
        return await self.run(
            persist(lambda: with_another_broker(script(self.topology, *args, **named)), limit_ms=limit_ms),
            "the request",
        )

    async def call(self, request: Message, response: type[R], node: int | None = None) -> R:
        return await self.perform(lambda _: call(request, response, node=node))

    async def metadata(self, topics: list[str] | None) -> MetadataResponse:
        """Fetch the metadata of these topics (None: all), which scripts then use."""
        return await self.perform(lambda topology: fetch_metadata(topics, topology))


@attrs.frozen(repr=False)
class SessionGrant:
    """The credentials with which a session connects to the cluster."""

    access: ClusterAccess
    login: Login | None = None
    """None in the shared session of a console without login."""
    expires_at: float = inf
    """When the token expires, by `time.monotonic`."""
    renew: "Callable[[], Awaitable[SessionGrant]] | None" = None
    """Gets a grant with a new token. None if there is no refresh token."""

    @property
    def next_check_at(self) -> float:
        """When to verify the credentials next: after LOGIN_S, or halfway to the expiry of a renewable token."""
        now = time.monotonic()
        return now + min(LOGIN_S, (self.expires_at - now) / 2 if self.renew else inf)


@attrs.define(repr=False)
class KeptFile:
    """An uploaded file, which is kept from the question until its answer."""

    name: str
    data: bytes
    id: str = attrs.Factory(lambda: secrets.token_hex(8))
    kind: str = ""
    """How it was read: one of `FILE_KINDS`."""


@attrs.define(eq=False, repr=False)
class ConsoleSession:
    """One user's connections to the cluster, and what the console remembers between their requests."""

    grant: SessionGrant
    admin: ConsoleAdmin
    resources: list[AsyncExitStack]
    """The exit stacks that close the admin clients, oldest first.

    After a token is renewed, the previous client stays open, because running requests may still use it.
    """
    ends_at: float
    """When the session ends, by `time.monotonic`."""
    check_at: float
    """When the credentials are next verified, by `time.monotonic`."""
    checking: asyncio.Lock = attrs.Factory(asyncio.Lock)
    cookie: str = attrs.Factory(secrets.token_urlsafe)
    token: str = attrs.Factory(secrets.token_urlsafe)
    """The CSRF token that each form must send back."""
    notices: dict[str, str] = attrs.Factory(dict)
    """The messages that report completed changes, by the id in the redirect's link."""
    answers: dict[str, None] = attrs.Factory(dict)
    """The latest confirmations that have been used."""
    uploads: dict[str, KeptFile] = attrs.Factory(dict)
    """The files that wait for the user's confirmation, by id."""
    rates: dict[tuple[str, str], RateHistory] = attrs.Factory(dict)
    """The measured write rates, by topic ("" for all) and time span."""

    @property
    def user(self) -> str | None:
        return None if self.grant.login is None else self.grant.login.user

    def producer(self, transactional_id: str | None = None) -> Producer:
        """Return a new producer. The topic's limit decides on the size of a record."""
        timeout_ms = self.admin.machine.settings.request_timeout_ms
        return Producer(
            self.grant.access.bootstrap,
            security=self.grant.access.security,
            client_id="rafka-console",
            transactional_id=transactional_id,
            transaction_timeout_ms=TRANSACTION_MS,
            operation_timeout_ms=3 * timeout_ms,
            allow_auto_create_topics=False,
            request_timeout_ms=timeout_ms,
            topic_timeout_ms=timeout_ms,
            delivery_timeout_ms=3 * timeout_ms,
            buffer_memory=PRODUCER_BUFFER_BYTES,
            max_request_size=PRODUCER_BUFFER_BYTES,
        )


class SessionStore:
    """The open sessions, by cookie."""

    def __init__(self, timeout_ms: int) -> None:
        self._timeout_ms = timeout_ms
        self._sessions: dict[str, ConsoleSession] = {}

    async def open(self, grant: SessionGrant) -> ConsoleSession:
        """Start a session. Raises ClientError unless a broker accepts the user, and RafkaError at the limit."""
        async with AsyncExitStack() as resources:
            admin = await self.connect(grant, resources)
            if grant.login is not None:
                await self._make_room(grant.login.user)
            ends_at = time.monotonic() + SESSION_S
            session = ConsoleSession(grant, admin, [resources.pop_all()], ends_at, grant.next_check_at)
        self._sessions[session.cookie] = session
        return session

    async def find(self, cookie: str) -> ConsoleSession | None:
        """Return a session whose credentials still hold."""
        await self._expire()
        if (session := self._sessions.get(cookie)) is not None:
            async with session.checking:
                if session.check_at <= time.monotonic() and cookie in self._sessions:
                    await self._check(session)
            if session.grant.expires_at <= time.monotonic():
                if session.grant.renew is None:
                    await self.close(session)
                return None  # a provider that has not answered may renew the token at the next request
        return self._sessions.get(cookie)

    async def close(self, session: ConsoleSession) -> None:
        self._sessions.pop(session.cookie, None)
        while session.resources:
            await session.resources.pop().aclose()

    async def close_all(self) -> None:
        for session in list(self._sessions.values()):
            await self.close(session)

    async def connect(self, grant: SessionGrant, resources: AsyncExitStack) -> ConsoleAdmin:
        """Return a client that `resources` closes. Raises ClientError if the brokers refuse a user's login."""
        admin = ConsoleAdmin(
            grant.access.bootstrap,
            security=grant.access.security,
            client_id="rafka-console",
            request_timeout_ms=self._timeout_ms,
            operation_timeout_ms=2 * self._timeout_ms,
        )
        await resources.enter_async_context(admin)
        if grant.login is not None:
            await admin.metadata([])
        return admin

    async def _check(self, session: ConsoleSession) -> None:
        """Log in again, with a new token if there is one. A refusal ends the session, and an outage does not."""
        try:
            if session.grant.renew is not None:
                guard = session.grant.access.security.guard
                session.grant = await session.grant.renew()
                session.grant.access.security.guard = guard  # a new token does not undo a revocation
            async with AsyncExitStack() as resources:
                admin = await self.connect(session.grant, resources)
                if session.grant.renew is not None and session.resources:
                    session.admin = admin
                    session.resources.append(resources.pop_all())
            while len(session.resources) > 2:
                await session.resources.pop(0).aclose()
            session.check_at = session.grant.next_check_at
        except AuthenticationFailed:
            await self.close(session)
        except RafkaError:
            session.check_at = min(time.monotonic() + RETRY_S, session.grant.expires_at)

    async def _expire(self) -> None:
        for session in [
            candidate for candidate in self._sessions.values() if candidate.ends_at <= time.monotonic()
        ]:
            await self.close(session)

    async def _make_room(self, user: str) -> None:
        """End the user's oldest sessions. One user never ends those of another."""
        await self._expire()
        user_sessions = [candidate for candidate in self._sessions.values() if candidate.user == user]
        # Keep the newest sessions, and leave room for one more.
        for session in user_sessions[: 1 - USER_SESSIONS_MAX]:
            await self.close(session)
        if len(self._sessions) >= SESSIONS_MAX:
            raise RafkaError(
                f"The console has reached its limit of {SESSIONS_MAX} sessions. Try again later."
            )


def remember(cache: dict[T, V], key: T, item: V, size_max: int) -> None:
    """Add an item to a dictionary, and drop the oldest beyond a size."""
    cache[key] = item
    if len(cache) > size_max:
        del cache[next(iter(cache))]
