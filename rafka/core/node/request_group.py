"""Keeps track of several requests to other nodes that are in flight at the same time.

An `Asker` is the object that is sent along with a request, and is called with its outcome. The sender says what
each request is about, and gets that subject back with the outcome, so it need not match responses to requests:

    brokers.send(self._requests.expect(node_id, self._answered), node_id, request)

    def _answered(self, node_id, event, now):
        ...
        if not self._requests:
            ...  # that was the last one
"""

from collections.abc import Callable
from typing import Generic, TypeVar

from rafka.core.events import PeerEvent
from rafka.core.machine import Asker
from rafka.core.shape import field, mutable
from rafka.core.types import Now

Subject = TypeVar("Subject")


@mutable(repr=False)
class RequestGroup(Generic[Subject]):
    """The requests whose outcomes a sender is waiting for. Its length is their number."""

    _awaited: dict["_AwaitedRequest[Subject]", None] = field(factory=dict)
    """A set that keeps the order of sending."""

    def __len__(self) -> int:
        return len(self._awaited)

    def subjects(self) -> list[Subject]:
        """Return the subjects of the awaited requests, oldest first."""
        return [request.subject for request in self._awaited]

    def expect(self, subject: Subject, on_answer: Callable[[Subject, PeerEvent, Now], None]) -> Asker:
        """Add a request, and return the `Asker` with which the caller must now send it.

        `on_answer` is called once with the response or the failure, after the request has left the group.
        """
        request = _AwaitedRequest(self, subject, on_answer)
        self._awaited[request] = None
        return request

    def remove(self, request: "_AwaitedRequest[Subject]") -> bool:
        """Take out a request whose outcome has arrived. Return False if it has been cancelled."""
        is_awaited = request in self._awaited
        self._awaited.pop(request, None)
        return is_awaited

    def cancel(self, subject: Subject) -> None:
        """Ignore the outcomes of the requests with this subject. Their receivers may still serve them."""
        self._awaited = {request: None for request in self._awaited if request.subject != subject}

    def cancel_all(self) -> None:
        """Ignore the outcomes of all requests that have been sent so far."""
        self._awaited = {}


@mutable(repr=False)
class _AwaitedRequest(Generic[Subject]):
    """The `Asker` of one request of a group."""

    group: RequestGroup[Subject]
    subject: Subject
    on_answer: Callable[[Subject, PeerEvent, Now], None]

    def answered(self, event: PeerEvent, now: Now) -> None:
        if self.group.remove(self):
            self.on_answer(self.subject, event, now)
