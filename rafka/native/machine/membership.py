"""Membership of a consumer group or a share group over the native protocol.

A client is a member for as long as its JOIN command runs. The broker sends each assignment as a data line of that
command. Whenever the JOIN ends, the client sends a new one.
"""

from collections.abc import Callable, Sequence

from rafka.client.errors import ClientError, Closed, Unanswered
from rafka.client.offsets import TopicPartition
from rafka.native.errors import PartitionsLost
from rafka.native.machine.encoding import partitions_in, string_of, topic_of
from rafka.native.machine.inbox import ReaderSignal
from rafka.native.machine.responses import BrokerResponse, leading, number_in
from rafka.native.machine.routing import CommandAttempts, NativeRouter
from rafka.native.machine.scheduler import NativeCall, Procedure


def join_command(group: str, topics: Sequence[str], *, is_shared: bool) -> bytes:
    """Return the text of a JOIN. Raises ValueError."""
    if not group or not topics:
        raise ValueError("a member needs the name of its group, and at least one topic")
    listed = b" ".join(map(topic_of, topics))
    return b"JOIN %b (%b)%b" % (string_of(group), listed, b" SHARE" if is_shared else b"")


class GroupJoin:
    """Keeps one member in a group, on connections of its own.

    `on_assigned` is called with each generation and its partitions, and `on_lost` whenever a JOIN has ended.
    """

    def __init__(
        self,
        router: NativeRouter,
        group: str,
        text: bytes,
        signal: ReaderSignal,
        on_assigned: Callable[[int, list[TopicPartition]], None],
        on_lost: Callable[[], None],
    ) -> None:
        self.call: NativeCall | None = None
        """The running JOIN, or None between two of them."""
        self._router = router
        self._signal = signal
        self._on_assigned = on_assigned
        self._on_lost = on_lost
        self._attempts = CommandAttempts(router, group, self)
        # The member id stays the same, so that a new JOIN need not wait for the old one to time out.
        member = router.context.entropy.bytes(16).hex()
        self._task = signal.watch(self._stay(b"%b MEMBER %b" % (text, member.encode())), self._attempts)

    def send(self, text: bytes) -> NativeCall:
        """Send a command as this member."""
        return self._attempts.connection.send(NativeCall(text))

    def restart(self, error: ClientError) -> None:
        """Give up this membership, and join again."""
        self._attempts.connection.close(error)

    def leave(self) -> Procedure[None]:
        """Leave the group, and wait until the broker knows."""
        call, self.call = self.call, None
        self._task.stop(Closed("the member has left"))
        if call is not None and call.was_sent:
            yield self.send(b"NOOP")  # completes after the DONE that ends the JOIN

    def close(self) -> None:
        """End the connections, which also leaves the group."""
        error = Closed("the member is closed")
        self.call = None
        self._task.stop(error)
        self._router.close_lane(self, error)

    def _stay(self, text: bytes) -> Procedure[None]:
        while True:
            call = self.call = self._attempts.send(text, self._on_data)
            yield from self._attempts.outcome(call)
            self.call = None
            self._on_lost()
            is_fenced = isinstance(call.error, PartitionsLost)
            yield from self._attempts.recover(Unanswered(str(call.error)) if is_fenced else call.error)

    def _on_data(self, response: BrokerResponse) -> None:
        if response.name == "ASSIGNED":
            self._attempts.succeeded()
            self._signal.start()
            self._on_assigned(number_in(leading(response, 1)[0]), partitions_in(response))
