"""The connection to RabbitMQ that the source and the sink share, and the translation of its errors."""

import asyncio
import logging
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, TypeVar

import aio_pika
import attrs
from aio_pika.abc import AbstractConnection
from aiormq.exceptions import (
    AMQPError,
    AuthenticationError,
    ChannelAccessRefused,
    ChannelInvalidStateError,
    ChannelLockedResource,
    ChannelNotFoundEntity,
    ConnectionNotAllowed,
    ProbableAuthenticationError,
)

from rafka.connect import (
    FatalError,
    RetriableError,
    UnexplainedError,
)
from rafka.connect.connectors.endpoints import network_failure
from rafka.connect.connectors.messaging.event_loop import BackgroundLoop
from rafka.connect.connectors.messaging.messages import (
    TIMEOUT_S,
    MessagingServer,
)
from rafka.connect.connectors.messaging.rabbitmq import amqp_fields

T = TypeVar("T")
REFUSALS = (AuthenticationError, ProbableAuthenticationError, ChannelAccessRefused, ConnectionNotAllowed)
TEMPORARY_ERRORS = (ChannelNotFoundEntity, ChannelLockedResource)
TEXT_PROPERTIES = ("correlation_id", "content_type", "content_encoding", "type", "reply_to", "app_id")
"""The message properties that pass in both directions, as record headers that begin with "amqp."."""
BLOCKED_CHECK_S = 1.0
"""How long it takes to find out that the server is blocked."""

for _library in ("aio_pika", "aiormq"):  # their errors reach the worker, which logs them without secrets
    logging.getLogger(_library).addHandler(logging.NullHandler())
    logging.getLogger(_library).propagate = False
amqp_fields.install()


@attrs.frozen(kw_only=True)
class RabbitServer(MessagingServer):
    """The connection settings that the source and the sink share."""

    virtual_host: str = "/"


def _translated_error(error: Exception) -> Exception:
    """Translate an error of the AMQP libraries into one that the worker acts on."""
    text = f"RabbitMQ: {str(error) or type(error).__name__}"
    if isinstance(error, REFUSALS):
        return FatalError(text)
    if isinstance(error, TEMPORARY_ERRORS):
        return RetriableError(text)
    if isinstance(error, OSError | ChannelInvalidStateError):
        return network_failure(text, is_timeout=isinstance(error, TimeoutError))
    return UnexplainedError(text)


class RabbitLink:
    """One connection with one channel. It never reconnects: after a failure, the worker opens a new connector."""

    def __init__(self, server: RabbitServer) -> None:
        self._server = server
        self._loop = BackgroundLoop()
        self.connection: AbstractConnection | None = None

    def connect(self) -> None:
        with self._server.connecting():
            self.run(self._connect())

    async def _connect(self) -> None:
        server = self._server
        self.connection = await aio_pika.connect(
            host=server.host,
            port=server.port or (5671 if server.uses_tls else 5672),
            login=server.user or "guest",
            password=server.plain_password() or "guest",
            virtualhost=server.virtual_host,
            ssl=server.uses_tls,
            ssl_context=server.client_tls(),
            timeout=TIMEOUT_S,
        )
        await self.open_channel()

    async def open_channel(self) -> None:
        """Open the channel, also after the server has closed it to refuse something."""
        assert self.connection is not None
        self.channel = await self.connection.channel(publisher_confirms=True, on_return_raises=True)

    async def is_blocked(self) -> bool:
        """Whether the server has announced an alarm, during which it reads nothing from publishers."""
        assert self.connection is not None
        try:
            transport = self.connection.transport
            if transport is not None:
                await asyncio.wait_for(transport.ready(), BLOCKED_CHECK_S)
        except TimeoutError:
            return True
        return False

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Return a coroutine's result. Raises FatalError and RetriableError."""
        try:
            return self._loop.run(work)
        except (AMQPError, ChannelInvalidStateError, OSError) as error:
            raise _translated_error(error) from error

    def close(self) -> None:
        with suppress(AMQPError, OSError):
            self._loop.close(None if self.connection is None else self.connection.close())
