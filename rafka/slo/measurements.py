"""What the probe has seen, as the JSON records of its topic, and the objectives that it is held against.

A subject is a tenant or the whole cluster. In each round it is available, down or unknown.
"""

import json
from collections.abc import Mapping, Sequence
from fractions import Fraction
from functools import lru_cache
from typing import Final, TypeAlias

from rafka.core.config.security.tenants import wrong_with_tenant
from rafka.core.shape import field, value

CLUSTER: Final = ""
"""The subject that no tenant can be called."""
BrokerIds: TypeAlias = tuple[int, ...]
Subjects: TypeAlias = Mapping[BrokerIds, tuple[str, ...]]
"""The subjects, by the brokers that lead their partitions."""


@value
class ServiceObjective:
    """availability: per cent of the time. percentile: the per cent of checks that take at most latency_ms."""

    availability: float = 99.9
    latency_ms: float = 500
    percentile: float = 99


@value
class ServiceObjectives:
    """The cluster's objective, which is also that of a tenant without its own."""

    cluster: ServiceObjective = field(factory=ServiceObjective)
    tenants: Mapping[str, ServiceObjective] = field(factory=dict)

    def of(self, subject: str) -> ServiceObjective:
        return self.tenants.get(subject, self.cluster)


def allowance(per_cent: float) -> Fraction:
    """Return the share that an objective leaves for failures, without the error of a binary fraction."""
    return 1 - Fraction(str(per_cent)) / 100


@value
class ProbeRound:
    """One look at the cluster, which stands for the time since the one before.

    passed: the broker and the milliseconds of each check that wrote a record and read it back.
    down: the subjects that could not be served, by the reason.
    """

    start_ms: int
    end_ms: int
    passed: Sequence[tuple[int, float]]
    down: Mapping[str, Sequence[str]]

    def covers(self, brokers: BrokerIds) -> bool:
        """Whether a check has passed through each of these brokers."""
        return {broker for broker, _ in self.passed}.issuperset(brokers)

    def latencies(self, brokers: BrokerIds) -> list[float]:
        """Return the times of the checks through these brokers."""
        return [ms for broker, ms in self.passed if broker in brokers]


@value
class Measurements:
    """Consecutive rounds with the same subjects: one record."""

    subjects: Subjects
    rounds: list[ProbeRound]

    def encoded(self) -> bytes:
        subjects = [{"brokers": brokers, "names": names} for brokers, names in self.subjects.items()]
        rounds = [
            {"start_ms": one.start_ms, "end_ms": one.end_ms, "passed": one.passed, "down": one.down}
            for one in self.rounds
        ]
        return json.dumps({"subjects": subjects, "rounds": rounds}, separators=(",", ":")).encode()


def measurements_in(record: bytes) -> Measurements | None:
    """Return the content of a record; None if no probe can have written it."""
    try:
        fields = json.loads(record)
        subjects = {
            tuple(map(int, one["brokers"])): tuple(map(str, one["names"])) for one in fields["subjects"]
        }
        rounds = [
            ProbeRound(
                int(one["start_ms"]),
                int(one["end_ms"]),
                [(int(broker), round(ms * 100) / 100) for broker, ms in one["passed"]],
                {why: list(map(str, names)) for why, names in one["down"].items()},
            )
            for one in fields["rounds"]
        ]
        "".join(why for one in rounds for why in one.down).encode()  # JSON allows half a character
    except (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError):
        return None
    return Measurements(subjects, rounds) if all(map(_are_subjects, subjects.values())) else None


@lru_cache(1024)
def _are_subjects(names: tuple[str, ...]) -> bool:
    return not any(name != CLUSTER and wrong_with_tenant(name) for name in names)
