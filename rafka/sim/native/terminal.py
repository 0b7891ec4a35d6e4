"""The machine of a simulated client that types lines, as a person does with `nc`."""

from collections.abc import Callable, Generator
from typing import Final

from rafka.client.errors import ClientError
from rafka.client.outputs import ClientOutbox, Dial, HangUp, Output, Pending, Transmit
from rafka.client.settings import ClientSettings
from rafka.core.types import Now
from rafka.sim.clients.library_driver import TimedWait, UserStep

_ANSWER_MS: Final = 500


class LineTerminal:
    """A client machine (`DrivenMachine`) that sends and receives raw lines on one connection at a time."""

    def __init__(self, settings: ClientSettings) -> None:
        self.settings = settings
        self.is_closed = False
        self.unsent_bytes: Callable[[], int] = lambda: 0
        self.lines: list[str] = []
        """The complete lines that have been received on the current connection."""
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
        self._out.outputs.append(Transmit(self._link, "".join(f"{line}\r\n" for line in lines).encode()))

    def hear(self, *beginnings: str) -> Generator[UserStep, None, str]:
        """Return the first line with one of some beginnings; "" if the connection ends, or is silent."""
        while (
            not (match := next((line for line in self.lines if line.startswith(beginnings)), ""))
            and self._is_open
        ):
            self._news = Pending()
            yield TimedWait(self._news, _ANSWER_MS)
            if not self._news.is_done:
                break
        return match

    def received(self, link: int, data: memoryview, now: Now) -> None:
        del now
        if link == self._link:
            *lines, self._rest = (self._rest + data).split(b"\r\n")
            self.lines += [line.decode(errors="replace") for line in lines]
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
