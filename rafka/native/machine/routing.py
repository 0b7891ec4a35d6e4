"""Which broker gets a command, on which connection, and what follows its failure.

The client needs no map: it asks any broker, and remembers the referrals. A *lane* is a set of connections, at most one
to each broker. Commands wait for each other only within a lane, and each reader has its own, with its own credit.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from rafka.client.errors import ClientError, TimedOut, Unanswered
from rafka.client.offsets import TopicPartition
from rafka.client.settings import addresses_of
from rafka.core.machine import Address
from rafka.core.types import MonoNs
from rafka.native.errors import BrokenProtocol, NotFound, Refused, code_in
from rafka.native.machine.connection import NativeContext, NativeLink
from rafka.native.machine.responses import BrokerResponse
from rafka.native.machine.scheduler import MS, NativeCall, Procedure

Destination: TypeAlias = TopicPartition | str | None
"""The leader of a partition, the coordinator of a group, or any broker."""
QUERIES: Final = "queries"
PROMPT_REFERRALS: Final = 2
"""The referrals in a row that are followed without a pause. More mean that the brokers disagree."""


def is_passing(error: ClientError | None) -> bool:
    """Return whether an error calls for another attempt. The command may have been carried out."""
    return isinstance(error, Unanswered) or code_in(error) in ("REFERRAL", "UNAVAILABLE")


class NativeRouter:
    """The connections of one machine, and the brokers that it has learnt of."""

    def __init__(self, context: NativeContext) -> None:
        self.context = context
        self.scheduler = context.scheduler
        self.links: dict[int, NativeLink] = {}
        self._brokers = addresses_of(context.settings.bootstrap_servers)
        """The first one gets the commands that any broker can take."""
        self._routes: dict[Destination, Address] = {}
        self._lanes: dict[object, dict[Address, NativeLink]] = {}
        self._failures: dict[NativeLink, tuple[int, MonoNs]] = {}
        """For each connection, how many before it have failed in a row, and when it was made."""
        self._numbers = 0

    def connection(self, destination: Destination, lane: object) -> NativeLink:
        """Return the lane's connection for a destination. After a failed set-up, the next dials after a pause."""
        address = self._routes.get(destination) or self._brokers[0]
        connections = self._lanes.setdefault(lane, {})
        known, failures, not_before = connections.get(address), 0, self.scheduler.now.mono
        if known is not None:
            if known.error is None:
                return known
            earlier, made_at = self._forget(known)
            if not known.has_served:
                failures = earlier + 1
                not_before = MonoNs(made_at + self.backoff_ns(failures))
        self._numbers += 1
        made = NativeLink(self._numbers, address, self.context, not_before)
        connections[address] = self.links[made.number] = made
        self._failures[made] = failures, max(not_before, self.scheduler.now.mono)
        return made

    def refer(self, destination: Destination, address: Address) -> None:
        """Send a destination's commands to another broker."""
        self._routes[destination] = address
        if address not in self._brokers:
            self._brokers.append(address)

    def avoid(self, destination: Destination, address: Address) -> None:
        """Ask another broker next, after this one has failed a command."""
        if self._routes.get(destination) == address:
            del self._routes[destination]
        if self._brokers[0] == address:
            self._brokers.append(self._brokers.pop(0))

    def backoff_ns(self, failures: int) -> int:
        """Return the pause after a number of failures in a row."""
        settings = self.context.settings
        base = min(settings.backoff_ms << min(failures - 1, 16), settings.backoff_max_ms) * MS
        return base * 4 // 5 + self.context.entropy.below(base * 2 // 5 + 1)

    def close_lane(self, lane: object, error: ClientError) -> None:
        """End the connections of a lane."""
        for connection in self._lanes.pop(lane, {}).values():
            connection.close(error)
            self._forget(connection)

    def close(self, error: ClientError) -> None:
        """End all connections."""
        for lane in list(self._lanes):
            self.close_lane(lane, error)

    def ask(self, destination: Destination, text: bytes) -> Procedure[NativeCall]:
        """Send a command that may be repeated, until it succeeds. Raises the first lasting error."""
        attempts = CommandAttempts(self, destination, QUERIES)
        try:
            while True:
                call = attempts.send(text)
                yield from attempts.outcome(call)
                if call.error is None:
                    return call
                yield from attempts.recover(call.error)
        except TimedOut as error:
            raise attempts.explained(error) from None

    def _forget(self, connection: NativeLink) -> tuple[int, MonoNs]:
        del self.links[connection.number]
        return self._failures.pop(connection)


