"""Decides which broker gets a native-protocol command, on which connection, and when a failed one is retried.

The client needs no metadata. It asks any broker, which may answer with a *referral* to the right one, and it
remembers the referrals. A *lane* is a set of connections, at most one to each broker. Commands wait for each other
only within a lane, and each reader has its own lane, with its own flow control.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from rafka.client.errors import ClientError, TimedOut, Unanswered
from rafka.client.offsets import TopicPartition
from rafka.client.settings import addresses_of
from rafka.core.backoff import Backoff, with_jitter
from rafka.core.machine import Address
from rafka.core.time_units import MS
from rafka.core.types import MonoNs
from rafka.native.errors import BrokenProtocol, NotFound, Refused, code_in
from rafka.native.machine.connection import NativeContext, NativeLink
from rafka.native.machine.responses import BrokerResponse
from rafka.native.machine.scheduler import NativeCall, Procedure

Destination: TypeAlias = TopicPartition | str | None
"""The leader of a partition, the coordinator of a group, or any broker."""
QUERIES: Final = "queries"
PROMPT_REFERRALS: Final = 2
"""The consecutive referrals that are followed without a pause. More mean that the brokers disagree."""


def is_passing(error: ClientError | None) -> bool:
    """Return whether an error is transient, and calls for another attempt. The command may have been carried out."""
    return isinstance(error, Unanswered) or code_in(error) in ("REFERRAL", "UNAVAILABLE")


class NativeRouter:
    """The connections of one client, and the brokers and referrals that it has learnt of."""

    def __init__(self, context: NativeContext) -> None:
        self.context = context
        self.scheduler = context.scheduler
        self.links: dict[int, NativeLink] = {}
        self._brokers = addresses_of(context.settings.bootstrap_servers)
        """The known brokers. The first gets the commands for which there is no referral."""
        self._routes: dict[Destination, Address] = {}
        self._lanes: dict[object, dict[Address, NativeLink]] = {}
        self._failures: dict[NativeLink, tuple[int, MonoNs]] = {}
        """For each connection, how many before it have failed in a row, and when it was made."""
        self._numbers = 0

    def connection(self, destination: Destination, lane: object) -> NativeLink:
        """Return the lane's connection for a destination, and open one if needed.

        If the setup of the previous connection has failed, the new one connects only after a backoff.
        """
        address = self._routes.get(destination) or self._brokers[0]
        connections = self._lanes.setdefault(lane, {})
        previous = connections.get(address)
        failures = 0
        not_before = self.scheduler.now.mono
        if previous is not None:
            if previous.error is None:
                return previous
            earlier_failures, made_at = self._forget(previous)
            if not previous.has_served:
                failures = earlier_failures + 1
                not_before = MonoNs(made_at + self.backoff_ns(failures))
        self._numbers += 1
        link = NativeLink(self._numbers, address, self.context, not_before)
        connections[address] = self.links[link.number] = link
        self._failures[link] = failures, max(not_before, self.scheduler.now.mono)
        return link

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
        """Return the pause after a number of failures in a row: an exponential backoff with 20% of jitter either
        way.
        """
        settings = self.context.settings
        pause_ms = Backoff(settings.backoff_ms, settings.backoff_max_ms).pause(failures - 1)
        return with_jitter(pause_ms * MS, self.context.entropy.below)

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
        """Send a command that is safe to retry, until it succeeds. Raises the first permanent error."""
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
    """The retry state of the commands for one destination: it follows referrals and computes the backoff."""

    connection: NativeLink
    """The connection of the last command."""

    def __init__(self, router: NativeRouter, destination: Destination, lane: object) -> None:
        self.error: ClientError | None = None
        """The last failure, until a command succeeds."""
        self._router = router
        self._destination = destination
        self._lane = lane
        self._failures = self._referrals = 0
        self._missing_since: MonoNs | None = None

    def send(self, text: bytes, on_data: Callable[[BrokerResponse], None] | None = None) -> NativeCall:
        """Send a command to the broker that is thought to serve the destination.

        With `on_data`, it is a standing command: it runs until the client ends it, and `on_data` gets each data
        line.
        """
        self.connection = self._router.connection(self._destination, self._lane)
        return self.connection.send(NativeCall(text, on_data, is_standing=on_data is not None))

    def outcome(self, call: NativeCall) -> Procedure[None]:
        """Wait for a command, and cancel it if the procedure ends first.

        A procedure is a generator that yields what it waits for: a call until it is answered, or a monotonic time.
        """
        try:
            yield call
        finally:
            self.connection.cancel(call)

    def succeeded(self) -> None:
        """Reset the backoff after a success."""
        self.error = self._missing_since = None
        self._failures = self._referrals = 0

    def retry_at(self, error: ClientError) -> MonoNs | None:
        """Update the routes after a failure. Return when to try again, or None if the error is permanent."""
        router, now = self._router, self._router.scheduler.now.mono
        # A broker may not know a new topic yet, so a missing one is retried for `topic_timeout_ms`.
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
        router.scheduler.out.note_retry(error, self._failures)
        return MonoNs(now + router.backoff_ns(self._failures))

    def recover(self, error: ClientError | None) -> Procedure[None]:
        """Wait until the next attempt is due, or raise the error if it is permanent.

        None as the error means that the broker has ended a standing command without being asked to.
        """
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
    """Return the `count` items that follow `name` in the response code of a command's OK. Raises BrokenProtocol."""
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
