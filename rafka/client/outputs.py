"""The outputs of a client machine, and the pending results of its operations.

A driver performs the outputs that `drain` returns. It answers Dial with `connected` or `lost`. Transmit and HangUp have
no answer, and no event of a link follows its HangUp. Settled reports that an awaited result is done. A `lost` link
needs no HangUp. FetchToken, which only OAUTHBEARER causes, is answered with `token_fetched` or `failed`.
"""

from typing import Generic, TypeVar

from rafka.client.errors import ClientError
from rafka.core.shape import field, mutable, value
from rafka.core.types import Buffer

__all__ = ["Dial", "FetchToken", "HangUp", "Output", "Pending", "Settled", "Transmit"]

T = TypeVar("T")


class Pending(Generic[T]):
    """A future result. waiter: the driver's object for waking callers; None while no caller waits."""

    __slots__ = ("_value", "error", "is_done", "waiter")

    def __init__(self) -> None:
        self.is_done = False
        self.error: ClientError | None = None
        self.waiter: object | None = None
        self._value: T | None = None

    def result(self) -> T:
        """Return the result of a finished operation, or raise its ClientError."""
        assert self.is_done, "not there yet"
        if self.error is not None:
            raise self.error
        return self._value  # type: ignore[return-value]  # set when done; T may be None itself


@value
class Dial:
    """Connect."""

    link: int
    host: str
    port: int


@value
class Transmit:
    """Send bytes, in order."""

    link: int
    data: Buffer


@value
class HangUp:
    """Close the connection, or stop connecting."""

    link: int


@value
class FetchToken:
    """Get a bearer token for a login on this link."""

    link: int


@value
class Settled:
    """Wake the callers that wait for this result."""

    pending: Pending[object]


Output = Dial | Transmit | HangUp | FetchToken | Settled


@mutable
class ClientOutbox:
    """The outputs since the last `drain`, shared by the parts of a machine."""

    outputs: list[Output] = field(factory=list)

    def settle(self, pending: Pending[T], result: T) -> None:
        """Complete an operation with a result, unless it is already done."""
        if not pending.is_done:
            pending._value = result  # noqa: SLF001 – the one place that sets it
            self._wake(pending)

    def fail(self, pending: Pending[T], error: ClientError) -> None:
        """Complete an operation with an error, unless it is already done."""
        if not pending.is_done:
            pending.error = error
            self._wake(pending)

    def _wake(self, pending: Pending[T]) -> None:
        pending.is_done = True
        if pending.waiter is not None:
            self.outputs.append(Settled(pending))  # type: ignore[arg-type]  # the driver does not read the value
