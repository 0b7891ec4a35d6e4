"""The producer's account of `buffer_memory`, and the callers that wait for space.

They are served in the order of arrival, and nobody passes them. Otherwise a stream of small records would hold up a
large call for ever. A woken caller runs only some time later, so it can have its space reserved until then.
"""

from rafka.client.errors import BufferFull
from rafka.client.machine import ClientMachine
from rafka.client.outputs import Pending


class ProducerBuffer:
    """held_bytes: the size of all unsettled records. counts_unsent: with acks=0, the driver's bytes count too."""

    def __init__(self, client: ClientMachine, limit_bytes: int, *, counts_unsent: bool) -> None:
        self.held_bytes = 0
        self.waiters: dict[Pending[None], int] = {}
        """The callers that wait, oldest first, with the bytes that each needs."""
        self._reserved: dict[Pending[None], int] = {}
        """The bytes of each reservation; 0 while it waits."""
        self._client = client
        self._limit_bytes = limit_bytes
        self._counts_unsent = counts_unsent

    def take(self, size_bytes: int, reservation: Pending[None] | None) -> None:
        """Account for records, in reserved space if there is any. Raises BufferFull."""
        is_reserved = reservation is not None and self._reserved.pop(reservation, 0) >= size_bytes
        if not is_reserved and (self.waiters or not self._fits(size_bytes)):
            raise BufferFull(self.held_bytes, size_bytes)
        self.held_bytes += size_bytes

    def room(self, size_bytes: int, reservation: Pending[None] | None) -> Pending[None]:
        """Wait until records of this size fit. A reservation is settled then, and keeps the space."""
        pending = reservation or Pending[None]()
        if reservation is not None:
            self._reserved[reservation] = 0
        self.waiters[pending] = size_bytes
        self.wake()
        return pending

    def cancel(self, reservation: Pending[None]) -> None:
        """Give up a reservation, unless it was used."""
        self.waiters.pop(reservation, None)
        self._reserved.pop(reservation, None)
        self.wake()

    def wake(self) -> None:
        """Wake the first callers, as far as their records fit."""
        while self.waiters and self._fits(self.waiters[pending := next(iter(self.waiters))]):
            size_bytes = self.waiters.pop(pending)
            if pending in self._reserved:
                self._reserved[pending] = size_bytes
            self._client.out.settle(pending, None)

    def _fits(self, size_bytes: int) -> bool:
        used = self.held_bytes + sum(self._reserved.values())
        used += self._client.unsent_bytes() if self._counts_unsent else 0
        return self._client.is_closed or not used or used + size_bytes <= self._limit_bytes
