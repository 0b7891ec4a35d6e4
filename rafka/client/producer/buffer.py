"""The producer's account of `buffer_memory`, and the callers that wait for space.

They are served in the order of arrival, and nobody passes them. Otherwise a stream of small records would hold up a
large call for ever. A woken caller runs only some time later, so it can have its space reserved until then.
No operation visits the whole line, because a program may have a task for each record.
"""

from collections import OrderedDict
from typing import TYPE_CHECKING

from rafka.client.errors import BufferFull
from rafka.client.machine import ClientMachine
from rafka.client.outputs import Pending

if TYPE_CHECKING:
    from rafka.client.producer.transaction import ProducerTransaction


class Reservation(Pending[None]):
    """A caller's place in the line, and then its space. transaction: the one in which the call began to wait."""

    __slots__ = ("kept_bytes", "transaction")

    def __init__(self) -> None:
        super().__init__()
        self.kept_bytes = 0
        self.transaction: ProducerTransaction | None = None


class ProducerBuffer:
    """held_bytes: the size of all unsettled records. counts_unsent: with acks=0, the driver's bytes count too."""

    def __init__(self, client: ClientMachine, limit_bytes: int, *, counts_unsent: bool) -> None:
        self.held_bytes = 0
        self.waiters: OrderedDict[Pending[None], int] = OrderedDict()
        """The callers that wait, oldest first, with the bytes that each needs."""
        self._reserved_bytes = 0
        self._client = client
        self._limit_bytes = limit_bytes
        self._counts_unsent = counts_unsent

    def take(self, size_bytes: int, reservation: Reservation | None) -> None:
        """Account for records, in reserved space if there is any. Raises BufferFull."""
        if reservation is not None and reservation.kept_bytes >= size_bytes:
            self._keep(reservation, 0)
        elif self.waiters or not self._fits(size_bytes):
            raise BufferFull(self.held_bytes, size_bytes)
        self.held_bytes += size_bytes

    def room(self, size_bytes: int, reservation: Reservation | None) -> Pending[None]:
        """Wait until records of this size fit. A reservation is settled then, and keeps the space."""
        pending = reservation or Pending[None]()
        self.waiters[pending] = size_bytes
        self.wake()
        return pending

    def cancel(self, reservation: Reservation) -> None:
        """Give up a reservation, unless it was used."""
        self.waiters.pop(reservation, None)
        self._keep(reservation, 0)
        self.wake()

    def wake(self) -> None:
        """Wake the first callers, as far as their records fit."""
        while self.waiters and self._fits(self.waiters[pending := next(iter(self.waiters))]):
            if isinstance(pending, Reservation):
                self._keep(pending, self.waiters[pending])
            self._client.out.settle(pending, None)
            del self.waiters[pending]

    def _keep(self, reservation: Reservation, size_bytes: int) -> None:
        self._reserved_bytes += size_bytes - reservation.kept_bytes
        reservation.kept_bytes = size_bytes

    def _fits(self, size_bytes: int) -> bool:
        used = self.held_bytes + self._reserved_bytes
        used += self._client.unsent_bytes() if self._counts_unsent else 0
        return self._client.is_closed or not used or used + size_bytes <= self._limit_bytes
