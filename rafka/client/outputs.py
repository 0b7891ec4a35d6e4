"""The outputs of a client machine, and the pending results of its operations.

A driver performs the outputs that `drain` returns. It answers Dial with `connected` or `lost`. Transmit and HangUp have
no answer, and no event of a link follows its HangUp. Settled reports that an awaited result is done. A `lost` link
needs no HangUp. FetchToken, which OAUTHBEARER and GSSAPI cause, is answered with `token_fetched` or `failed`.
"""

from typing import Generic, Self, TypeVar
from weakref import ref

from rafka.client.errors import ClientError, Closed
from rafka.core.shape import field, mutable, value
from rafka.core.types import Buffer
from rafka.speedups import hot

__all__ = ["Dial", "FetchToken", "HangUp", "Output", "Pending", "Settled", "Transmit", "WriteResult"]

T = TypeVar("T")
LASTING_FAILURES = 7
"""The consecutive failures that deserve a warning. With the default backoff they take about 2.5 s."""


class Pending(Generic[T]):
    """The result of an operation that may not have finished yet, like a future."""

    __slots__ = ("_value", "error", "is_done", "waiter")

    def __init__(self) -> None:
        self.is_done = False
        self.error: ClientError | None = None
        self.waiter: object | None = None
        """The driver's object for waking the callers that wait. None while no caller waits."""
        self._value: T | None = None

    def result(self) -> T:
        """Return the result of a finished operation, or raise its ClientError."""
        assert self.is_done, "not there yet"
        if self.error is not None:
            raise self.error
        return self._value  # type: ignore[return-value]  # set when done; T may be None itself


@mutable
class WriteFailure:
    """The error of a failed write."""

    error: ClientError
    is_reported: bool = False
    """Whether the application has read the error."""


class WriteResult(Pending[T]):
    """The result of a write that the application need not wait for. It notes whether its error has been read."""

    __slots__ = ("__weakref__", "failure", "is_claimed")

    def __init__(self) -> None:
        super().__init__()
        self.is_claimed = False

    @property
    def error(self) -> ClientError | None:
        """Why the write has failed; None if it has not."""
        if self.failure is None:
            return None
        self.failure.is_reported = True
        return self.failure.error

    @error.setter
    def error(self, error: ClientError | None) -> None:
        self.failure = None if error is None else WriteFailure(error)

    def claim(self) -> Self:
        """Note that a caller waits for the result, and deals with an error."""
        self.is_claimed = True
        return self


class UnreportedFailures:
    """Tracks the failed writes whose errors the application has not read, so that they do not pass silently.

    The application may still read the error of a result that it holds. Of the results that it has dropped, only the
    first error and a count are kept, so memory stays bounded.
    """

    is_enabled = True
    """False for a transactional producer, whose transactions report the failures of their records."""

    def __init__(self) -> None:
        self._held: list[tuple[ref[object], WriteFailure]] = []
        """The unread failures, each with a weak reference that shows whether the application still holds the result."""
        self._sweep_at = 0
        """The length of `_held` above which `add` sweeps it. It grows with what a sweep leaves, to keep `add` cheap."""
        self._first: ClientError | None = None
        """The first error that was dropped unread. `_count` counts all of them."""
        self._count = 0

    def add(self, result: WriteResult[T]) -> None:
        """Note a write that has just failed."""
        if result.failure is not None and not result.is_claimed:
            self._held.append((ref(result), result.failure))
            if len(self._held) > self._sweep_at:
                self._sweep(is_final=False)

    def check(self, *, is_final: bool = False) -> None:
        """Raise, once, the first error that the application can no longer read.

        With `is_final`, the unread errors of results that the application still holds count too.
        """
        error, count = self.take(is_final=is_final)
        if error is not None:
            error.add_note(f"{count} enqueued write(s) failed, and nobody asked for the result.")
            raise error

    def take(self, *, is_final: bool) -> tuple[ClientError | None, int]:
        """Like `check`, but return the first error and the number of failed writes."""
        self._sweep(is_final=is_final)
        failures = self._first, self._count
        self._first = None
        self._count = 0
        return failures

    def _sweep(self, *, is_final: bool) -> None:
        held, self._held = self._held, []
        for result_ref, failure in held:
            if result_ref() is not None and not is_final and not failure.is_reported:
                self._held.append((result_ref, failure))
            elif not failure.is_reported:
                self._first, self._count = self._first or failure.error, self._count + 1
        self._sweep_at = 2 * len(self._held) + 64


@value
class Dial:
    """Open a connection to a broker. `link` is the number by which the machine refers to the connection."""

    link: int
    host: str
    port: int


@hot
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
    """Get a bearer token or a Kerberos ticket for a login on this link."""

    link: int


@hot
@value
class Settled:
    """Wake the callers that wait for this result."""

    pending: Pending[object]


Output = Dial | Transmit | HangUp | FetchToken | Settled


@hot
@mutable
class ClientOutbox:
    """The outputs since the last `drain`, shared by the parts of a machine."""

    outputs: list[Output] = field(factory=list)
    unreported: UnreportedFailures = field(factory=UnreportedFailures)
    warnings: dict[str, str] = field(factory=dict)
    """The latest reason for each kind of warning, until the driver logs it."""

    def note_retry(self, reason: object, failures: int = LASTING_FAILURES) -> None:
        """Note why something is retried. That becomes a warning after enough consecutive `failures`."""
        if failures >= LASTING_FAILURES:
            self.warnings["still retrying"] = str(reason)

    @hot
    def settle(self, pending: Pending[T], result: T) -> None:
        """Complete an operation with a result, unless it is already done."""
        if not pending.is_done:
            pending._value = result  # noqa: SLF001 – the one place that sets it
            self._wake(pending)

    def fail(self, pending: Pending[T], error: ClientError) -> None:
        """Complete an operation with an error, unless it is already done."""
        if not pending.is_done:
            pending.error = error
            if isinstance(pending, WriteResult) and self.unreported.is_enabled:
                self.unreported.add(pending)
                if not pending.is_claimed and not isinstance(error, Closed):
                    self.warnings["an enqueued write has failed"] = str(error)
            self._wake(pending)

    @hot
    def _wake(self, pending: Pending[T]) -> None:
        pending.is_done = True
        if pending.waiter is not None:
            self.outputs.append(Settled(pending))  # type: ignore[arg-type]  # the driver does not read the value
