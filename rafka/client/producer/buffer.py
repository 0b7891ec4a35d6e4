"""The producer's account of `buffer_memory`, and the callers that wait for space."""

from rafka.client.machine import ClientMachine
from rafka.client.outputs import Pending


class ProducerBuffer:
    """held_bytes: the size of all unsettled records. counts_unsent: with acks=0, the driver's bytes count too."""

    def __init__(self, client: ClientMachine, limit_bytes: int, *, counts_unsent: bool) -> None:
        self.held_bytes = 0
        self.waiters: list[tuple[Pending[None], int]] = []
        """The callers that wait, with the bytes that each needs."""
        self._client = client
        self._limit_bytes = limit_bytes
        self._counts_unsent = counts_unsent

    def has_room(self, size_bytes: int) -> bool:
        """Return whether a record of this size fits."""
        held = self.held_bytes + (self._client.unsent_bytes() if self._counts_unsent else 0)
        return self._client.is_closed or not held or held + size_bytes <= self._limit_bytes

    def room(self, size_bytes: int) -> Pending[None]:
        """Wait until a record of this size fits."""
        pending = Pending[None]()
        self.waiters.append((pending, size_bytes))
        self.wake()
        return pending

    def wake(self) -> None:
        """Wake the callers whose records fit now."""
        for waiter in list(self.waiters):
            pending, size_bytes = waiter
            if self.has_room(size_bytes):
                self.waiters.remove(waiter)
                self._client.out.settle(pending, None)
