"""A response whose parts are filled in over several turns."""

from rafka.core.effects import Reply
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.message import Message


class PartialResponse:
    """A response that is being assembled, and is sent once all its parts are finished."""

    __slots__ = ("event", "response", "unfinished_parts")

    def __init__(self, event: Requested, response: Message) -> None:
        self.event = event
        self.response = response
        self.unfinished_parts = 0

    def finish_part(self, out: Outbox) -> None:
        """Count one part as finished, and send the response if that was the last."""
        self.unfinished_parts -= 1
        self.send_if_complete(out)

    def send_if_complete(self, out: Outbox) -> None:
        """Send the response, unless a part is unfinished."""
        if not self.unfinished_parts:
            out.effects.append(Reply(self.event.conn, self.event.correlation, self.response))
