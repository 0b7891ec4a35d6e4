"""A member of a share group, over the native protocol.

The member holds a lock on each record that it has taken, until it *settles* the record (accepts, releases or
rejects it) or the lock expires.

The *inbox* buffers the records that brokers push. It has one *feed* for each partition, which is a running IDLE
command. A command that settles records names that IDLE by its tag, and the records by their hashes.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.native.errors import NotHeld
from rafka.native.machine.inbox import RecordInbox, given
from rafka.native.machine.membership import GroupJoin, join_command
from rafka.native.machine.routing import NativeRouter
from rafka.native.machine.scheduler import NativeCall, Procedure
from rafka.native.values import Position, Record, Settlement

HASHES_MAX: Final = 500
"""The hashes in one command, whose line has a limit."""
_COMMANDS: Final = {"ack": "ACK {}", "nack": "NACK {}", "reject": "NACK {} REJECT", "extend": "EXTEND {}"}


class _Settling(NamedTuple):
    """One command that settles the records with these hashes."""

    place: TopicPartition
    hashes: list[str]
    call: NativeCall


class ShareGroupConsumer:
    """Reads the partitions that a share group assigns to this member, and settles their records.

    When the client stops reading a partition, the broker releases its records. So a revoked partition whose records
    the application has just taken stays open until the application asks for more.
    """

    def __init__(self, router: NativeRouter, group: str, topics: Sequence[str], credit: int) -> None:
        text = join_command(group, topics, is_shared=True)
        self.inbox = RecordInbox(router, credit)
        self._router = router
        self._group = group
        self._assigned: list[TopicPartition] = []
        self._taken: dict[TopicPartition, Position] = {}
        """The partitions of the records that the application took last."""
        self._has_revoked = False
        self._join = GroupJoin(
            router, group, text, self.inbox.signal, self._on_assigned, lambda: self._on_assigned(0, [])
        )

    def take(self, limit: int) -> list[Record]:
        """Return up to `limit` records. Raises the error that has ended the reading."""
        self._taken.clear()
        if self._has_revoked:
            self._drop_revoked()
        return self.inbox.take(limit, self._taken)

    def settle(self, action: Settlement, records: Sequence[Record]) -> Pending[None]:
        """Accept, release or reject records, or renew their locks. Fails with NotHeld, or if a connection ends."""
        hashes: dict[TopicPartition, dict[str, None]] = {}
        for record in records:
            checked = bytes.fromhex(record.hash).hex()
            hashes.setdefault(TopicPartition(record.topic, record.partition), {})[checked] = None
        commands = [
            command
            for partition, unique in hashes.items()
            for command in self._send(action, partition, list(unique))
        ]
        timeout_ms = self._router.context.settings.operation_timeout_ms
        return self._router.scheduler.start(self._settled(action, commands), timeout_ms).pending

    def hold_back(self, finished: Sequence[Record]) -> bool:
        """Always False: only the member of a consumer group stores positions when it closes."""
        del finished
        return False

    def close(self, *, is_clean: bool) -> Pending[None]:
        """Release the records that are not settled, and leave."""
        del is_clean
        self.inbox.close()
        task = self._router.scheduler.start(
            self._join.leave(), self._router.context.settings.request_timeout_ms
        )
        task.on_end = self._join.close
        return task.pending

    def _send(
        self, action: Settlement, topic_partition: TopicPartition, hashes: list[str]
    ) -> Iterator[_Settling]:
        feed = self.inbox.feeds.get(topic_partition)
        if feed is None or feed.call is None or feed.call.is_done:
            error = NotHeld(
                "NOTHELD", f"the member no longer reads {topic_partition}, whose records are released"
            )
            yield _Settling(topic_partition, hashes, NativeCall(b"", error=error))
            return
        for first in range(0, len(hashes), HASHES_MAX):
            part = hashes[first : first + HASHES_MAX]
            text = " ".join([_COMMANDS[action].format(feed.call.tag), *part])
            yield _Settling(topic_partition, part, feed.attempts.connection.send(NativeCall(text.encode())))

    def _settled(self, action: Settlement, commands: list[_Settling]) -> Procedure[None]:
        for partition, hashes, call in commands:
            yield call
            if call.error is None and action in ("ack", "reject") and partition in self.inbox.feeds:
                # If a lock had expired, the record has come to this member again.
                self.inbox.discard(self.inbox.feeds[partition], set(hashes))
        for *_, call in commands:
            if call.error is not None:
                raise call.error

    def _on_assigned(self, _generation: int, partitions: list[TopicPartition]) -> None:
        self._assigned = partitions
        self._drop_revoked()
        for partition in partitions:
            if partition not in self.inbox.feeds and self.inbox.signal.error is None:
                # The feed has no start position, because the share group chooses the records.
                self.inbox.add(partition, given(None), self._group)

    def _drop_revoked(self) -> None:
        revoked = self.inbox.feeds.keys() - set(self._assigned)
        self._has_revoked = not revoked.isdisjoint(self._taken)
        for partition in sorted(revoked - self._taken.keys()):
            self.inbox.remove(partition)
