"""The native protocol's commands that concern the connection itself: login, compression, client name and logout.

The session calls a command's `start` with its arguments. `data` sends a line of the answer, and `complete` ends
the command (see `command.py`). A command *stands* if it goes on running in the background, as a subscription does.
"""

from base64 import b64decode, b64encode

from rafka.core.machine import bind
from rafka.core.security.sasl.login import LoginDeferred, LoginFailure
from rafka.net.login import POLL_MS
from rafka.net.native.arguments import Arguments
from rafka.net.native.commands.command import NativeCommand
from rafka.net.native.login_gate import LoginGate
from rafka.net.native.refusals import Refused
from rafka.net.native.syntax import BadCommand


class CapabilityCommand(NativeCommand):
    """Lists the protocol's version, the compression and the listener's SASL mechanisms."""

    usage = "CAPABILITY"

    def start(self, arguments: Arguments) -> None:
        arguments.end()
        self.data(b"CAPABILITY " + self.context.capabilities.encode())
        self.complete()


class NoopCommand(NativeCommand):
    """Does nothing. A client sends it to show that it is alive."""

    usage = "NOOP"

    def start(self, arguments: Arguments) -> None:
        arguments.end()
        self.complete()


class IdCommand(NativeCommand):
    """Sets the connection's client id."""

    usage = "ID name"

    def start(self, arguments: Arguments) -> None:
        name = arguments.name("the client's name")
        arguments.end()
        self.connection.client_id = name
        self.complete()


class LogoutCommand(NativeCommand):
    usage = "LOGOUT"

    def start(self, arguments: Arguments) -> None:
        arguments.end()
        self.connection.log_out("logged out")
        self.complete()


class CompressCommand(NativeCommand):
    """Turns each direction of the connection into a deflate stream, after this command's own OK."""

    usage = "COMPRESS DEFLATE"

    def start(self, arguments: Arguments) -> None:
        if not arguments.has("DEFLATE"):
            raise BadCommand("the only compression is DEFLATE")
        arguments.end()
        if self.context.transport.is_compressed or self.connection.standing:
            raise Refused("CANNOT", "compression begins once, while no command stands")
        self.complete()
        self.context.transport.compress(self.connection.output)


class AuthenticateCommand(NativeCommand):
    """A SASL login. Any failure ends the connection, after connection.failed.authentication.delay.ms.

    As in IMAP, a challenge is a line that begins with "+", and the client's next line answers it. The argument "="
    stands for an empty first message, and the answer "*" gives up. The `gate` has the connection's state of login.

        start        chooses the mechanism
        _answered    takes a message of the client
        _evaluate    passes it to the mechanism, repeatedly if that has to wait; then sends a challenge, or completes
        _refuse      only after a failure and its delay: ends the connection
    """

    usage = "AUTHENTICATE mechanism [base64]"

    @property
    def _gate(self) -> LoginGate:
        assert self.context.gate is not None  # `start` refuses the command otherwise
        return self.context.gate

    def start(self, arguments: Arguments) -> None:
        name = arguments.atom("a mechanism").upper()
        first = arguments.atom("base64") if arguments else None
        arguments.end()
        gate, now = self.context.gate, self.connection.now
        if gate is None:
            raise Refused("CANNOT", "this listener needs no login")
        if name not in gate.login.offered:
            raise Refused("CANNOT", f"the mechanism must be {' or '.join(gate.login.offered)}")
        if now.mono < gate.renews_from_ns:
            raise Refused("LIMIT", "a login is renewed at most once a second")
        gate.login.begin(name)
        gate.exchange_begun()
        if first is None:
            self._challenge(b"")
        else:
            self._answered(b"" if first == "=" else first.encode())

    def _challenge(self, message: bytes) -> None:
        self.connection.output.append(b"+ %b\r\n" % b64encode(message))
        self.connection.on_line = self, self._answered

    def _answered(self, line: bytes) -> None:
        try:
            message = b64decode(line.strip(), validate=True)
        except ValueError:
            self._fail(
                LoginFailure("the client has given up" if line == b"*" else "a message that is not base64")
            )
        else:
            self._evaluate(message, None)

    def _evaluate(self, message: bytes, _: None) -> None:
        try:
            answer, subject = self._gate.login.step(message, self.connection.now)
        except LoginDeferred:
            self.sleep(POLL_MS, bind(self._evaluate, message))
        except LoginFailure as failure:
            self._fail(failure)
        else:
            if subject is None:
                self._challenge(answer)
                return
            lifetime_ms = self._gate.open(subject)
            if answer:
                self.data(b"SASL " + b64encode(answer))
            self.complete(f"OK [LIFETIME {lifetime_ms}] logged in")

    def _fail(self, failure: LoginFailure) -> None:
        self._gate.login.report("failed", failure.reason, self.connection.now)
        text = (
            failure.message or "the credentials are wrong, or the messages are not the mechanism's in base64"
        )
        self.sleep(self._gate.login.listener.failure_delay_ms, bind(self._refuse, text))

    def _refuse(self, text: str, _: None) -> None:
        self.complete(f"NO [AUTHENTICATIONFAILED] {text}")
        self.connection.end("the login has failed")
