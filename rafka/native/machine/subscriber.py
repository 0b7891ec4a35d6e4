"""A reader of one partition or of a whole topic, outside any group."""

from collections.abc import Mapping, Sequence

from rafka.client.errors import Closed
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.native.machine.encoding import topic_of, whole
from rafka.native.machine.inbox import IdleFeed, RecordInbox, given
from rafka.native.machine.maps import partition_count
from rafka.native.machine.routing import NativeRouter
from rafka.native.machine.scheduler import Procedure
from rafka.native.values import END, Position, ReadingStart, Record, Where


class TopicSubscriber:
    """Reads one partition, or all partitions of a topic, from the given positions on."""

    def __init__(
        self, router: NativeRouter, topic: str, partition: int | None, start: ReadingStart, credit: int
    ) -> None:
        # Validate the arguments now, so that a mistake raises ValueError in the application's call.
        topic_of(topic)
        if partition is not None:
            whole(partition, "partition")
        is_per_partition = isinstance(start, Mapping)
        starts = (
            {index: _start(where) for index, where in start.items()} if isinstance(start, Mapping) else {}
        )
        default = Position(0) if is_per_partition else _start(start)  # type: ignore[arg-type]  # not a mapping
        self.inbox = RecordInbox(router, credit)
        self.inbox.on_ready = self._on_ready
        self.positions: dict[TopicPartition, Position] = {}
        """For each partition, the position after what the application has taken."""
        self._router = router
        self._task = self.inbox.signal.watch(self._begin(topic, partition, starts, default))

    def take(self, limit: int) -> list[Record]:
        """Return up to `limit` records. Raises the error that has ended the reading."""
        return self.inbox.take(limit, self.positions)

    def hold_back(self, finished: Sequence[Record]) -> bool:
        """Always False: only the member of a consumer group stores positions when it closes."""
        del finished
        return False

    def close(self, *, is_clean: bool) -> Pending[None]:
        """Stop reading."""
        del is_clean
        self._task.stop(Closed("the reader is closed"))
        self.inbox.close()
        done: Pending[None] = Pending()
        self._router.scheduler.out.settle(done, None)
        return done

    def _begin(
        self, topic: str, partition: int | None, starts: dict[int, Position | None], default: Position | None
    ) -> Procedure[None]:
        indexes = (
            [partition] if partition is not None else range((yield from partition_count(self._router, topic)))
        )
        for index in indexes:
            self.inbox.add(TopicPartition(topic, index), given(starts.get(index, default)))

    def _on_ready(self, feed: IdleFeed) -> None:
        assert feed.position is not None
        self.positions.setdefault(feed.place, feed.position)
        if len(self.positions) == len(self.inbox.feeds):
            self.inbox.signal.start()


def _start(where: Where) -> Position | None:
    return None if where == END else Position.of(where)
