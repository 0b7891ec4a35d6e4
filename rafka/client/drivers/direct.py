"""A client session on one blocking socket, without a state machine or a thread.

The command line and the test helpers open all their connections here.
"""

import socket
import time
from typing import TYPE_CHECKING

from rafka.client.errors import AuthenticationFailed
from rafka.client.security.refusals import refusal_of
from rafka.core.errors import RemoteProtocolError
from rafka.core.message import Message
from rafka.core.types import MonoNs
from rafka.net.kafka.client_session import ClientSession, throttle_ms

if TYPE_CHECKING:
    from rafka.client.security.settings import ClientSecurity

RECEIVE_BYTES = 64 << 10


class DirectConnection:
    """One connection. Methods raise OSError, ProtocolError, or EOFError if the broker closes the connection.

    With `security` they also raise ConfigError, AuthenticationFailed, and Unanswered if a retry may succeed.
    """

    def __init__(
        self,
        address: tuple[str, int],
        client_id: str,
        timeout_s: float,
        security: "ClientSecurity | None" = None,
    ) -> None:
        self.session = ClientSession(client_id)
        self._host = address[0]
        self._security = security
        self._tls = self._token_for = None
        if security is not None:
            from rafka.client.drivers.security import providers_of

            providers = providers_of(security)
            self._tls, self._token_for = providers.tls, providers.token
        self._throttled_until_s = 0.0
        self.socket = socket.create_connection(address, timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    @property
    def throttled_s(self) -> float:
        """The time that the next request will wait because the client has exceeded a quota."""
        return max(self._throttled_until_s - time.monotonic(), 0)

    def handshake(self) -> None:
        """Make the session ready for requests."""
        try:
            if self._tls is not None:
                name = self._host.removesuffix(".")
                self.socket = self._tls.context().wrap_socket(self.socket, server_hostname=name)
            self.socket.sendall(self.session.greet())
            self._finish_setup()
        except (OSError, EOFError) as error:
            if self._tls is None or isinstance(error, TimeoutError):
                raise
            from rafka.client.drivers.tls import failure_of

            raise failure_of(error if isinstance(error, OSError) else OSError()) from error
        self._log_in()

    def exchange(self, *requests: Message, version_max: int | None = None) -> list[Message]:
        """Send requests together, and wait for all their responses."""
        if pause_s := self.throttled_s:
            time.sleep(pause_s)
        if self.session.is_expiring(MonoNs(time.monotonic_ns())):
            self._log_in()
        self.socket.sendall(
            b"".join(self.session.send(request, version_max=version_max) for request in requests)
        )
        responses: list[Message] = []
        while len(responses) < len(requests):
            responses += self._receive()
        self._throttled_until_s = time.monotonic() + max(map(throttle_ms, responses), default=0) / 1000
        return responses

    def close(self) -> None:
        self.socket.close()

    def _log_in(self) -> None:
        if self._security is not None and self._security.mechanism:
            from rafka.client.drivers.system import ClientEntropy, now

            token = "" if self._token_for is None else self._token_for(self._host)
            self.session.authenticate(self._security.login(token, ClientEntropy(), now().mono))
            self._finish_setup()

    def _finish_setup(self) -> None:
        try:
            while not self.session.is_ready:
                if request := self.session.login_request():
                    self.socket.sendall(request)
                self._receive()
        except RemoteProtocolError as error:
            if why := refusal_of(error, self._security):
                raise AuthenticationFailed(why) from error
            raise

    def _receive(self) -> list[Message]:
        data = self.socket.recv(RECEIVE_BYTES)
        if not data:
            raise EOFError("the broker closed the connection")
        return self.session.receive(memoryview(data))
