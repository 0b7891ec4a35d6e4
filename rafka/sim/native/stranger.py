"""A client that types lines at the guarded listener without a valid session, as no SDK would."""

from base64 import b64encode
from collections.abc import Callable, Generator
from typing import Final

from rafka.client.errors import ClientError
from rafka.client.outputs import ClientOutbox, Dial, HangUp, Output, Pending, Transmit
from rafka.client.settings import ClientSettings
from rafka.core.types import Now
from rafka.sim.authentication.settings import USER
from rafka.sim.clients.library import settings_of
from rafka.sim.clients.library_driver import LibraryClient, TimedWait, User, UserStep
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.native.listener import GUARDED_PORT, LIFETIME_MS
from rafka.sim.oracles.ledger import Violation
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World

_ANSWER_MS: Final = 500
_COMMANDS: Final = ('APPEND {}/0 "forged"', "FETCH {}/0 0:*", "IDLE {}/0 0 CREDIT 1", "LIST {}")


class LineTerminal:
    """A `DrivenMachine` with one connection at a time. lines: the whole ones that it has received."""

    def __init__(self, settings: ClientSettings) -> None:
        self.settings = settings
        self.is_closed = False
        self.unsent_bytes: Callable[[], int] = lambda: 0
        self.lines: list[str] = []
        self._out = ClientOutbox()
        self._link = 0
        self._rest = b""
        self._is_open = False
        self._news: Pending[None] = Pending()

    def dial(self, host: str, port: int) -> None:
        """Give up the connection, and begin another."""
        self.abandon()
        self._link, self._is_open, self.lines, self._rest = self._link + 1, True, [], b""
        self._out.outputs.append(Dial(self._link, host, port))

    def say(self, *lines: str) -> None:
        """Send lines in one piece."""
        self._out.outputs.append(Transmit(self._link, "".join(f"{one}\r\n" for one in lines).encode()))

    def hear(self, *beginnings: str) -> Generator[UserStep, None, str]:
        """Return the first line with one of some beginnings; "" if the connection ends, or is silent."""
        while (
            not (found := next((one for one in self.lines if one.startswith(beginnings)), ""))
            and self._is_open
        ):
            self._news = Pending()
            yield TimedWait(self._news, _ANSWER_MS)
            if not self._news.is_done:
                break
        return found

    def received(self, link: int, data: memoryview, now: Now) -> None:
        del now
        if link == self._link:
            *lines, self._rest = (self._rest + data).split(b"\r\n")
            self.lines += [one.decode(errors="replace") for one in lines]
            self._out.settle(self._news, None)

    def lost(self, link: int, now: Now, reason: str = "") -> None:
        del now, reason
        if link == self._link:
            self._is_open = False
            self._out.settle(self._news, None)

    def drain(self) -> list[Output]:
        outputs, self._out.outputs = self._out.outputs, []
        return outputs

    def abandon(self) -> None:
        self._out.outputs.append(HangUp(self._link))

    def connected(self, link: int, now: Now) -> None: ...
    def token_fetched(self, link: int, token: str, now: Now) -> None: ...
    def failed(self, link: int, error: ClientError, now: Now) -> None: ...
    def tick(self, now: Now) -> None: ...
    def deadline(self) -> None: ...


class NativeStranger:
    """Sends a command without a login, behind a wrong one, or after its session. A lost connection proves nothing."""

    def __init__(self, name: str, world: World, shared: SharedState, chance: RandomStream) -> None:
        self._world = world
        self._shared = shared
        self._chance = chance
        self._terminal = LineTerminal(settings_of(name, shared))
        self.client = LibraryClient(name, self._terminal, self._run, world, chance)
        self.client.entity = name.partition(".")[0]

    def _run(self) -> User:
        terminal, chance = self._terminal, self._chance
        while not self._shared.is_over:
            yield Wait(chance.below(200))
            terminal.dial(chance.one_of(*self._world.hosts).address, GUARDED_PORT)
            if (yield from terminal.hear("* OK")):
                yield from chance.one_of(self._without_login, self._with_wrong_password, self._too_late)()
        terminal.abandon()

    def _without_login(self) -> User:
        return self._try("without a login")

    def _with_wrong_password(self) -> User:
        return self._try("behind a wrong password", _login("wrong"))

    def _too_late(self) -> User:
        self._terminal.say(_login(USER[1]))
        answer = yield from self._terminal.hear("in ")
        if answer and not answer.startswith(f"in OK [LIFETIME {LIFETIME_MS}]"):
            raise Violation("NP8", f"a valid password gets: {answer}")
        if answer:
            yield Wait(LIFETIME_MS + 1)
            yield from self._try("after its session")

    def _try(self, when: str, *before: str) -> User:
        command = self._chance.one_of(*_COMMANDS).format(next(iter(self._shared.topics)))
        self._terminal.say(*before, f"x {command}")
        answer = yield from self._terminal.hear("x ", "* x ")
        self._shared.ledger.count("NP8")
        if answer and not answer.startswith("x NO [LOGIN]"):
            raise Violation("NP8", f"{command} is served {when}: {answer[:80]}")


def _login(password: str) -> str:
    message = f"\0{USER[0]}\0{password}"
    return f"in AUTHENTICATE PLAIN {b64encode(message.encode()).decode()}"
