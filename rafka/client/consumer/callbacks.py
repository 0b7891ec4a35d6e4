"""Changes of a member's assignment, and the queue of rebalance callbacks that they cause.

The consumer's machine never calls user code. It queues a notice here, and returns no records and joins no rebalance
until the queue is empty. `poll` of each Consumer runs the callbacks, in the user's own thread or task.
Source: Kafka's `ConsumerRebalanceListener`.
"""

from collections.abc import Callable
from typing import TypeAlias, TypeVar

from rafka.client.offsets import TopicPartition
from rafka.core.errors import ConfigError
from rafka.core.shape import field, mutable, value
from rafka.speedups import hot


@value
class Assigned:
    """The group assigned partitions to this member, in addition to those that the member has kept.

    In the classic group protocol a member keeps no partitions across a rebalance.
    """

    partitions: list[TopicPartition]
    generation: int
    """The group's generation, counted from 1. With the protocol of KIP-848, the member epoch."""


@value
class Revoked:
    """The member gave up these partitions for a rebalance. With auto-commit it commits their offsets first."""

    partitions: list[TopicPartition]


@value
class Lost:
    """The member was removed from the group. Other members may already have read from these partitions."""

    partitions: list[TopicPartition]


Notice = Assigned | Revoked | Lost
C = TypeVar("C")
Callback: TypeAlias = Callable[[C, list[TopicPartition]], object]
"""A rebalance callback. Its arguments are the consumer and the partitions."""
Callbacks: TypeAlias = dict[type[Notice], Callback[C]]


def callbacks_of(
    on_assign: Callback[C] | None,
    on_revoke: Callback[C] | None,
    on_lost: Callback[C] | None,
    group_id: str | None,
) -> Callbacks[C]:
    """Return the given callbacks by their kind of notice. Raises ConfigError for one that could never run."""
    callbacks: Callbacks[C] = {}
    for name, notice_type, callback in (
        ("on_assign", Assigned, on_assign),
        ("on_revoke", Revoked, on_revoke),
        ("on_lost", Lost, on_lost),
    ):
        if callback is None:
            continue
        if not callable(callback):
            raise ConfigError(
                name, repr(callback), "not a function", "it is called with consumer and partitions"
            )
        if group_id is None:
            raise ConfigError(name, repr(callback), "only a group rebalances", "set group_id")
        callbacks[notice_type] = callback
    return callbacks


@hot
@mutable
class CallbackQueue:
    """The rebalance callback that is waiting to run or running. At most one is waiting at a time."""

    kinds: tuple[type[Notice], ...] = ()
    """The types of notice for which the user has given a callback."""
    is_running: bool = False
    _due: Notice | None = None
    _revoked: set[TopicPartition] = field(factory=set)
    """The partitions that need no further revocation callback."""

    @property
    @hot
    def is_busy(self) -> bool:
        """Whether a callback is due or running."""
        return self.is_running or self._due is not None

    def announce(self, notice: Notice) -> None:
        """Queue the callback for a notice, in place of a callback that is still waiting.

        The user is told only once that a partition is revoked, and is not told about the end of an assignment whose
        own callback never ran.
        """
        if isinstance(notice, Assigned):
            self._revoked.clear()
        else:
            unannounced = set(self._due.partitions) if isinstance(self._due, Assigned) else set()
            self._revoked |= unannounced
            skipped = self._revoked if isinstance(notice, Revoked) else unannounced
            notice = type(notice)([partition for partition in notice.partitions if partition not in skipped])
        is_wanted = isinstance(notice, self.kinds) and (isinstance(notice, Assigned) or notice.partitions)
        self._due = notice if is_wanted else None

    def withdraw(self) -> None:
        """Drop a callback that has not started: the user has unsubscribed."""
        self._due = None

    def start(self) -> Notice | None:
        """Return the notice whose callback must run now, if any. `finish` must follow."""
        if self.is_running:
            return None
        notice, self._due = self._due, None
        self.is_running = notice is not None
        if isinstance(notice, Revoked):
            self._revoked.update(notice.partitions)
        return notice

    def finish(self) -> None:
        """Note that the callback has returned or raised. The next poll continues the rebalance."""
        self.is_running = False
