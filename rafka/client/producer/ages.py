"""Refuses records whose timestamps are so old that their topic's retention would delete them as soon as they arrive.

A topic's retention is looked up only when a record needs it. A known retention lets records pass, but refuses none:
for an older record it is looked up again, since the user may have raised it.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from math import inf

from rafka.client.errors import BrokerError, ClientError, TimedOut
from rafka.client.expiry import expiry_refusal, oldest_kept_ms
from rafka.client.machine import ClientMachine
from rafka.client.outputs import Pending
from rafka.client.script import persist
from rafka.core.append import FRESH_MS
from rafka.core.errors import ErrorCode
from rafka.core.types import Now
from rafka.speedups import hot


@hot
def age_of(times: Sequence[int] | int, now: Now) -> int:
    """Return the age in ms of the oldest timestamp. A negative one means none, and has no age."""
    oldest: int = times if isinstance(times, int) else _oldest_of(times)
    return 0 if oldest < 0 else now.wall - oldest


def _oldest_of(times: Sequence[int]) -> int:
    oldest = min(times)
    return oldest if oldest >= 0 else min((time for time in times if time >= 0), default=-1)


class AgeLimits:
    """The greatest age that a record may have in each topic of one producer."""

    def __init__(self, machine: ClientMachine, *, allows_loss: bool) -> None:
        self._machine = machine
        self.unknown_ms: float = inf if allows_loss else FRESH_MS
        """The age up to which a record passes if its topic's retention is not known."""
        self.known_ms: dict[str, float] = {}
        self.look_ups: dict[str, Pending[float]] = {}
        self._failures: dict[str, ClientError] = {}

    def admits(self, topic: str, age_ms: int) -> bool:
        return age_ms <= self.known_ms.get(topic, self.unknown_ms)

    def can_judge(self, topic: str, ages_ms: Iterable[int], now: Now) -> bool:
        """Return whether `refusal` can answer for the waiting records of a topic that exists. If not, find out."""
        if topic not in self.look_ups:
            if self.admits(topic, max(ages_ms)):
                return True
            machine = self._machine
            steps = persist(partial(oldest_kept_ms, machine.cluster.topology, topic))
            self.look_ups[topic] = machine.run(steps, now, f"reading the retention of {topic}")
        if not self.look_ups[topic].is_done:
            return False
        self._failures.pop(topic, None)
        try:
            self.known_ms[topic] = self.look_ups.pop(topic).result()
        except TimedOut as error:
            self._failures[topic] = error
        except ClientError:  # not every service that speaks Kafka's protocol has settings
            self.known_ms[topic] = inf
        return True

    def refusal(self, topic: str, age_ms: int) -> ClientError | None:
        if self.admits(topic, age_ms):
            return None
        why = f"{expiry_refusal(topic, age_ms)}. Timestamps are in ms; allow_loss=True sends it anyway"
        return self._failures.get(topic) or BrokerError(ErrorCode.INVALID_TIMESTAMP, topic, why)
