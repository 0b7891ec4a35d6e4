"""A simulated client that sends commands of Rafka's native text protocol without a valid session, as no SDK would.

It uses the listener that needs a login, and checks that nothing is served. That is the invariant NP8.

As in IMAP, each command begins with a tag that its response repeats. The login has the tag "in", and the command
under test has "x". A method that returns `User` is a generator which acts as the simulated user.
"""

from base64 import b64encode
from typing import Final

from rafka.sim.authentication.settings import USER
from rafka.sim.clients.library import settings_of
from rafka.sim.clients.library_driver import LibraryClient, User
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.native.listener import GUARDED_PORT, LIFETIME_MS
from rafka.sim.native.terminal import LineTerminal
from rafka.sim.oracles.ledger import Violation
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World

_COMMANDS: Final = ('APPEND {}/0 "forged"', "FETCH {}/0 0:*", "IDLE {}/0 0 CREDIT 1", "LIST {}")


class NativeStranger:
    """A client that sends a command without a login, right after a wrong login, or after its session has ended.

    A fault can break a connection at any time, so getting no answer is never a violation.
    """

    def __init__(self, name: str, world: World, shared: SharedState, chance: RandomStream) -> None:
        self._world = world
        self._shared = shared
        self._chance = chance
        self._terminal = LineTerminal(settings_of(name, shared))
        self.client = LibraryClient(name, self._terminal, self._run, world, chance)
        # Faults strike a client under its `entity`, which must stay the same when the client is restarted.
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
        # USER is the valid pair of a name and a password.
        self._terminal.say(_login(USER[1]))
        answer = yield from self._terminal.hear("in ")
        if answer and not answer.startswith(f"in OK [LIFETIME {LIFETIME_MS}]"):
            raise Violation("NP8", f"a valid password gets: {answer}")
        if answer:
            yield Wait(LIFETIME_MS + 1)
            yield from self._try("after its session")

    def _try(self, when: str, *before: str) -> User:
        """Send the lines `before` and a command with the tag "x", and check that the command is refused."""
        command = self._chance.one_of(*_COMMANDS).format(next(iter(self._shared.topics)))
        self._terminal.say(*before, f"x {command}")
        answer = yield from self._terminal.hear("x ", "* x ")
        self._shared.ledger.count("NP8")
        if answer and not answer.startswith("x NO [LOGIN]"):
            raise Violation("NP8", f"{command} is served {when}: {answer[:80]}")


def _login(password: str) -> str:
    message = f"\0{USER[0]}\0{password}"
    return f"in AUTHENTICATE PLAIN {b64encode(message.encode()).decode()}"
