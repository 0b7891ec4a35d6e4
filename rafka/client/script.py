"""Scripts: finite procedures of several requests, written as generators, each with one owner and a deadline.

    def steps() -> Steps[int]:
        answer = yield from call(SomeRequest(...), SomeResponse, node=3)   # raises ClientError
        yield Sleep(50)
        return answer.something

A script yields a RequestStep, a list of them (sent together), Sleep or Until, and receives the responses in order.
A single request without a response raises its error in the script. In a list the error replaces the response.
"""

from collections.abc import Callable, Generator
from typing import Any, Final, TypeAlias, TypeVar

from rafka.client.errors import ClientError, is_retriable
from rafka.core.message import Message
from rafka.core.shape import value

T = TypeVar("T")
R = TypeVar("R", bound=Message)

GENERAL: Final = ""
"""The lane of all requests that need no connection of their own. A client has one connection per broker and lane."""
PROBE_MS: Final = 5_000
"""The timeout of a report's request to a broker that may be down."""


@value
class RequestStep:
    """Send a request and wait for its answer."""

    request: Message
    node: int | None = None
    """The broker to ask, or None for any."""
    lane: str = GENERAL
    timeout_ms: int | None = None
    version_max: int | None = None


@value
class Sleep:
    """Wait for a fixed time, or for the backoff before a retry."""

    ms: int | None = None
    """The time to wait, or None for the backoff that belongs to `failures`."""
    failures: int = 1
    """The number of consecutive failures."""
    error: ClientError | None = None
    """The last error, which is reported if the script times out."""
    limit_ms: int | None = None
    """If the first failed request is at least this old, `error` is raised instead of waiting."""


@value
class Until:
    """Wait for a condition. It is tested after each turn and each call of the application."""

    holds: Callable[[], bool]


Step: TypeAlias = RequestStep | list[RequestStep] | Sleep | Until
Steps: TypeAlias = Generator[Step, Any, T]
"""A script. The type that it receives depends on the step, so `call` provides the typed form."""


def call(
    request: Message,
    answer: type[R],
    *,
    node: int | None = None,
    lane: str = GENERAL,
    timeout_ms: int | None = None,
    version_max: int | None = None,
) -> Steps[R]:
    """Send one request and return its response. Raises ClientError if there is none."""
    reply = yield RequestStep(request, node, lane, timeout_ms, version_max)
    assert isinstance(reply, answer), "the request decides the class of its answer"
    return reply


def persist(
    attempt: Callable[[], Steps[T]],
    may_retry: Callable[[ClientError], bool] = is_retriable,
    limit_ms: int | None = None,
) -> Steps[T]:
    """Retry a script with exponential backoff, until its deadline or for `limit_ms`."""
    failures = 0
    while True:
        try:
            return (yield from attempt())
        except ClientError as error:
            if not may_retry(error):
                raise
            failures += 1
            yield Sleep(None, failures, error, limit_ms)
