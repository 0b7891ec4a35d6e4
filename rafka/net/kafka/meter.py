"""The metrics of one API: request durations and the error codes in responses.

A request begins with the turn of the event loop that received it, and ends with the turn in which its response
leaves the session. Only the package `io` has a clock, so it reports the end of that turn: see
`KafkaProtocol.settle`.
"""

from rafka.core.counters import Histogram
from rafka.core.message import Message
from rafka.net.kafka.codes import errors_in


class Meter:
    """The counters of one API."""

    __slots__ = ("durations", "errors")

    def __init__(self) -> None:
        self.durations = Histogram()
        """The durations of requests, in nanoseconds."""
        self.errors: dict[int, int] = {}
        """How often each error code was returned."""

    def failed(self, answer: Message) -> None:
        """Count the error codes in a response."""
        for code in errors_in(answer):
            self.errors[code] = self.errors.get(code, 0) + 1