class CommandAttempts:
    """The attempts to reach one destination. connection: that of the last command; error: the last failure."""

    connection: NativeLink

    def __init__(self, router: NativeRouter, destination: Destination, lane: object) -> None:
        self.error: ClientError | None = None
        self._router = router
        self._destination = destination
        self._lane = lane
        self._failures = self._referrals = 0
        self._missing_since: MonoNs | None = None

    def send(self, text: bytes, on_data: Callable[[BrokerResponse], None] | None = None) -> NativeCall:
        """Send a command to the broker that is thought to serve the destination. on_data makes it a standing one."""
        self.connection = self._router.connection(self._destination, self._lane)
        return self.connection.send(NativeCall(text, on_data, is_standing=on_data is not None))

    def outcome(self, call: NativeCall) -> Procedure[None]:
        """Wait for a command, and cancel it if the procedure ends first."""
        try:
            yield call
        finally:
            self.connection.cancel(call)

    def succeeded(self) -> None:
        """Begin the pauses anew."""
        self.error = self._missing_since = None
        self._failures = self._referrals = 0

    def retry_at(self, error: ClientError) -> MonoNs | None:
        """Learn from a failure; return when to try again, or None if the error is a lasting one."""
        router, now = self._router, self._router.scheduler.now.mono
        if isinstance(error, NotFound):
            self._missing_since = now if self._missing_since is None else self._missing_since
            if now - self._missing_since >= router.context.native.topic_timeout_ms * MS:
                self._missing_since = None
                return None
        elif not is_passing(error):
            return None
        self.error = error
        if (address := _referred_to(error)) is not None:
            router.refer(self._destination, address)
            self._missing_since = None
            self._referrals += 1
            if self._referrals <= PROMPT_REFERRALS:
                return now
        else:
            router.avoid(self._destination, self.connection.address)
            self._referrals = 0
        self._failures += 1
        return MonoNs(now + router.backoff_ns(self._failures))

    def recover(self, error: ClientError | None) -> Procedure[None]:
        """Pause until the next attempt. Raises a lasting error. None: a standing command has ended unasked."""
        error = error or Unanswered("the broker has ended a standing command")
        until = self.retry_at(error)
        if until is None:
            raise error
        while self._router.scheduler.now.mono < until:
            yield until

    def explained(self, timeout: TimedOut) -> TimedOut:
        """Return a timeout's error with the last failure in it."""
        about = "" if self._destination is None else f"{self._destination}: "
        return TimedOut(f"{about}{timeout}; {self.error or 'the broker has not answered'}")


def code_of_ok(call: NativeCall, name: str, count: int) -> list[object]:
    """Return the items after a name in the code of a completion. Raises BrokenProtocol."""
    items = [] if call.completion is None else call.completion.items
    for index, item in enumerate(items[: max(len(items) - count, 0)]):
        if isinstance(item, str) and item.upper() == name:
            return items[index + 1 : index + 1 + count]
    raise BrokenProtocol(f"the broker's OK lacks {name}")


def _referred_to(error: ClientError) -> Address | None:
    if isinstance(error, Refused) and error.code == "REFERRAL" and len(error.details) >= 3:
        _, host, port = error.details[:3]
        if len(port) <= 5 and port.isdecimal() and 0 < int(port) < 1 << 16:
            return host, int(port)
    return None
