"""Reads the partition map (the native protocol's metadata: brokers, topics and leaders), once or with each change."""

from collections.abc import Iterable

from rafka.client.errors import ClientError, Closed
from rafka.native.errors import BrokenProtocol, NotFound
from rafka.native.machine.encoding import string_of, topic_of
from rafka.native.machine.inbox import ReaderSignal
from rafka.native.machine.responses import BrokerResponse, leading, number_in, text_in
from rafka.native.machine.routing import QUERIES, CommandAttempts, NativeRouter
from rafka.native.machine.scheduler import Procedure
from rafka.native.values import MapChange, PartitionMap, TopicLeaders


def partition_map(router: NativeRouter, pattern: bytes) -> Procedure[PartitionMap]:
    """Return the map of the topics that match a pattern."""
    call = yield from router.ask(None, b"LIST " + pattern)
    current_map = PartitionMap()
    current_map.apply(_change_in(call.data))
    return current_map


def partition_count(router: NativeRouter, topic: str) -> Procedure[int]:
    """Return the number of a topic's partitions. Raises NotFound."""
    attempts = CommandAttempts(router, None, QUERIES)
    while True:
        topic_leaders = (yield from partition_map(router, topic_of(topic))).topics.get(topic)
        if topic_leaders is not None and topic_leaders.leaders:
            return len(topic_leaders.leaders)
        attempts.connection = router.connection(None, QUERIES)
        yield from attempts.recover(NotFound("NONEXISTENT", f"there is no topic {topic}"))


class MapFollower:
    """Follows the changes of the partition map.

    Changes that the application has not taken yet are merged into one, so they need bounded memory.
    """

    def __init__(self, router: NativeRouter, pattern: str) -> None:
        self.signal = ReaderSignal(router.scheduler, router.context.settings.operation_timeout_ms)
        self._router = router
        self._attempts = CommandAttempts(router, None, self)
        self._lines: list[BrokerResponse] = []
        self._version = ""
        self._untaken: MapChange | None = None
        self._task = self.signal.watch(self._follow(string_of(pattern)), self._attempts)

    def take(self) -> MapChange | None:
        """Return all changes since the last call as one. Raises the error that has ended the following."""
        change, self._untaken = self._untaken, None
        if change is None:
            self.signal.clear()
        return change

    def close(self) -> None:
        """Stop following."""
        error: ClientError = Closed("the map is no longer followed")
        self.signal.fail(error)
        self._task.stop(error)
        self._router.close_lane(self, error)

    def _follow(self, pattern: bytes) -> Procedure[None]:
        while True:
            self._lines = []
            since = b" SINCE " + self._version.encode() if self._version else b""
            call = self._attempts.send(b"LIST %b%b FOLLOW" % (pattern, since), self._on_data)
            yield from self._attempts.outcome(call)
            yield from self._attempts.recover(call.error)

    def _on_data(self, response: BrokerResponse) -> None:
        self._lines.append(response)
        if response.name == "VERSION":
            change, self._lines = _change_in(self._lines), []
            self._version = change.version
            if self._untaken is None or change.is_reset:
                self._untaken = change
            else:
                self._untaken.add(change)
            self._attempts.succeeded()
            self.signal.start()
            self.signal.notify()


def _change_in(lines: Iterable[BrokerResponse]) -> MapChange:
    change = MapChange()
    for line in lines:
        if line.name == "TOPIC":
            name, topic_id, leaders = leading(line, 3)
            if type(leaders) is not list:
                raise BrokenProtocol("the broker's TOPIC has no list of leaders")
            change.topics[text_in(name)] = TopicLeaders(text_in(topic_id), tuple(map(number_in, leaders)))
        elif line.name == "LEADERS":
            name, pairs = leading(line, 2)
            if type(pairs) is not list or len(pairs) % 2:
                raise BrokenProtocol("the broker's LEADERS has no list of pairs")
            numbers = [number_in(item) for item in pairs]
            change.leaders[text_in(name)] = dict(zip(numbers[::2], numbers[1::2], strict=True))
        elif line.name == "DELETED":
            change.topics[text_in(leading(line, 1)[0])] = None
        elif line.name == "BROKER":
            number, host, port = leading(line, 3)
            change.brokers[number_in(number)] = text_in(host), number_in(port)
        elif line.name == "RESET":
            change.is_reset = True
        elif line.name == "VERSION":
            version = leading(line, 1)[0]
            change.version = version if type(version) is str else ""
    return change
